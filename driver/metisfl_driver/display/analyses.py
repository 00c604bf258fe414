"""The results of analyses for a terminal. The web page shows the same numbers (`page/assets/analyses.js`). Pure."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Mapping, Sequence

from metisfl.analyses.built_in import outwards
from metisfl.api.analyses import (
    AnalysisResult,
    Cell,
    Characteristic,
    ColumnLabel,
    Curve,
    CurvePoint,
    LogRankTest,
    MedianStatus,
    ProblemReason,
    RegressionResult,
    SurvivalAt,
    SurvivalResult,
    TableResult,
    Term,
    TreesResult,
)
from metisfl.api.flow import Exclusion
from metisfl.display.formatting import printable
from metisfl.publication.corrections import corrected
from metisfl.text import plural
from metisfl_driver.display.columns import in_columns
from metisfl_driver.display.estimates import HIDDEN, Digits, digits_of, fixed, known, range_text

FOR_THE_TEAM = "these results are for the study's team; `metisfl results --publication` makes rounded ones to pass on"

_WITHOUT_TIME: Mapping[MedianStatus | None, str] = {"NotReached": "not reached", "Withheld": "withheld"}
_MAX_FEATURES = 10
_MAX_POINTS = 12
_MAX_VALUE_CHARACTERS = 200

# The positions of the counts in the row of a regression's term.
_ROWS_CELL = -2
_EVENTS_CELL = -1

_TIME_SCALES = {
    "PooledCurve": "time is transformed by a rounded Kaplan-Meier curve of all sites, so p is close to R's cox.zph",
    "SiteCurves": "time is transformed by each site's own Kaplan-Meier curve, so p differs from R's cox.zph",
    "Pieces": "time is the rank of the baseline's piece, so p differs from R's cox.zph",
}


def analyses_lines(results: Mapping[str, AnalysisResult]) -> Iterator[str]:
    """Yield a heading, a table, the problems and an empty line for each analysis."""
    for name, stored in results.items():
        result = corrected(stored)
        heading, *lines = _result_lines(result)
        if result.sites is not None:
            heading += f"; {plural(result.sites, 'site')}"
        if getattr(result, "for_publication", False):
            lines.append("counts are rounded to multiples of 5, and need not add up")
        lines += excluded_lines(result.excluded)
        lines += [f"warning: {problem.reason}: {problem.message}" for problem in result.problems]
        yield printable(f"{name}: {heading}")
        for line in lines:
            yield printable(f"  {line}")
        yield ""


def excluded_lines(excluded: Sequence[Exclusion]) -> Iterator[str]:
    for exclusion in excluded:
        rows = "fewer than minCount rows" if exclusion.rows is None else plural(exclusion.rows, "row")
        yield f"excluded {rows}: {exclusion.reason}"


def _result_lines(result: AnalysisResult) -> Iterator[str]:
    """Yield the heading of an analysis's result, and then the lines of its tables."""
    match result:
        case RegressionResult():
            yield from _regression_lines(result)
            yield from _diagnostic_lines(result)
            yield from _weighting_lines(result)
        case TableResult():
            yield from _baseline_lines(result)
            yield from _weighted_baseline_lines(result)
            yield from _weighting_lines(result)
        case SurvivalResult():
            yield from _survival_lines(result)
            yield from _weighting_lines(result)
        case TreesResult():
            yield from _trees_lines(result)
        case _:
            yield "what the analysis has returned"
            for key, value in result.values.items():
                text = json.dumps(value, ensure_ascii=False)
                if len(text) > _MAX_VALUE_CHARACTERS:
                    text = f"{text[:_MAX_VALUE_CHARACTERS]}…"
                yield f"{key}: {text}"


def _regression_lines(result: RegressionResult) -> Iterator[str]:
    """Yield a regression's heading, and the table of its terms."""
    yield _regression_heading(result)
    rows = _term_rows(result)
    titles = ["term", "coefficient", "standard error", f"{_effect_name(result)} (95 % CI)", "p"]
    # The last two columns are only shown if they have values.
    if any(row[_ROWS_CELL] for row in rows):
        titles.append("rows")
    if any(row[_EVENTS_CELL] for row in rows):
        titles.append("events")
    yield from _table(titles, [row[: len(titles)] for row in rows])


def _regression_heading(result: RegressionResult) -> str:
    """Return the heading of a regression: its method, its outcome, and the numbers of rows, persons and events."""
    subject = f"{result.method}{_weighting_suffix(result)}; outcome {_outcome_title(result.outcome, result)}"
    if result.family == "Poisson" and result.event_value is None:
        count_by_noun = {"with an event": result.events, "events": result.event_sum, "of exposure": result.exposure_sum}
        totals = [f"{count:.10g} {noun}" for noun, count in count_by_noun.items() if count is not None]
        return ", ".join([_heading(subject, row=result.rows, person=result.persons), *totals])
    return _heading(subject, row=result.rows, person=result.persons, event=result.events)


def _term_rows(result: RegressionResult) -> list[list[str]]:
    """Return a row for each term, and one for the reference value before the first term of each category."""
    rows = []
    previous_column = None
    for term in result.terms:
        name = _term_title(result, term.name) if term.column is None else _column_title(result, term.column)
        if term.reference is not None and term.column != previous_column:
            reference = _value_label(result, term.column, term.reference)
            counts = _count_cells(result, term, term.reference_rows, term.reference_events)
            rows.append([f"{name}={reference}", "", "", "reference", "", *counts])
        previous_column = term.column
        if term.value is not None:
            name += f"={_value_label(result, term.column, term.value)}"
        rows.append([name, *_term_cells(result, term), *_count_cells(result, term, term.rows, term.events)])
    return rows


def _effect_name(result: RegressionResult) -> str:
    return (result.ratio_name or "coefficient").lower()


def _diagnostic_lines(result: RegressionResult) -> Iterator[str]:
    """Yield the notes on splines and interactions, the heterogeneity between sites, and the tests of hazards."""
    if any(term.is_spline for term in result.terms):
        yield "the coefficients of a spline describe one curve together, and are no effects of their own"
    if any(term.entry and not term.is_spline for term in result.terms):
        yield "a term that is part of an interaction has its effect where the other parts are 0 or the reference"
    yield from _heterogeneity_lines(result)
    yield from _hazards_test_lines(result)


def _heterogeneity_lines(result: RegressionResult) -> Iterator[str]:
    """Yield a table of how much each term's effect differs between the sites."""
    digits = digits_of(result)
    rows = []
    for effect in result.heterogeneity:
        measures = [f"{fixed(effect.i_squared, 1)} %", digits.coefficient(effect.tau_squared), digits.p(effect.p)]
        if result.ratio_name:
            interval = digits.interval(effect.ratio, effect.ratio_lower, effect.ratio_upper)
        else:
            interval = digits.interval(effect.estimate, effect.lower, effect.upper)
        rows.append([_term_title(result, effect.term), str(effect.sites), *measures, interval])
    title = f"random-effects {_effect_name(result)} (95 % CI)"
    yield from _table(["heterogeneity", "sites", "I²", "τ²", "p", title], rows)
    if rows and result.ratio_name:
        yield "a site at which a group has no events contributes Firth's estimate, unless a warning says it is left out"


def _hazards_test_lines(result: RegressionResult) -> Iterator[str]:
    """Yield a table with the tests of proportional hazards, and a note on their time scale."""
    digits = digits_of(result)
    rows = []
    for test in result.proportional_hazards:
        statistic = f"≈{test.chi_square:g}" if test.rounded else digits.statistic(test.chi_square)
        p_value = f"≈{test.p:g}" if test.rounded and test.p >= 0.001 else digits.p(test.p)
        rows.append([_term_title(result, test.term or "all terms"), statistic, str(test.degrees_of_freedom), p_value])
    yield from _table(["test of proportional hazards", "chi-square", "df", "p"], rows)
    if rows and (scale := result.proportional_hazards[0].time_scale):
        yield _TIME_SCALES[scale]


def _weighting_suffix(result: RegressionResult | SurvivalResult) -> str:
    """Return the words that a heading gets if the analysis is weighted, or an empty string."""
    return "" if result.weighting is None else f", weighted ({result.weighting.estimand})"


def _weighting_lines(result: RegressionResult | TableResult | SurvivalResult) -> Iterator[str]:
    """Yield a description of the weights, and each column's balance before and after weighting."""
    if (weighting := result.weighting) is None:
        return
    treated = _value_label(result, weighting.treatment, weighting.treated_value)
    yield (
        f"{weighting.estimand} weights for {_column_title(result, weighting.treatment)}={treated} "
        f"from {weighting.model}: "
        f"{fixed(weighting.effective_treated, 0)} treated and {fixed(weighting.effective_untreated, 0)} untreated "
        "effective rows; counts are not weighted"
    )
    rows = []
    for balance in weighting.balance:
        title = _column_title(result, balance.column)
        if balance.value is not None:
            title += f"={_value_label(result, balance.column, balance.value)}"
        rows.append([title, _smd_cell(balance.before), _smd_cell(balance.after)])
    yield from _table(["balance", "SMD before", "SMD after"], rows)


def _weighted_baseline_lines(result: TableResult) -> Iterator[str]:
    """Yield the table of baseline characteristics after weighting, if the result has weighted values."""
    has_difference = len(result.groups) > 1
    rows = []
    for characteristic in result.characteristics:
        title = _column_title(result, characteristic.column)
        cells = characteristic.weighted_cells
        difference = [_smd_cell(characteristic.weighted_difference)] if has_difference else []
        if cells and characteristic.kind == "Number":
            rows.append([f"{title}, mean (SD)", *(_mean_cell(result, cell) for cell in cells), *difference])
        elif cells and characteristic.kind == "Value":
            value = _value_label(result, characteristic.column, characteristic.value or "")
            rows.append([f"{title}={value}, %", *map(_percent_cell, cells), *difference])
    titles = ["after weighting", *(_value_label(result, result.by, group.name) for group in result.groups)]
    if has_difference:
        titles.append("SMD")
    yield from _table(titles, rows)


def _percent_cell(cell: Cell) -> str:
    return HIDDEN if cell.percent is None else fixed(cell.percent, 1)


def _smd_cell(value: float | None) -> str:
    """Format a standardised mean difference (SMD), which may be hidden."""
    return HIDDEN if value is None else fixed(value, 2)


def _count_cells(result: RegressionResult, term: Term, rows: int | None, events: int | None) -> list[str]:
    """Return the cells with the numbers of rows and events of one value of a category."""

    def cell(count: int | None) -> str:
        return "" if count is None else digits_of(result).marked(str(count), term.counts_rounded)

    return [cell(rows), cell(events)]


def _why_no_estimate(result: RegressionResult, term: Term) -> str:
    """Return the words that a table shows in place of a term's missing estimate."""
    if any(problem.reason is ProblemReason.SMALL_GROUP and term.name in problem.terms for problem in result.problems):
        return "withheld"
    return "no rows" if term.rows == 0 else "not estimable"


def _term_cells(result: RegressionResult, term: Term) -> list[str]:
    """Return a term's cells: its coefficient, its standard error, its effect with the interval, and its p-value."""
    if term.estimate is None:
        return ["", "", _why_no_estimate(result, term), ""]
    digits = digits_of(result)
    error = "" if term.standard_error is None else digits.coefficient(term.standard_error)
    if result.ratio_name is None:
        interval = digits.interval(term.estimate, term.lower, term.upper)
    else:
        interval = digits.interval(term.ratio, term.ratio_lower, term.ratio_upper)
    return [digits.coefficient(term.estimate), error, interval, digits.p(term.p)]


def _baseline_lines(result: TableResult) -> Iterator[str]:
    """Yield the heading, the table of baseline characteristics by group, and its footnotes."""
    grouping = f" by {_column_title(result, result.by)}" if result.by else ""
    yield _heading_of_groups(f"Baseline characteristics{grouping}", result)
    has_total = any(characteristic.total for characteristic in result.characteristics)
    titles = [""]
    for group in result.groups:
        titles.append(_with_size(_value_label(result, result.by, group.name), group.rows))
    if has_total:
        titles += [_with_size("total", result.rows), "SMD"]

    rows = []
    previous_column = None
    for characteristic in result.characteristics:
        if characteristic.kind != "Number" and characteristic.column != previous_column:
            empty_cells = [""] * (len(titles) - 1)
            rows.append([f"{_column_title(result, characteristic.column)}, n (%)", *empty_cells])
        rows += _characteristic_rows(result, characteristic, has_total)
        previous_column = characteristic.column
    yield from _table(titles, rows)
    yield from _baseline_footnotes(result, rows)
    if has_total:
        yield "SMD: the largest standardised mean difference between two groups"


def _with_size(name: str, rows: int | None) -> str:
    return name if rows is None else f"{name} (n = {rows})"


def _characteristic_rows(result: TableResult, line: Characteristic, has_total: bool) -> list[list[str]]:
    """Return the row for one value of a category, or the rows for the mean and the median of a number."""
    cells = list(line.cells)
    if line.total:
        cells.append(line.total)
    difference = [_difference_cell(digits_of(result), line)] if has_total else []
    if line.kind != "Number":
        name = "missing" if line.value is None else _value_label(result, line.column, line.value)
        return [[f"  {name}", *(_count_cell(result, cell) for cell in cells), *difference]]

    title = _column_title(result, line.column)
    rows = [[f"{title}, mean (SD)", *(_mean_cell(result, cell) for cell in cells), *difference]]
    if line.has_median:
        no_difference = [""] if has_total else []
        rows.append([f"{title}, {_quartiles_title(cells)}", *map(_quartiles_cell, cells), *no_difference])
    return rows


def _baseline_footnotes(result: TableResult, rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Explain the marks and the rounding that occur in the table."""
    texts = " ".join(text for row in rows for text in row[1:])
    words = texts.replace("(", " ").replace(")", " ").split()
    if HIDDEN in words:
        yield f"{HIDDEN} is unknown, or would reveal a count below {result.min_count}"
    if "≈" in texts:
        yield "≈ is rounded, so that no small count follows from it"
    cells = [cell for line in result.characteristics for cell in line.cells]
    if any(cell.percent_most or cell.mean_most is not None for cell in cells):
        yield "a range in place of a mean, percentage or SMD contains the true value, which could reveal a small count"
    if any(line.has_median for line in result.characteristics):
        yield "medians and quartiles are rounded, by about a twentieth of their distance at most"


def _difference_cell(digits: Digits, line: Characteristic) -> str:
    """Return the cell with the standardised mean difference: its value, its range, or a mark if it has neither."""
    if line.standardised_difference is not None:
        return digits.marked(fixed(line.standardised_difference, 2), any(cell.rounded for cell in line.cells))
    if line.difference_least is not None:
        return range_text(line.difference_least, line.difference_most, 2)

    # Without a standardised difference and with nothing hidden, the groups differ but have no variance. That is shown
    # as an infinite difference.
    shown_cells = [cell for cell in line.cells if cell.percent is not None or cell.deviation is not None]
    nothing_is_hidden = all(cell in shown_cells or cell.count == 0 for cell in line.cells)
    return "∞" if len(shown_cells) > 1 and nothing_is_hidden else HIDDEN


def _quartiles_title(cells: Sequence[Cell]) -> str:
    """Return the title of the row with the median and the quartiles.

    If they are rounded to 10 or more, the title says so, because their zeros would look like known digits.
    """
    step = max((cell.quartile_step or 0 for cell in cells), default=0)
    if step < 10:
        return "median (Q1 to Q3)"
    return f"median (Q1 to Q3), rounded to {known(step)} or finer"


def _quartiles_cell(cell: Cell) -> str:
    if cell.quartile_step is None:
        return HIDDEN
    return f"{known(cell.median)} ({known(cell.lower_quartile)} to {known(cell.upper_quartile)})"


def _mean_cell(result: TableResult, cell: Cell) -> str:
    """Format a mean and its standard deviation, or the ranges that contain them if they are withheld."""
    if cell.mean is not None:
        return digits_of(result).moments(cell.mean, cell.deviation, is_rounded=cell.rounded)
    if cell.mean_least is None:
        return HIDDEN
    return f"{range_text(cell.mean_least, cell.mean_most)} ({range_text(cell.deviation_least, cell.deviation_most)})"


def _count_cell(result: TableResult, cell: Cell) -> str:
    """Format a count, followed by its percentage or the range of that if either is known."""
    if cell.count is None:
        return HIDDEN
    count = digits_of(result).marked(str(cell.count), cell.rounded)
    if cell.percent is not None:
        return f"{count} ({fixed(cell.percent, 1)})"
    if cell.percent_least is not None:
        return f"{count} ({range_text(cell.percent_least, cell.percent_most, 1)})"
    return count


def _survival_lines(result: SurvivalResult) -> Iterator[str]:
    """Yield a Kaplan-Meier result: its heading, each group's median, the log-rank tests, and survival over time."""
    group_title = _column_title(result, result.by) if result.by else "group"
    time_title = _column_title(result, result.time)
    grouping = f"; by {group_title}" if result.by else ""
    yield _heading_of_groups(
        f"Kaplan-Meier estimate{_weighting_suffix(result)}; event {_outcome_title(result.event, result)}{grouping}",
        result,
    )

    median_rows = [
        [
            _value_label(result, result.by, curve.name),
            known(curve.rows),
            _events_cell(curve),
            _median_cell(result, curve),
        ]
        for curve in result.curves
    ]
    yield from _table([group_title, "rows", "events", f"median {time_title} (95 % CI)"], median_rows)
    yield from _median_footnote(result)

    for name, test in (("log-rank test", result.log_rank), ("stratified by site", result.stratified_log_rank)):
        if test is not None:
            yield f"{name}: {_log_rank_text(digits_of(result), test)}"

    titles = [
        group_title,
        time_title,
        "survival (95 % CI)",
        "at risk" if _has_at_risk_before(result) else "at risk after it",
    ]
    if any(curve.at_times for curve in result.curves):
        yield from _survival_at_chosen_times(result, titles)
    else:
        yield from _survival_at_steps(result, titles)


def _median_footnote(result: SurvivalResult) -> Iterator[str]:
    """Yield a note on how the median times are rounded, if any are shown."""
    if all(curve.median is None and curve.median_lower is None for curve in result.curves):
        return
    if result.median_step and result.for_publication:
        yield "each median is within its range, and its interval is rounded outwards"
    elif result.median_step:
        yield f"medians are rounded up, and their intervals outwards, by at most {known(result.median_step)}"
    elif result.median_step is None and result.min_count > 1:
        yield "medians are rounded up"


def _survival_at_chosen_times(result: SurvivalResult, titles: Sequence[str]) -> Iterator[str]:
    """Yield a table of the survival at the times that the analysis names, and notes on its marks."""
    rows = [_survival_row(result, curve, point) for curve in result.curves for point in _chosen_and_last(curve)]
    yield from _table(titles, rows)
    value_cells = [text for row in rows for text in row[2:]]
    if any(text == HIDDEN or text.startswith("between") for text in value_cells):
        yield f"{HIDDEN} or a range: unknown, or would reveal a count below {result.min_count}"
    if any(text.startswith("≈") for text in value_cells):
        yield "≈ is a count that is rounded to 5, so that no small count follows from it"
    yield "the report and the CSV files have the curves"


def _survival_at_steps(result: SurvivalResult, titles: Sequence[str]) -> Iterator[str]:
    """Yield a table of the survival at evenly spaced steps of each curve."""
    rows = []
    for curve in result.curves:
        for point in _evenly_spaced(curve.points, _MAX_POINTS):
            rows.append(_survival_row(result, curve, point))
    yield from _table(titles, rows)
    steps = sum(len(curve.points) for curve in result.curves)
    if len(rows) < steps:
        yield f"{len(rows)} of {steps} steps; the report and the CSV files have all"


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
        if _has_at_risk_before(result):
            at_risk = digits.marked(known(at.at_risk_before), at.at_risk_rounded)
    elif _has_at_risk_before(result):
        at_risk = ""
    return [_value_label(result, result.by, curve.name), known(at.time), survival, at_risk]


def _median_cell(result: SurvivalResult, curve: Curve) -> str:
    """Return the cell with a curve's median time and its interval. A published median is shown as a range."""
    median = _WITHOUT_TIME.get(curve.median_status, known(curve.median))
    if result.for_publication and result.median_step and curve.median:
        median = range_text(max(curve.median - result.median_step, 0), curve.median)
    if curve.median_lower is None:
        return median
    upper = _WITHOUT_TIME.get(curve.median_upper_status, known(curve.median_upper))
    return f"{median} ({known(curve.median_lower)} to {upper})"


def _log_rank_text(digits: Digits, test: LogRankTest) -> str:
    """Format a log-rank test, as in "chi-square = 4.20, df = 1, p = 0.040"."""
    p = digits.p(test.p)
    relation = f"< {p.removeprefix('<')}" if p.startswith("<") else f"= {p}"
    return f"chi-square = {digits.statistic(test.chi_square)}, df = {test.degrees_of_freedom}, p {relation}"


def _trees_lines(result: TreesResult) -> Iterator[str]:
    """Yield the heading of boosted trees, their held-out metrics, and a table of the most important features."""
    counts = {"training row": result.rows, "held-out row": result.held_out_rows}
    yield _heading(
        f"{plural(result.trees, 'boosted tree')}; outcome {_outcome_title(result.outcome, result)}", **counts
    )
    if result.metrics:
        metrics = [f"{name} {digits_of(result).coefficient(value)}" for name, value in result.metrics.items()]
        yield f"on the held-out rows: {', '.join(metrics)}"

    features = sorted(result.importance.items(), key=lambda name_and_share: -name_and_share[1])
    rows = [[_feature_title(result, name), f"{fixed(100 * share, 1)} %"] for name, share in features[:_MAX_FEATURES]]
    yield from _table(["feature", "share of the gain"], rows)
    if len(rows) < len(features):
        yield f"the {len(rows)} most important of {len(features)} features; the CSV file has all"


def _feature_title(result: RegressionResult | TreesResult, name: str) -> str:
    """Return the title of a feature. `name` is a column or column=value, and both may contain an equals sign."""
    candidates = [column for column in result.labels if name == column or name.startswith(f"{column}=")]
    column = max(candidates, key=len, default=name)
    if column == name:
        return _column_title(result, column)
    value = name.removeprefix(f"{column}=")
    return f"{_column_title(result, column)}={_value_label(result, column, value)}"


def _term_title(result: RegressionResult, name: str) -> str:
    """Return the title of a term. The name of an interaction joins its features with colons."""
    if name in result.labels:
        return _column_title(result, name)
    return ":".join(_feature_title(result, part) for part in name.split(":"))


def _outcome_title(column: str, result: RegressionResult | SurvivalResult | TreesResult) -> str:
    """Return the title of an outcome column. For one with two values, add which is compared against which."""
    title = _column_title(result, column)
    if result.event_value is None or result.event_reference is None:
        return title
    event = _value_label(result, column, result.event_value)
    return f"{title} = {event} against {_value_label(result, column, result.event_reference)}"


def _column_title(result: RegressionResult | TableResult | SurvivalResult | TreesResult, column: str) -> str:
    """Return the column's label and unit, as a paper would print them."""
    declared = result.labels.get(column, ColumnLabel())
    label = declared.label or column
    return f"{label} ({declared.unit})" if declared.unit else label


def _value_label(
    result: RegressionResult | TableResult | SurvivalResult | TreesResult, column: str | None, value: str
) -> str:
    """Return the label of a value of the column, or the value itself if it has none."""
    return result.labels.get(column or "", ColumnLabel()).value_labels.get(value, value)


def _heading(what: str, **counts: int | None) -> str:
    """Return `what`, followed by the counts that are known. Each keyword is the singular noun for its count."""
    counts_text = ", ".join(plural(count, noun) for noun, count in counts.items() if count is not None)
    return f"{what}; {counts_text}" if counts_text else what


def _heading_of_groups(what: str, result: TableResult | SurvivalResult) -> str:
    """Return `what`, followed by the result's exact or rounded number of rows."""
    if result.rounded_rows is None:
        return _heading(what, row=result.rows)
    return f"{what}; ≈{plural(result.rounded_rows, 'row')}"


def _table(titles: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Return a table's lines, or none if it has no rows. Only the first column is aligned to the left."""
    if not rows:
        return []
    lines = [list(map(printable, row)) for row in (titles, *rows)]
    return in_columns(lines, right=range(1, len(titles)))
