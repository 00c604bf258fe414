"""The README's one table of speed. Each row sets this project beside one other system on the same machine."""

from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.compare import plan
from benchmarks.compare.training.cases import DEPLOYMENTS, SIMULATORS, Case
from benchmarks.report import comparisons, stress, words
from benchmarks.report.comparisons import Comparison
from benchmarks.report.training import ManyClients, Training, label

CASE = Case(10, "1M")
STRESS_SIZE = "50 × 1M"
"""The sizes in the middle of each benchmark's range."""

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


def deployment_rows(training: Training) -> list[Row]:
    """A row for each other deployment that was measured beside this project."""
    own, *others = (system for system in DEPLOYMENTS if system != _RESTARTING)
    seconds = training.median(CASE, own)
    if seconds is None:
        return []
    counts = training.run_counts()
    title = f"Deployed with TLS, {label(CASE)}"
    return [
        Row(title, seconds, DEPLOYMENTS[other], time, (counts[CASE, own], counts[CASE, other]))
        for other in others
        if (time := training.median(CASE, other))
    ]


def simulation_rows(result: ManyClients | None) -> list[Row]:
    """The row of many small clients. Simulators differ most there, because the tasks are shortest."""
    if result is None:
        return []
    title = f"Simulated, {result.per_round} × 200k, from {result.clients:,} learners"
    return [Row(title, result.seconds, SIMULATORS["pfl"], result.pfl_seconds, (result.runs, result.runs))]


def stress_rows(rounds: Comparison) -> list[Row]:
    """The row of this project's defaults, if the newest run with MetisFL 1.0 has measured them too."""
    original = {**comparisons.of(plan.ORIGINAL), **stress.SIZES[STRESS_SIZE]}
    own = {**comparisons.of(plan.DEFAULT), **stress.SIZES[STRESS_SIZE]}
    run = rounds.run_with(original)
    seconds, original_seconds = run.seconds(**own), run.seconds(**original)
    if seconds is None or original_seconds is None:
        return []
    counts = (len(run.latest(**own)), len(run.latest(**original)))
    return [Row(f"Stress test, {STRESS_SIZE}", seconds, stress.NAMES[plan.ORIGINAL], original_seconds, counts)]


def table(rows: Sequence[Row]) -> str:
    cells = []
    for row in rows:
        other_time = words.seconds_and_factor(row.other_seconds, row.other_seconds / row.seconds)
        cells.append([row.title, words.seconds(row.seconds), row.other, other_time])
    return words.table(["One round, learners × parameters", "This project", "Other system", "Its time"], cells)


def repeats(rows: Sequence[Row]) -> str:
    return words.runs([count for row in rows for count in row.run_counts])
