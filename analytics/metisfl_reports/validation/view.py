"""The tables and figures of a validation, for the terminal, the web page and the publication. Pure."""

from collections.abc import Iterator, Sequence

from metisfl.api.documents import Estimate, ValidationDocument, ValidationRow
from metisfl.api.views import Block, CalibrationPlot, DecisionCurve, ForestPlot, ForestRow, Note, ResultView, TextTable
from metisfl.display.intervals import interval_text, metric_title, needed_for_intervals, verdict
from metisfl.metrics.bounds import metric_of
from metisfl.metrics.intervals import OBSERVED_EXPECTED, SLOPE
from metisfl.text import listed, site_names
from metisfl_analyses.presenting import table, with_counts

_ORDER = ("auc", SLOPE, OBSERVED_EXPECTED, "accuracy", "recall", "specificity", "precision", "f1", "rmse", "mae", "r2")
_AXES = {"auc": "AUC", SLOPE: "Calibration slope", OBSERVED_EXPECTED: "Observed / expected", "rmse": "RMSE", "r2": "R²"}
FAVOURS_BASELINE = "the model trained alone is shown at its best round on these examples, which favours it"


def validation_views(documents: Sequence[ValidationDocument]) -> dict[str, ResultView]:
    """Return the view of each validation, by the name that its files begin with."""
    return {file_stem(document): view_of(document) for document in documents}


def file_stem(document: ValidationDocument) -> str:
    return "validation-evaluators" if document.source == "Evaluators" else "validation"


def view_of(document: ValidationDocument) -> ResultView:
    events = document.overall.events if document.overall else None
    counts = {"example": document.examples, "person": document.persons, "event": events, "site": document.site_count}
    heading = with_counts(f"the result on the held-out examples of the {document.source.lower()}", **counts)
    return ResultView(heading=heading, blocks=list(_blocks(with_site_labels(document))))


def with_site_labels(document: ValidationDocument) -> ValidationDocument:
    """Label the rows of the learners as a paper names their sites."""
    names = site_names({row.label for row in (*document.sites, *document.gains)}, document.group_labels)
    sites, gains = (
        [row.model_copy(update={"label": names[row.label]}) for row in rows]
        for rows in (document.sites, document.gains)
    )
    return document.model_copy(update={"sites": sites, "gains": gains})


def metric_names(rows: Sequence[ValidationRow]) -> list[str]:
    """Return the metrics that any of the rows has, the most important first."""
    names = dict.fromkeys(name for row in rows for name in row.metrics)
    return sorted(names, key=lambda name: _ORDER.index(metric_of(name)) if metric_of(name) in _ORDER else len(_ORDER))


def cell(estimate: Estimate | None) -> str:
    return "–" if estimate is None else interval_text(*estimate.numbers)


def _blocks(document: ValidationDocument) -> Iterator[Block]:
    if overall := document.overall:
        rows = [[metric_title(name, document.classes), cell(overall.metrics[name])] for name in metric_names([overall])]
        yield from table(["metric", "estimate (95 % CI)"], rows)
    yield from (Note(text=note) for note in document.notes)
    yield from _calibration_plots(document)
    if document.net_benefits:
        points = [
            [f"{each.threshold:g}", f"{each.model:.3f}", f"{each.treat_all:.3f}"] for each in document.net_benefits
        ]
        caption = "Net benefit of treating those whose risk reaches a threshold, of treating all, and of treating none."
        numbers = table(["threshold", "model", "treat all"], points)[0]
        yield DecisionCurve(part="decision", points=document.net_benefits, caption=caption, table=numbers)

    withheld = [row.label for row in document.sites if not row.metrics]
    why = f"no intervals at {listed(withheld)}: {needed_for_intervals(document)}" if withheld else ""
    yield from row_blocks("site", document.sites, overall, why)
    yield from row_blocks("subgroup", document.subgroups, overall)
    if document.gains:
        names = metric_names(document.gains)
        rows = [[row.label, *(gain_text(name, row.metrics.get(name)) for name in names)] for row in document.gains]
        yield from table(["gain over training alone", *names], rows)
        yield Note(text=FAVOURS_BASELINE)


def gain_text(name: str, gain: Estimate | None) -> str:
    if gain is None:
        return "–"
    return f"{cell(gain)}, {verdict(name, gain.lower, gain.upper)}" if any(gain.numbers) else "no difference"


def _calibration_plots(document: ValidationDocument) -> Iterator[CalibrationPlot]:
    for index, bins in enumerate(document.calibration):
        label = f"/{index}" if len(document.calibration) > 1 else ""
        title = metric_title(f"Calibration{label}", document.classes)
        rows = [[f"{each.risk:.2g}", str(each.examples), str(each.events)] for each in bins]
        yield CalibrationPlot(
            part=f"calibration{label.replace('/', '_')}",
            bins=bins,
            caption=f"{title}. Each point is a bin of risks; its 95 % interval takes the examples as independent.",
            table=table(["mean risk", "examples", "events"], rows)[0],
        )


def row_blocks(
    kind: str, rows: Sequence[ValidationRow], overall: ValidationRow | None, note: str = ""
) -> Iterator[Block]:
    """Yield a table of the sites or the subgroups with its `note`, and a forest plot of their leading metric."""
    if names := [name for name in metric_names(rows) if name in _ORDER]:
        yield from estimates_table(kind, rows, names)
        if kind == "site" and any(row.events for row in rows):
            yield Note(text="≈ marks a count that is rounded to a multiple of 5")
        if note:
            yield Note(text=note)
        caption = f"The metric of each {kind}, with its 95 % interval."
        yield forest_plot(names[0], rows, [overall] if overall else [], f"{kind}s", caption)


def estimates_table(kind: str, rows: Sequence[ValidationRow], names: Sequence[str]) -> list[TextTable]:
    columns = {kind: [_label(row) for row in rows], "examples": [str(row.examples) for row in rows]}
    if any(row.events for row in rows):
        mark = "≈" if kind == "site" else ""
        columns["events"] = [f"{mark}{row.events}" if row.events else "–" for row in rows]
    columns |= {name: [cell(row.metrics.get(name)) for row in rows] for name in names}
    return table(list(columns), [list(cells) for cells in zip(*columns.values(), strict=True)])


def _label(row: ValidationRow) -> str:
    return row.label if row.column is None else f"{row.column}: {row.label}"


def _forest_row(metric: str, row: ValidationRow, mark: str) -> ForestRow:
    fields = {"label": _label(row), "counts": str(row.examples), "mark": mark, "text": "withheld"}
    if estimate := row.metrics.get(metric):
        fields |= estimate.model_dump(exclude={"error"}) | {"text": cell(estimate)}
    return ForestRow.model_validate(fields)


def forest_plot(
    metric: str, rows: Sequence[ValidationRow], summaries: Sequence[ValidationRow], part: str, caption: str
) -> ForestPlot:
    """Return the plot of a metric. `summaries` has at most the row of all, and then that of the range at a new site."""
    estimates = [row.metrics[metric] for row in (*summaries, *rows) if metric in row.metrics]
    lines = [_forest_row(metric, row, "Square") for row in rows]
    marked = zip(summaries, ("Diamond", "Range"), strict=False)
    lines += [_forest_row(metric, row, mark) for row, mark in marked if metric in row.metrics]
    return ForestPlot(
        part=part,
        caption=caption,
        effect=_AXES.get(metric, metric.capitalize()),
        is_ratio=False,
        neutral=1 if metric in (SLOPE, OBSERVED_EXPECTED) else estimates[0].value,
        counts_title="Examples",
        rows=lines,
    )
