"""Compares finished runs by their summaries."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeVar

from metisfl.display.formatting import best_text, duration, number, size, training_time
from metisfl.page.comparison import Point, RunComparison
from metisfl.spec.flat import flat_fields, shown_value
from metisfl_driver.display.columns import in_columns
from metisfl_driver.local.results.metrics import by_shown_name, metrics_by_round
from metisfl_driver.local.results.record import RunRecord

T = TypeVar("T")

_NONE = "–"


def run_names(folders: Sequence[Path]) -> list[str]:
    """The shortest names that tell the runs apart: their paths without the part that they share."""
    paths = [Path(os.path.normpath(folder.absolute())) for folder in folders]
    common = os.path.commonpath([path.parent for path in paths])
    return [_printable(str(path.relative_to(common))) for path in paths]


def compare(names: Sequence[str], records: Sequence[RunRecord]) -> RunComparison:
    """Return the settings that differ between the runs, their results and their curves. Raises SpecError."""
    settings = _differing_settings(records)
    curves = _by_name([_curves(record) for record in records], missing=[])
    totals = _by_name([_totals(record) for record in records], missing=_NONE)
    metrics = _by_name([_metric_cells(record) for record in records], missing=_NONE)
    return RunComparison(runs=list(names), settings=settings, results=totals | metrics, curves=curves)


def comparison_lines(comparison: RunComparison) -> list[str]:
    """A table with a column for each run."""
    rows = [["", *comparison.runs]]
    rows += [[name, *cells] for name, cells in comparison.settings.items()]
    rows.append([""] * len(rows[0]))
    rows += [[name, *cells] for name, cells in comparison.results.items()]
    lines = in_columns(rows)
    if not comparison.settings:
        lines.insert(1, "all fields of spec are the same")
    return lines


def _by_name(runs: Sequence[Mapping[str, T]], missing: T) -> dict[str, list[T]]:
    """Return the value of each run for each name that any run has. A run that lacks the name gets `missing`."""
    names = dict.fromkeys(name for run in runs for name in run)
    table = {}
    for name in names:
        table[name] = [run.get(name, missing) for run in runs]
    return table


def _differing_settings(records: Sequence[RunRecord]) -> dict[str, list[str]]:
    """Return each run's value for the fields of spec in which the runs differ, by the field's path."""
    fields = _by_name([flat_fields(record.federation.spec) for record in records], missing=_NONE)
    settings = {}
    for path, values in sorted(fields.items()):
        if len(set(values)) > 1:
            settings[_printable(path)] = [_setting_text(path, value) for value in values]
    return settings


def _setting_text(path: str, value: str) -> str:
    return value if value == _NONE else _printable(shown_value(path, value))


def _totals(record: RunRecord) -> dict[str, str]:
    """Return the cells that summarise a run, by row: its ending, rounds, time, traffic, warnings and best version."""
    document = record.document
    totals = {
        "ending": f"{document.state}: {document.reason}" if record.final else "Unfinished",
        "rounds": str(document.committed_rounds),
        "time": duration(training_time(document, record.created_at)),
    }
    if record.simulated_clients:
        totals["time"] += ", simulated"
        totals["simulated clients"] = f"{record.simulated_clients:,}"
    # The document only counts since the last start of the controller.
    totals["traffic in rounds"] = size(sum(entry.bytes_sent + entry.bytes_received for entry in record.rounds))
    totals["warnings"] = ", ".join(sorted({warning.reason for warning in record.warnings})) or "none"
    if document.best:
        totals["best"] = best_text(document.best)
    return totals


def _metric_cells(record: RunRecord) -> dict[str, str]:
    """Return the result's metrics. Means and pooled metrics of the same name cannot be compared, so both get a row."""
    last_model = record.document.global_model
    cells = {}
    for name, metric in by_shown_name(record.result).items():
        kind = "pooled" if metric.pooled else "mean over sites"
        version_remark = (
            "" if last_model is None or metric.version == last_model.version else f" (version {metric.version})"
        )
        cells[f"{name} ({kind})"] = number(metric.value) + version_remark
    return cells


def _curves(record: RunRecord) -> dict[str, list[Point]]:
    """Return each metric's values over the rounds, with the time and the traffic that the run had used by then."""
    usage = _usage_by_round(record)
    pooled_names = {metric.name for metric in record.document.metrics if metric.pooled}
    pooled_names |= {f"evaluators_{metric.name}" for metric in record.document.evaluator_metrics if metric.pooled}

    curves = {}
    for name, values in metrics_by_round(record).items():
        points = []
        for round_number, value in sorted(values.items()):
            if round_number in usage:
                seconds, traffic_bytes = usage[round_number]
                points.append(Point(round=round_number, seconds=seconds, bytes=traffic_bytes, value=value))
        title = f"{name} (pooled)" if name in pooled_names else name
        curves[title] = points
    return curves


def _usage_by_round(record: RunRecord) -> dict[int, tuple[float, int]]:
    """Return the seconds and the bytes that the run had used at the end of each round, from round 0."""
    start = record.document.start_time
    usage = {0: (0.0, 0)}
    traffic_bytes = 0
    for entry in record.rounds:
        traffic_bytes += entry.bytes_sent + entry.bytes_received
        # Rounds from an archive ended before this run began.
        seconds = max(0.0, (entry.ended_at - start).total_seconds()) if start else 0.0
        usage[entry.number] = (seconds, traffic_bytes)
    return usage


def _printable(text: str) -> str:
    """Return the text as one line, with control characters and the surrogates of file names escaped."""
    return "".join(map(_escaped, text))


def _escaped(character: str) -> str:
    return character if character.isprintable() else ascii(character).strip("'")
