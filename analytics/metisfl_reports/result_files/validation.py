"""The CSV and SVG files of a model's validation."""

from collections.abc import Sequence
from decimal import Decimal

from metisfl.api.documents import ValidationDocument, ValidationRow
from metisfl.api.views import CalibrationPlot, DecisionCurve, ForestPlot, ResultView
from metisfl.display.intervals import metric_title, supported_digits, verdict
from metisfl.tables.csv_writing import csv_text
from metisfl_analyses.presenting import Rows, fields_of
from metisfl_reports.result_files.figures import svg_of
from metisfl_reports.result_files.tables import marked_as_rounded
from metisfl_reports.validation.view import file_stem, metric_names, view_of, with_site_labels


def validation_files(document: ValidationDocument) -> dict[str, str]:
    """Return the text of each file of a published validation, by its name."""
    classes, labelled = document.classes, with_site_labels(document)
    labels = (classes[1:] if len(classes) == 2 else classes) or range(len(document.calibration))
    tables = {
        "": estimate_rows([document.overall] if document.overall else [], classes),
        "_sites": estimate_rows(labelled.sites, classes),
        "_subgroups": estimate_rows(document.subgroups, classes),
        "_gains": [
            line | {"verdict": verdict(line["metric"], float(line["lower"]), float(line["upper"]))}
            for line in estimate_rows(labelled.gains)
        ],
        "_calibration": [
            {"class": label, **fields_of(each)}
            for label, bins in zip(labels, document.calibration, strict=False)
            for each in bins
        ],
        "_decision": list(map(fields_of, document.net_benefits)),
    }
    stem = file_stem(document)
    files = {f"{stem}{part}.csv": csv_text(marked_as_rounded(rows)) for part, rows in tables.items() if rows}
    return files | figure_files(stem, view_of(document))


def estimate_rows(rows: Sequence[ValidationRow], classes: Sequence[str] = ()) -> Rows:
    """Return a line for each metric of each row, with the digits that its interval supports."""
    lines: Rows = []
    for row in rows:
        for name in metric_names([row]):
            numbers = map(Decimal, supported_digits(*row.metrics[name].numbers))  # A float would drop trailing zeros.
            estimate = dict(zip(("value", "lower", "upper"), numbers, strict=True))
            lines.append(fields_of(row, "metrics") | {"metric": metric_title(name, classes), **estimate})
    return lines


def figure_files(stem: str, view: ResultView) -> dict[str, str]:
    plots = [block for block in view.blocks if isinstance(block, ForestPlot | CalibrationPlot | DecisionCurve)]
    return {f"{stem}_{plot.part}.svg": svg_of(plot) for plot in plots}
