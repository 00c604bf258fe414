"""The tables and the plot of Kaplan-Meier curves. Pure."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from pydantic import BaseModel

from metisfl.api.analyses import (
    ColumnLabel,
    Curve,
    CurvePoint,
    LogRankTest,
    MedianStatus,
    SurvivalAt,
    SurvivalResult,
)
from metisfl.api.views import (
    Block,
    DrawnCurve,
    Note,
    Step,
    SurvivalPlot,
)
from metisfl.text import plural
from metisfl_analyses.built_in import outwards
from metisfl_analyses.digits import HIDDEN, Digits, digits_of, known, range_text
from metisfl_analyses.presenting import (
    Rows,
    column_title,
    fields_of,
    heading_of_groups,
    label_fields,
    outcome_title,
    table,
    value_label,
    weighting_suffix,
)

_WITHOUT_TIME: Mapping[MedianStatus | None, str] = {"NotReached": "not reached", "Withheld": "withheld"}
_MAX_POINTS = 12

_MAX_BANDS = 4
"""The most curves whose intervals are drawn. More bands would hide each other."""


def heading(result: SurvivalResult) -> str:
    grouping = f"; by {column_title(result, result.by)}" if result.by else ""
    return heading_of_groups(
        f"Kaplan-Meier estimate{weighting_suffix(result)}; event {outcome_title(result.event, result)}{grouping}",
        result,
    )


def blocks(result: SurvivalResult) -> Iterator[Block]:
    """Yield the plot, each group's median, the log-rank tests, and the survival over time."""
    group_title = column_title(result, result.by) if result.by else "group"
    time_title = column_title(result, result.time)
    has_plot = any(map(_drawn_steps, result.curves))
    if has_plot:
        yield _plot(result, group_title)

    median_rows = [
        [
            value_label(result, result.by, curve.name),
            known(curve.rows),
            _events_cell(curve),
            _median_cell(result, curve),
        ]
        for curve in result.curves
    ]
    yield from table([group_title, "rows", "events", _median_title(result)], median_rows)
    if note := _median_note(result):
        yield Note(text=note)
    for name, test in _log_rank_tests(result):
        yield Note(text=f"{name}: chi-square = {_log_rank_text(digits_of(result), test)}", replaces_figure=has_plot)

    at_risk_title = "at risk" if _has_at_risk_before(result) else "at risk after it"
    titles = [group_title, time_title, "survival (95 % CI)", at_risk_title]
    if any(curve.at_times for curve in result.curves):
        yield from _survival_at_chosen_times(result, titles)
    else:
        yield from _survival_at_steps(result, titles)


def files(result: SurvivalResult) -> Iterator[tuple[str, Rows]]:
    yield "", [row for curve in result.curves for row in _point_rows(curve.name, curve.points)]
    yield "rounded", [row for curve in result.curves for row in _point_rows(curve.name, curve.rounded_points)]
    yield "groups", list(_groups(result))
    yield "times", [row for curve in result.curves for row in _point_rows(curve.name, curve.at_times)]
    tests = {"logRank": result.log_rank, "stratifiedLogRank": result.stratified_log_rank}
    yield "tests", [{"test": name, **fields_of(test)} for name, test in tests.items() if test]


def _plot(result: SurvivalResult, group_title: str) -> SurvivalPlot:
    """Return the plot. It has no marks for censored rows, which would show the times of single persons."""
    digits = digits_of(result)
    curves = []
    point_rows = []
    for curve in result.curves:
        name = value_label(result, result.by, curve.name)
        at_risk = [_at_risk_cell(result, at) for at in curve.at_times] or [HIDDEN] * len(result.times)
        legend = _legend(result, curve)
        curves.append(
            DrawnCurve(name=name, legend=legend, steps=_drawn_steps(curve), at_risk=[known(curve.rows), *at_risk])
        )
        for point in curve.points:
            survival = digits.survival(point.survival, point.lower, point.upper)
            point_rows.append([name, known(point.time), survival, known(point.events), known(point.at_risk)])

    # A column that has a unit but no label is called by its role, as in "Time (days)".
    label = result.labels.get(result.time, ColumnLabel())
    time_title = f"Time ({label.unit})" if label.unit and not label.label else column_title(result, result.time)
    titles = [group_title, time_title, "survival (95 % CI)"]
    if not result.for_publication:
        titles += ["events", "at risk after it"]
    tables = table(titles, [row[: len(titles)] for row in point_rows])
    return SurvivalPlot(
        caption=" ".join(_caption(result, hides_at_risk=any(HIDDEN in curve.at_risk[1:] for curve in curves))),
        table=tables[0] if tables else None,
        time_title=time_title,
        times=result.times,
        at_risk_title="Number at risk" if _has_at_risk_before(result) else "At risk after each time",
        has_bands=len(curves) <= _MAX_BANDS,
        curves=curves,
        tests=[f"{name.capitalize()}: χ² = {_log_rank_text(digits, test)}" for name, test in _log_rank_tests(result)],
    )


def _drawn_steps(curve: Curve) -> list[Step]:
    """Return the steps from rounded counts, which are finer than the exact ones, or else all known points."""
    points: dict[float, CurvePoint | SurvivalAt] = {point.time: point for point in curve.rounded_points}
    if not points:
        points |= {at.time: at for at in curve.at_times if at.survival}
        points |= {point.time: point for point in curve.points}
    return [Step.model_validate(points[time], from_attributes=True) for time in sorted(points)]


def _is_drawn_rounded(result: SurvivalResult) -> bool:
    return any(curve.rounded_events is not None for curve in result.curves)


def _legend(result: SurvivalResult, curve: Curve) -> str:
    """Return a curve's entry in the legend.

    It has no median beside a curve from rounded counts, which crosses one half at another time.
    """
    facts = []
    if curve.rows is not None:
        facts.append(plural(curve.rows, "row"))
    if (events := _events_cell(curve)) != HIDDEN:
        facts.append("1 event" if events == "1" else f"{events} events")
    if (median := _median_cell(result, curve, "95 % CI ")) != HIDDEN and not _is_drawn_rounded(result):
        facts.append(f"median {median}")
    if not _drawn_steps(curve):
        facts.append("no point can be shown")
    column = f"{column_title(result, result.by)} = " if result.by else ""
    return f"{column}{value_label(result, result.by, curve.name)}: {', '.join(facts)}"


def _caption(result: SurvivalResult, *, hides_at_risk: bool) -> Iterator[str]:
    """Yield the sentences that a reader needs to read the plot."""
    if len(result.curves) <= _MAX_BANDS:
        yield "Bands are 95 % intervals."
    if _is_drawn_rounded(result):
        yield "For privacy, curves and bands are drawn from rounded counts, and end where few rows remain."
        yield "Quote the estimates in the tables."
        yield f"Counts {'' if result.has_only_rounded_counts else 'with ≈ '}are rounded to multiples of 5."
    elif result.min_count > 1:
        yield f"For privacy, at least {result.min_count} events are merged into one step,"
        yield "so a curve is too high just before each step."
    if error := max(curve.rounding_error or 0 for curve in result.curves):
        yield f"Rounding moves the curves by at most {100 * error:.4g} percentage points."
        yield "Steps are delayed to round times, so a curve can be further off just before a step."
    if result.time_step != 1:
        yield f"Times are rounded up to multiples of {known(result.time_step)}."
    if not _is_drawn_rounded(result) and (note := _median_note(result)):
        yield f"{note.capitalize()}."
    if result.times and not _has_at_risk_before(result):
        yield "Numbers at risk begin with all rows."
        yield "Later ones leave out the rows that end exactly at that time, which R includes."
    if hides_at_risk:
        yield f"A dash stands for a number at risk that would reveal a count below {result.min_count}."


def _median_title(result: SurvivalResult) -> str:
    """The title omits the column's label, because the "median follow-up" would be another quantity."""
    declared = result.labels.get(result.time)
    in_unit = f" in {declared.unit}" if declared and declared.unit else ""
    return f"median time to event{in_unit} (95 % CI)"


def _median_note(result: SurvivalResult) -> str:
    """Return a note on how the median times are rounded, or an empty string if no rounded one is shown."""
    if all(curve.median is None and curve.median_lower is None for curve in result.curves):
        return ""
    if result.median_step and result.for_publication:
        return "each median is within its range, and its interval is rounded outwards"
    if result.median_step:
        return f"medians are rounded up, and their intervals outwards, by at most {known(result.median_step)}"
    return "medians are rounded up" if result.median_step is None and result.min_count > 1 else ""


def _log_rank_tests(result: SurvivalResult) -> list[tuple[str, LogRankTest]]:
    tests = {"log-rank test": result.log_rank, "stratified by site": result.stratified_log_rank}
    return [(name, test) for name, test in tests.items() if test is not None]


def _log_rank_text(digits: Digits, test: LogRankTest) -> str:
    """Format a log-rank test after the name of its statistic, as in "4.20, df = 1, p = 0.040"."""
    return f"{digits.statistic(test.chi_square)}, df = {test.degrees_of_freedom}, {digits.p_clause(test.p)}"


def _at_risk_cell(result: SurvivalResult, at: SurvivalAt) -> str:
    if _has_at_risk_before(result):
        return digits_of(result).marked(known(at.at_risk_before), at.at_risk_rounded)
    return known(at.at_risk)


def _survival_at_chosen_times(result: SurvivalResult, titles: Sequence[str]) -> Iterator[Block]:
    """Yield a table of the survival at the times that the analysis names, and notes on its marks."""
    rows = [_survival_row(result, curve, point) for curve in result.curves for point in _chosen_and_last(curve)]
    yield from table(titles, rows)
    value_cells = [text for row in rows for text in row[2:]]
    if any(text == HIDDEN or text.startswith("between") for text in value_cells):
        yield Note(text=f"{HIDDEN} or a range: unknown, or would reveal a count below {result.min_count}")
    if any(text.startswith("between") for text in value_cells):
        yield Note(text="a range contains the true estimate, and is not a confidence interval")
    if any(text.startswith("≈") for text in value_cells):
        yield Note(text="≈ is a count that is rounded to 5, because the exact one could reveal a small count")
    yield Note(text="the report and the CSV files have the curves", replaces_figure=True)


def _survival_at_steps(result: SurvivalResult, titles: Sequence[str]) -> Iterator[Block]:
    """Yield a table of the survival at evenly spaced steps of each curve."""
    rows = []
    for curve in result.curves:
        for point in _evenly_spaced(curve.points, _MAX_POINTS):
            rows.append(_survival_row(result, curve, point))
    yield from table(titles, rows, replaces_figure=True)
    steps = sum(len(curve.points) for curve in result.curves)
    if len(rows) < steps:
        yield Note(text=f"{len(rows)} of {steps} steps; the report and the CSV files have all", replaces_figure=True)


def _evenly_spaced(points: Sequence[CurvePoint], most: int) -> Sequence[CurvePoint]:
    """Return at most `most` of the points, always including the last one."""
    step = max(1, math.ceil(len(points) / most))
    first = (len(points) - 1) % step
    return points[first::step]


def _chosen_and_last(curve: Curve) -> list[CurvePoint | SurvivalAt]:
    """Return the curve's values at the chosen times and, if there are any, its last point.

    The last point is often the end of the follow-up, which is the trial's main result.
    """
    chosen: dict[float, CurvePoint | SurvivalAt] = {point.time: point for point in curve.at_times}
    if chosen and curve.points:
        chosen.setdefault(curve.points[-1].time, curve.points[-1])
    return [chosen[time] for time in sorted(chosen)]


def _events_cell(curve: Curve) -> str:
    if curve.events is None and curve.rounded_events is not None:
        return f"≈{curve.rounded_events}"
    return known(curve.events)


def _has_at_risk_before(result: SurvivalResult) -> bool:
    """Whether the result has the numbers at risk before each time. Releases before 0.5.0 only stored those after it."""
    return any(at.at_risk_before is not None for curve in result.curves for at in curve.at_times)


def _survival_row(result: SurvivalResult, curve: Curve, at: CurvePoint | SurvivalAt) -> list[str]:
    """Return the cells for one time of a curve: the group, the time, the survival, and the number at risk."""
    digits = digits_of(result)
    at_risk = known(at.at_risk)
    survival = digits.survival(at.survival, at.lower, at.upper)
    if isinstance(at, SurvivalAt):
        if at.survival is None and at.survival_least is not None and at.survival_most is not None:
            least, most = outwards(at.survival_least, at.survival_most, 2)
            survival = f"between {least:.2f} and {most:.2f}, no CI"
        at_risk = _at_risk_cell(result, at)
    elif _has_at_risk_before(result):
        at_risk = ""
    return [value_label(result, result.by, curve.name), known(at.time), survival, at_risk]


def _median_cell(result: SurvivalResult, curve: Curve, interval_name: str = "") -> str:
    """Return the cell with a curve's median time and its interval. A published median is shown as a range."""
    median = _WITHOUT_TIME.get(curve.median_status, known(curve.median))
    if result.for_publication and result.median_step and curve.median:
        median = range_text(max(curve.median - result.median_step, 0), curve.median)
    if curve.median_lower is None:
        return median
    upper = _WITHOUT_TIME.get(curve.median_upper_status, known(curve.median_upper))
    return f"{median} ({interval_name}{known(curve.median_lower)} to {upper})"


def _point_rows(group: str, points: Iterable[BaseModel]) -> Rows:
    return [{"group": group, **fields_of(point)} for point in points]


def _groups(result: SurvivalResult) -> Iterable[dict[str, Any]]:
    """Yield a row for each survival curve, with its counts and its median but without its points."""
    for curve in result.curves:
        time_fields = {"medianStep": result.median_step, **label_fields(result, result.time)}
        yield {
            "group": curve.name,
            **fields_of(curve, "name", "points", "at_times", "rounded_points", "rounded_at_times"),
            **time_fields,
        }
