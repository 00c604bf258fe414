"""Compares finished runs by their summaries."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from metisfl.display.formatting import best_text, duration, number, size, training_time
from metisfl.page.comparison import Comparison, Point
from metisfl.spec.flat import flat_fields, shown_value
from metisfl_driver.display.columns import in_columns
from metisfl_driver.local.results.metrics import by_shown_name, metrics_by_round
from metisfl_driver.local.results.record import RunRecord

_NONE = "–"


def run_names(folders: Sequence[Path]) -> list[str]:
    """The shortest names that tell the runs apart: their paths without the part that they share."""
    paths = [Path(os.path.normpath(folder.absolute())) for folder in folders]
    common = os.path.commonpath([path.parent for path in paths])
    return [_printable(str(path.relative_to(common))) for path in paths]


def compare(names: Sequence[str], records: Sequence[RunRecord]) -> Comparison:
    """Raises SpecError if a run's Federation cannot be read."""
    fields = _columns([flat_fields(record.federation.spec) for record in records])
    curves = [_curves(record) for record in records]
    return Comparison(
        runs=list(names),
        settings={
            _printable(path): [value if value == _NONE else _printable(shown_value(path, value)) for value in values]
            for path, values in sorted(fields.items())
            if len(set(values)) > 1
        },
        results=_columns([_totals(each) for each in records]) | _columns([_metrics(each) for each in records]),
        curves={name: [each.get(name, []) for each in curves] for of_run in curves for name in of_run},
    )


def comparison_lines(comparison: Comparison) -> list[str]:
    """A table with a column for each run."""
    rows = [("", comparison.runs), *comparison.settings.items(), ("", []), *comparison.results.items()]
    table = [[name, *(cells or [""] * len(comparison.runs))] for name, cells in rows]
    lines = in_columns(table)
    return lines if comparison.settings else [lines[0], "all fields of spec are the same", *lines[1:]]


def _columns(runs: Sequence[Mapping[str, str]]) -> dict[str, list[str]]:
    return {name: [each.get(name, _NONE) for each in runs] for run in runs for name in run}


def _totals(record: RunRecord) -> dict[str, str]:
    document, clients = record.document, record.simulated_clients
    return {
        "ending": f"{document.state}: {document.reason}" if record.final else "Unfinished",
        "rounds": str(document.committed_rounds),
        "time": duration(training_time(document, record.created_at)) + (", simulated" if clients else ""),
        **({"simulated clients": f"{clients:,}"} if clients else {}),
        # The document only counts since the last start of the controller.
        "traffic in rounds": size(sum(entry.bytes_sent + entry.bytes_received for entry in record.rounds)),
        "warnings": ", ".join(sorted({warning.reason for warning in record.warnings})) or "none",
        **({"best": best_text(document.best)} if document.best else {}),
    }


def _metrics(record: RunRecord) -> dict[str, str]:
    """Means and pooled metrics of the same name cannot be compared, so they get separate rows."""
    last = record.document.global_model
    cells = {}
    for name, metric in by_shown_name(record.result).items():
        kind = "pooled" if metric.pooled else "mean over sites"
        of_version = "" if last is None or metric.version == last.version else f" (version {metric.version})"
        cells[f"{name} ({kind})"] = number(metric.value) + of_version
    return cells


def _curves(record: RunRecord) -> dict[str, list[Point]]:
    start = record.document.start_time
    spent, traffic = {0: (0.0, 0)}, 0
    for entry in record.rounds:
        traffic += entry.bytes_sent + entry.bytes_received
        # Rounds from an archive ended before this run began.
        spent[entry.number] = max(0.0, (entry.ended_at - start).total_seconds()) if start else 0.0, traffic
    pooled = {metric.name for metric in record.document.metrics if metric.pooled}
    pooled |= {f"evaluators_{metric.name}" for metric in record.document.evaluator_metrics if metric.pooled}
    return {
        f"{name} (pooled)" if name in pooled else name: [
            Point(round=at, seconds=spent[at][0], bytes=spent[at][1], value=value)
            for at, value in sorted(values.items())
            if at in spent
        ]
        for name, values in metrics_by_round(record).items()
    }


def _printable(text: str) -> str:
    """One line without control characters, and without the surrogates of file names that are not UTF-8."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)
