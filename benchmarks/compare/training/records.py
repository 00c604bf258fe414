"""The file of results. It has one line of JSON for each run of a system, so later runs are simply appended."""

from __future__ import annotations

import itertools
import json
import math
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.compare.training.cases import RESNET, Case

FILE = "compare-training.jsonl"

TOLERANCE = 0.01
"""The largest `Difference.fraction` of two models that count as the same. The systems round their sums differently."""

RESNET_TOLERANCES = {"weights": 0.3, "outputs": 0.05}
"""The training of ResNet-18 amplifies rounding errors. In four rounds of a plain loop, averaging in float32 instead of
float64 gives differences of 0.08 in the weights and 0.008 in the outputs. Omitting a round gives 0.24 in the latter."""

Changes = dict[str, list[float]]
"""How much the training has changed some values of a model, for each kind of value."""


@dataclass(frozen=True)
class Run:
    """One run of one system."""

    system: str
    learners: int
    model: str
    rounds: int
    """The number of rounds, including the warm-up."""
    first_round_seconds: float
    """The time from the start of the command to the end of the first round."""
    round_seconds: float
    """The mean time of the timed rounds."""
    task_cpu_seconds: float
    """The CPU time of all the system's processes in these rounds, for each learner and round."""
    plain_cpu_seconds: float
    """The CPU time of the same task in a plain loop."""
    memory_bytes: int
    """The proportional set size of all the system's processes after the last round."""
    day: str
    commit: str | None
    versions: dict[str, str | None]
    machine: dict[str, Any]
    changes: Changes

    @property
    def case(self) -> Case:
        return Case(self.learners, self.model)

    @property
    def cpu_ratio(self) -> float:
        return self.task_cpu_seconds / self.plain_cpu_seconds


@dataclass(frozen=True)
class Difference:
    """How much the final models of two systems differ in one kind of value."""

    model: str
    kind: str
    fraction: float
    """The largest difference, divided by the largest change that the training has made. It is infinite if the models
    are untrained or not finite."""

    @property
    def is_rounding(self) -> bool:
        tolerance = RESNET_TOLERANCES[self.kind] if self.model == RESNET else TOLERANCE
        return self.fraction <= tolerance


def append(folder: Path, run: Run) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / FILE).open("a") as file:
        file.write(json.dumps(asdict(run)) + "\n")


def read(folder: Path) -> list[Run]:
    """The runs that count. They are from the machine of the latest run and have the rounds of their case, so that they
    can be compared with each other. For each case and system, they are those with the commit of its latest run."""
    path = folder / FILE
    if not path.exists():
        return []
    stored = [Run(**json.loads(line)) for line in path.read_text().splitlines()]
    runs = [run for run in stored if run.machine == stored[-1].machine and run.rounds == run.case.last_round]
    latest = {(run.case, run.system): run.commit for run in runs}
    return [run for run in runs if run.commit == latest[run.case, run.system]]


def differences(runs: Iterable[Run]) -> list[Difference]:
    """Compare each run with all runs of other systems in the same case."""
    found = []
    for first, second in itertools.combinations(runs, 2):
        if first.case != second.case or first.system == second.system:
            continue
        for kind, changes in first.changes.items():
            found.append(Difference(first.model, kind, _relative_difference(changes, second.changes[kind])))
    return found


def _relative_difference(first: Sequence[float], second: Sequence[float]) -> float:
    largest_change = np.abs([first, second]).max()
    if not 0 < largest_change < math.inf:
        return math.inf
    return float(np.abs(np.subtract(first, second)).max() / largest_change)
