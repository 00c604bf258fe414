"""The comparison of runs as one table, with a row for each group of runs that differ only in their seeds. Pure."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from textwrap import shorten
from typing import NamedTuple

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.faults import Fault
from metisfl_driver.display.columns import in_columns
from metisfl_driver.local.results import comparison
from metisfl_driver.local.results.metrics import by_shown_name
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.page.comparison import RunComparison, Spread
from metisfl_reports.result_files.comparison import Row, Table


class LabelledRun(NamedTuple):
    """A run with the labels of its row. `problem` says why it has no record."""

    name: str
    labels: Mapping[str, str]
    record: RunRecord | None
    problem: str = ""

    @property
    def has_diverged(self) -> bool:
        """Whether the run has trained to its end, and has then failed because of its result's loss."""
        return self.record is not None and self.record.final and self.record.document.reason == RunReason.MODEL_DIVERGED

    @property
    def failure(self) -> str:
        """Why the run is not complete; empty if it is."""
        if self.record is None:
            return self.problem or "it has not ended"
        if self.record.final and self.record.document.state is FederationState.COMPLETE:
            return ""
        reasons = {self.record.document.reason, *(warning.reason for warning in self.record.warnings)}
        if reasons & {Fault.MODEL_DIVERGED, WarningReason.LOSS_HAS_RISEN}:
            return "the model diverged"
        if "returned nan or infinity" in self.record.ending:
            return "the training diverged; the learning rate may be too large, or examples may have missing values"
        # A baseline's selection only fails because its one learner has, whose error follows in the message.
        return re.sub(r".*\(baselines\.py, line \d+\) returned 0 of the candidates[^;]*; ", "", self.record.ending)


def labelled(compared: RunComparison, records: Mapping[str, RunRecord]) -> list[LabelledRun]:
    """Label the runs of a comparison with their group's heading, and with the settings that differ."""
    runs = []
    for index, group in enumerate(compared.groups):
        settings = {path: cells[index] for path, cells in compared.settings.items() if not path.endswith(".seed")}
        runs += [LabelledRun(name, {"run": compared.runs[index], **settings}, records[name]) for name in group.runs]
    return runs


def table_of(runs: Sequence[LabelledRun]) -> Table:
    """Return the table of the runs' results, with what its readers must know."""
    groups = defaultdict(list)
    for run in runs:
        groups[tuple(run.labels.items())].append(run)
    rows = list(map(_row, groups.values()))

    # A note that all rows have needs no number.
    common = [note for note in rows[0].notes if all(note in row.notes for row in rows)]
    rows = [replace(row, notes=[note for note in row.notes if note not in common]) for row in rows]
    return Table(rows, [*common, *_general_notes(runs)], list(_explanations(len(runs), rows)))


def table_lines(table: Table) -> list[str]:
    """Return the table and its notes for a terminal."""
    cells, notes = table.as_texts()
    return [*in_columns(cells), "", *notes]


def _row(runs: Sequence[LabelledRun]) -> Row:
    records = [run.record for run in runs if run.record and not run.failure]
    values = defaultdict(list)
    versions = set()
    of_runs = [
        {f"{name} (pooled)" if metric.pooled else name: metric for name, metric in by_shown_name(record.result).items()}
        for record in records
    ]
    for metrics in of_runs:
        for name, metric in metrics.items():
            values[name].append(metric.value)
            versions.add(metric.version)
    version = "–".join(map(str, sorted({min(versions), max(versions)}))) if versions else "–"

    notes = [f"{name} is the mean of {len(each)} runs." for name, each in values.items() if len(each) < len(records)]
    if failures := [run.failure for run in runs if run.failure]:
        notes.append(
            f"Left out, because not complete: {len(failures)} of {len(runs)} runs ({shorten(failures[0], 250)})."
        )
    return Row(
        labels={comparison.printable(name): comparison.printable(value) for name, value in runs[0].labels.items()},
        runs=f"{len(records)} of {len(runs)}" if failures else str(len(runs)),
        version=version,
        metrics={name: Spread.of(each) for name, each in values.items()},
        curves=comparison.mean_curves(records),
        intervals=comparison.mean_intervals(of_runs),
        notes=[comparison.printable(note) for note in (*notes, *_notes_of_results(records))],
    )


def _notes_of_results(records: Sequence[RunRecord]) -> Iterator[str]:
    reasons = Counter(reason for record in records for reason in {warning.reason for warning in record.warnings})
    if diverged := reasons.pop(Fault.MODEL_DIVERGED, 0):
        yield f"The model diverged in {diverged} of {len(records)} runs, which are in the mean."
    if reasons:
        yield f"Warnings: {', '.join(sorted(reasons))}."
    if any(record.document.best for record in records):
        yield "The version was chosen by these held-out examples, so its metrics are optimistic."
    for note in (*comparison.caveat_notes(records), *comparison.coverage_notes(records)):
        yield f"{note[0].upper()}{note[1:]}."
    for name, error in comparison.noise_errors(records).items():
        yield f"Differential privacy gives {name} a standard error of {error:.2g}."
    if unvaried := comparison.same_in_all_seeds(records):
        yield f"The same in all seeds: {unvaried}."


def _explanations(runs: int, rows: Sequence[Row]) -> Iterator[str]:
    yield "The metrics are those of held-out examples, for the model version in the column version."
    if len(rows) < runs:
        yield "± is the sample standard deviation over the seeds."
    if any(row.intervals for row in rows):
        yield "In brackets is the 95 % interval, which comes from the held-out examples; more seeds do not narrow it."
    if len(rows) > 1:
        yield "Choosing the best row by these numbers flatters it; confirm the choice on other data."


def _general_notes(runs: Sequence[LabelledRun]) -> Iterator[str]:
    records = [run.record for run in runs if run.record]
    sizes = {record.result.metrics[0].examples for record in records if record.final and record.result.metrics}
    if len(sizes) > 1:
        yield f"The runs were scored on different held-out examples, from {min(sizes):,} to {max(sizes):,} of them."
    spent = [privacy for record in records if (privacy := record.document.privacy)]
    if spent:
        epsilon, delta = sum(each.epsilon for each in spent), sum(each.delta for each in spent)
        yield f"On the same data of one site, the ε of the private runs adds up to {epsilon:.3g}, with δ {delta:.3g}."
    if spent and len(spent) < len(records):
        yield "The other runs have no differential privacy, so no ε covers this table."
