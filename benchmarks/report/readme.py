"""The README's one table of speed. Each row sets this project beside one other system on the same machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.compare import plan
from benchmarks.compare.training.cases import DEPLOYMENTS, PLAN, SIMULATORS, Case
from benchmarks.report import comparisons, stress, words
from benchmarks.report.comparisons import Comparison
from benchmarks.report.training import Systems, Training, label

STRESS_SIZE = "50 × 1M"
"""The size in the middle of the stress test's range."""

_STRESS_TITLES = {plan.SAME_WORK: "Stress test", plan.DEFAULT: "Stress test, ours with TLS and storage"}

_RESTARTING = "flower-deployment"
"""This system is left out, because its time mostly measures how long PyTorch takes to start."""


@dataclass(frozen=True)
class Row:
    title: str
    seconds: float
    other: str
    other_seconds: float
    run_counts: tuple[int, int]
    """The number of runs behind each of the two times."""


def training_rows(training: Training) -> list[Row]:
    """A row for each other deployment or simulator, in each case in which this project was measured too."""
    kinds = {"Deployed with TLS": DEPLOYMENTS, "Simulated": SIMULATORS}
    rows = []
    for kind, systems in kinds.items():
        for case in PLAN:
            rows += _beside_others(training, kind, systems, case)
    return rows


def stress_rows(rounds: Comparison) -> list[Row]:
    """A row for each setup of this project that the newest run with MetisFL 1.0 has measured, too."""
    original = {**comparisons.of(plan.ORIGINAL), **stress.SIZES[STRESS_SIZE]}
    run = rounds.run_with(original)
    original_seconds = run.seconds(**original)
    rows = []
    for setup, title in _STRESS_TITLES.items():
        own = {**comparisons.of(setup), **stress.SIZES[STRESS_SIZE]}
        seconds = run.seconds(**own)
        if seconds is not None and original_seconds is not None:
            counts = (len(run.latest(**own)), len(run.latest(**original)))
            rows.append(Row(f"{title}, {STRESS_SIZE}", seconds, stress.NAMES[plan.ORIGINAL], original_seconds, counts))
    return rows


def table(rows: Sequence[Row]) -> str:
    cells = []
    for row in rows:
        other_time = words.seconds_and_factor(row.other_seconds, row.other_seconds / row.seconds)
        cells.append([row.title, words.seconds(row.seconds), row.other, other_time])
    return words.table(["One round, learners × parameters", "This project", "Other system", "Its time"], cells)


def repeats(rows: Sequence[Row]) -> str:
    return words.runs([count for row in rows for count in row.run_counts])


def _beside_others(training: Training, kind: str, systems: Systems, case: Case) -> list[Row]:
    own, *others = (system for system in systems if system != _RESTARTING)
    seconds = training.median(case, own)
    times = {system: time for system in others if (time := training.median(case, system))}
    if seconds is None:
        return []
    counts = training.run_counts()
    title = f"{kind}, {label(case)}"
    return [
        Row(title, seconds, systems[other], time, (counts[case, own], counts[case, other]))
        for other, time in times.items()
    ]
