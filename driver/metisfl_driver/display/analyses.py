"""The results of analyses for a terminal. The web page shows the same numbers (`page/assets/analyses.js`). Pure."""

from __future__ import annotations

import json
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

_TIME_SCALES = {
    "PooledCurve": "time is transformed by a rounded Kaplan-Meier curve of all sites, so p is close to R's cox.zph",
    "SiteCurves": "time is transformed by each site's own Kaplan-Meier curve, so p differs from R's cox.zph",
    "Pieces": "time is the rank of the baseline's piece, so p differs from R's cox.zph",
}


def analyses_lines(results: Mapping[str, AnalysisResult]) -> Iterator[str]:
    """For each analysis: a heading, its table, its problems, and an empty line."""
    for name, stored in results.items():
        result = corrected(stored)
        heading, *lines = _lines(result)
        heading += "" if result.sites is None else f"; {plural(result.sites, 'site')}"
        if getattr(result, "for_publication", False):
            lines.append("counts are rounded to multiples of 5, and need not add up")
        lines += excluded_lines(result.excluded)
        lines += [f"warning: {problem.reason}: {problem.message}" for problem in result.problems]
        yield from map(printable, (f"{name}: {heading}", *(f"  {line}" for line in lines), ""))


def excluded_lines(excluded: Sequence[Exclusion]) -> Iterator[str]:
    for each in excluded:
        rows = "fewer than minCount rows" if each.rows is None else plural(each.rows, "row")
        yield f"excluded {rows}: {each.reason}"


def _lines(result: AnalysisResult) -> Iterator[str]:
    match result:
        case RegressionResult():
            yield from _regression(result)
            yield from _diagnostics(result)
            yield from _weighting(result)
        case TableResult():
            yield from _baseline(result)
            yield from _weighted_baseline(result)
            yield from _weighting(result)
        case SurvivalResult():
            yield from _survival(result)
            yield from _weighting(result)
        case TreesResult():
            yield from _trees(result)
        case _:
            yield "what the analysis has returned"
            for key, value in result.values.items():
                text = json.dumps(value, ensure_ascii=False)
                yield f"{key}: {text[:_MAX_VALUE_CHARACTERS]}{'…' if text[_MAX_VALUE_CHARACTERS:] else ''}"


def _regression(result: RegressionResult) -> Iterator[str]:
    what = f"{result.method}{_weighted(result)}; outcome {_event(result.outcome, result)}"
    if result.family == "Poisson" and result.event_value is None:
        parts = {"with an event": result.events, "events": result.event_sum, "of exposure": result.exposure_sum}
        totals = [f"{count:.10g} {noun}" for noun, count in parts.items() if count is not None]
        yield ", ".join([_heading(what, row=result.rows, person=result.persons), *totals])
    else:
        yield _heading(what, row=result.rows, person=result.persons, event=result.events)
    rows, column = [], None
    for term in result.terms:
        name = _term_title(result, term.name) if term.column is None else _title(result, term.column)
        if term.reference is not None and term.column != column:
            counts = _of_value(result, term, term.reference_rows, term.reference_events)
            rows.append([f"{name}={_value(result, term.column, term.reference)}", "", "", "reference", "", *counts])
        column = term.column
        name += "" if term.value is None else f"={_value(result, term.column, term.value)}"
        rows.append([name, *_term(result, term), *_of_value(result, term, term.rows, term.events)])
    title = f"{(result.ratio_name or 'coefficient').lower()} (95 % CI)"
    titles = ["term", "coefficient", "standard error", title, "p"]
    titles += [name for index, name in enumerate(("rows", "events"), len(titles)) if any(row[index] for row in rows)]
    yield from _table(titles, [row[: len(titles)] for row in rows])


def _diagnostics(result: RegressionResult) -> Iterator[str]:
    if any(term.is_spline for term in result.terms):
        yield "the coefficients of a spline describe one curve together, and are no effects of their own"
    if any(term.entry and not term.is_spline for term in result.terms):
        yield "a term that is part of an interaction has its effect where the other parts are 0 or the reference"
    digits = digits_of(result)
    rows = []
    for each in result.heterogeneity:
        ratios, values = (each.ratio, each.ratio_lower, each.ratio_upper), (each.estimate, each.lower, each.upper)
        measures = [f"{fixed(each.i_squared, 1)} %", digits.coefficient(each.tau_squared), digits.p(each.p)]
        interval = digits.interval(*(ratios if result.ratio_name else values))
        rows.append([_term_title(result, each.term), str(each.sites), *measures, interval])
    title = f"random-effects {(result.ratio_name or 'coefficient').lower()} (95 % CI)"
    yield from _table(["heterogeneity", "sites", "I²", "τ²", "p", title], rows)
    if rows and result.ratio_name:
        yield "a site at which a group has no events contributes Firth's estimate, unless a warning says it is left out"
    yield from _hazards_tests(result)


def _hazards_tests(result: RegressionResult) -> Iterator[str]:
    digits = digits_of(result)
    rows = []
    for test in result.proportional_hazards:
        statistic = f"≈{test.chi_square:g}" if test.rounded else digits.statistic(test.chi_square)
        p = f"≈{test.p:g}" if test.rounded and test.p >= 0.001 else digits.p(test.p)
        rows.append([_term_title(result, test.term or "all terms"), statistic, str(test.degrees_of_freedom), p])
    yield from _table(["test of proportional hazards", "chi-square", "df", "p"], rows)
    if rows and (scale := result.proportional_hazards[0].time_scale):
        yield _TIME_SCALES[scale]


def _weighted(result: RegressionResult | SurvivalResult) -> str:
    return "" if result.weighting is None else f", weighted ({result.weighting.estimand})"


def _weighting(result: RegressionResult | TableResult | SurvivalResult) -> Iterator[str]:
    if (weighting := result.weighting) is None:
        return
    treated = _value(result, weighting.treatment, weighting.treated_value)
    yield (
        f"{weighting.estimand} weights for {_title(result, weighting.treatment)}={treated} "
        f"from {weighting.model}: "
        f"{fixed(weighting.effective_treated, 0)} treated and {fixed(weighting.effective_untreated, 0)} untreated "
        "effective rows; counts are not weighted"
    )
    rows = [
        [
            _title(result, each.column) + ("" if each.value is None else f"={_value(result, each.column, each.value)}"),
            *map(_smd, (each.before, each.after)),
        ]
        for each in weighting.balance
    ]
    yield from _table(["balance", "SMD before", "SMD after"], rows)


def _weighted_baseline(result: TableResult) -> Iterator[str]:
    rows = []
    for line in result.characteristics:
        title, cells = _title(result, line.column), line.weighted_cells
        difference = [_smd(line.weighted_difference)] * (len(result.groups) > 1)
        if cells and line.kind == "Number":
            rows.append([f"{title}, mean (SD)", *(_mean(result, cell) for cell in cells), *difference])
        elif cells and line.kind == "Value":
            shares = (HIDDEN if cell.percent is None else fixed(cell.percent, 1) for cell in cells)
            rows.append([f"{title}={_value(result, line.column, line.value or '')}, %", *shares, *difference])
    names = [_value(result, result.by, group.name) for group in result.groups]
    yield from _table(["after weighting", *names, *["SMD"] * (len(names) > 1)], rows)


def _smd(value: float | None) -> str:
    return HIDDEN if value is None else fixed(value, 2)


def _of_value(result: RegressionResult, term: Term, *counts: int | None) -> list[str]:
    digits = digits_of(result)
    return ["" if count is None else digits.marked(str(count), term.counts_rounded) for count in counts]


def _why_no_estimate(result: RegressionResult, term: Term) -> str:
    if any(each.reason is ProblemReason.SMALL_GROUP and term.name in each.terms for each in result.problems):
        return "withheld"
    return "no rows" if term.rows == 0 else "not estimable"


def _term(result: RegressionResult, term: Term) -> list[str]:
    if term.estimate is None:
        return ["", "", _why_no_estimate(result, term), ""]
    has_ratio = result.ratio_name is not None
    shown = (term.ratio, term.ratio_lower, term.ratio_upper) if has_ratio else (term.estimate, term.lower, term.upper)
    digits = digits_of(result)
    error = "" if term.standard_error is None else digits.coefficient(term.standard_error)
    return [digits.coefficient(term.estimate), error, digits.interval(*shown), digits.p(term.p)]


def _baseline(result: TableResult) -> Iterator[str]:
    by = f" by {_title(result, result.by)}" if result.by else ""
    yield _heading_of_groups(f"Baseline characteristics{by}", result)
    has_total = any(line.total for line in result.characteristics)
    groups = [(_value(result, result.by, group.name), group.rows) for group in result.groups]
    groups += [("total", result.rows)] * has_total
    titles = ["", *(name if size is None else f"{name} (n = {size})" for name, size in groups), *["SMD"] * has_total]
    rows, column = [], None
    for line in result.characteristics:
        title, cells = _title(result, line.column), [*line.cells, *filter(None, [line.total])]
        difference = [_difference(digits_of(result), line)] * has_total
        if line.kind == "Number":
            rows.append([f"{title}, mean (SD)", *(_mean(result, cell) for cell in cells), *difference])
            if line.has_median:
                rows.append([f"{title}, {_quartiles_title(cells)}", *map(_quartiles, cells), *[""] * has_total])
        else:
            rows += [[f"{title}, n (%)", *[""] * len(titles[1:])]] * (line.column != column)
            name = "missing" if line.value is None else _value(result, line.column, line.value)
            rows.append([f"  {name}", *(_count(result, cell) for cell in cells), *difference])
        column = line.column
    yield from _table(titles, rows)
    if any(HIDDEN in text.replace("(", " ").replace(")", " ").split() for row in rows for text in row[1:]):
        yield f"{HIDDEN} is unknown, or would reveal a count below {result.min_count}"
    if any("≈" in text for row in rows for text in row[1:]):
        yield "≈ is rounded, so that no small count follows from it"
    if any(cell.percent_most or cell.mean_most is not None for line in result.characteristics for cell in line.cells):
        yield "a range in place of a mean, percentage or SMD contains the true value, which could reveal a small count"
    if any(line.has_median for line in result.characteristics):
        yield "medians and quartiles are rounded, by about a twentieth of their distance at most"
    if has_total:
        yield "SMD: the largest standardised mean difference between two groups"


def _difference(digits: Digits, line: Characteristic) -> str:
    if line.standardised_difference is not None:
        return digits.marked(fixed(line.standardised_difference, 2), any(cell.rounded for cell in line.cells))
    if line.difference_least is not None:
        return range_text(line.difference_least, line.difference_most, 2)
    # If nothing is hidden, groups differ without variance, which is the largest imbalance.
    shown = [cell for cell in line.cells if cell.percent is not None or cell.deviation is not None]
    return "∞" if shown[1:] and all(cell in shown or cell.count == 0 for cell in line.cells) else HIDDEN


def _quartiles_title(cells: Sequence[Cell]) -> str:
    """Names a step of 10 or more, because the zeros that it leaves would look like known digits."""
    step = max((cell.quartile_step or 0 for cell in cells), default=0)
    if step < 10:
        return "median (Q1 to Q3)"
    return f"median (Q1 to Q3), rounded to {known(step)} or finer"


def _quartiles(cell: Cell) -> str:
    if cell.quartile_step is None:
        return HIDDEN
    return f"{known(cell.median)} ({known(cell.lower_quartile)} to {known(cell.upper_quartile)})"


def _mean(result: TableResult, cell: Cell) -> str:
    if cell.mean is not None:
        return digits_of(result).moments(cell.mean, cell.deviation, is_rounded=cell.rounded)
    if cell.mean_least is None:
        return HIDDEN
    return f"{range_text(cell.mean_least, cell.mean_most)} ({range_text(cell.deviation_least, cell.deviation_most)})"


def _count(result: TableResult, cell: Cell) -> str:
    if cell.count is None:
        return HIDDEN
    count = digits_of(result).marked(str(cell.count), cell.rounded)
    if cell.percent is not None:
        return f"{count} ({fixed(cell.percent, 1)})"
    if cell.percent_least is not None:
        return f"{count} ({range_text(cell.percent_least, cell.percent_most, 1)})"
    return count


def _survival(result: SurvivalResult) -> Iterator[str]:
    group, time = _title(result, result.by) if result.by else "group", _title(result, result.time)
    by = f"; by {group}" if result.by else ""
    yield _heading_of_groups(
        f"Kaplan-Meier estimate{_weighted(result)}; event {_event(result.event, result)}{by}", result
    )
    groups = [
        [_value(result, result.by, curve.name), known(curve.rows), _events(curve), _median(result, curve)]
        for curve in result.curves
    ]
    yield from _table([group, "rows", "events", f"median {time} (95 % CI)"], groups)
    if any(curve.median is not None or curve.median_lower is not None for curve in result.curves):
        if result.median_step and result.for_publication:
            yield "each median is within its range, and its interval is rounded outwards"
        elif result.median_step:
            yield f"medians are rounded up, and their intervals outwards, by at most {known(result.median_step)}"
        elif result.median_step is None and result.min_count > 1:
            yield "medians are rounded up"
    for name, test in (("log-rank test", result.log_rank), ("stratified by site", result.stratified_log_rank)):
        if test is not None:
            yield f"{name}: {_test(digits_of(result), test)}"
    titles = [group, time, "survival (95 % CI)", "at risk" if _counts_before(result) else "at risk after it"]
    if chosen := [_survival_at(result, curve, each) for curve in result.curves for each in _chosen_and_last(curve)]:
        yield from _table(titles, chosen)
        texts = [text for row in chosen for text in row[2:]]
        if any(text == HIDDEN or text.startswith("between") for text in texts):
            yield f"{HIDDEN} or a range: unknown, or would reveal a count below {result.min_count}"
        if any(text.startswith("≈") for text in texts):
            yield "≈ is a count that is rounded to 5, so that no small count follows from it"
        yield "the report and the CSV files have the curves"
        return
    points = [
        _survival_at(result, curve, point)
        for curve in result.curves
        for point in curve.points[::-1][:: -(-len(curve.points) // _MAX_POINTS) or 1][::-1]
    ]
    yield from _table(titles, points)
    if len(points) < (count := sum(len(curve.points) for curve in result.curves)):
        yield f"{len(points)} of {count} steps; the report and the CSV files have all"


def _chosen_and_last(curve: Curve) -> list[CurvePoint | SurvivalAt]:
    """The last point is often the end of the follow-up, which is the trial's main result."""
    chosen: dict[float, CurvePoint | SurvivalAt] = {each.time: each for each in curve.at_times}
    if chosen and curve.points:
        chosen.setdefault(curve.points[-1].time, curve.points[-1])
    return [chosen[time] for time in sorted(chosen)]


def _events(curve: Curve) -> str:
    if curve.events is None and curve.rounded_events is not None:
        return f"≈{curve.rounded_events}"
    return known(curve.events)


def _counts_before(result: SurvivalResult) -> bool:
    """Results of releases before 0.5.0 only have the numbers at risk after each time."""
    return any(at.at_risk_before is not None for curve in result.curves for at in curve.at_times)


def _survival_at(result: SurvivalResult, curve: Curve, at: CurvePoint | SurvivalAt) -> list[str]:
    digits = digits_of(result)
    risk = known(at.at_risk)
    survival = digits.survival(at.survival, at.lower, at.upper)
    if isinstance(at, SurvivalAt):
        if at.survival is None and at.survival_least is not None and at.survival_most is not None:
            least, most = outwards(at.survival_least, at.survival_most, 2)
            survival = f"between {least:.2f} and {most:.2f}, no CI"
        if _counts_before(result):
            risk = digits.marked(known(at.at_risk_before), at.at_risk_rounded)
    elif _counts_before(result):
        risk = ""
    return [_value(result, result.by, curve.name), known(at.time), survival, risk]


def _median(result: SurvivalResult, curve: Curve) -> str:
    median = _WITHOUT_TIME.get(curve.median_status, known(curve.median))
    if result.for_publication and result.median_step and curve.median:
        median = range_text(max(curve.median - result.median_step, 0), curve.median)
    if curve.median_lower is None:
        return median
    upper = _WITHOUT_TIME.get(curve.median_upper_status, known(curve.median_upper))
    return f"{median} ({known(curve.median_lower)} to {upper})"


def _test(digits: Digits, test: LogRankTest) -> str:
    p = digits.p(test.p)
    relation = f"< {p[1:]}" if p.startswith("<") else f"= {p}"
    return f"chi-square = {digits.statistic(test.chi_square)}, df = {test.degrees_of_freedom}, p {relation}"


def _trees(result: TreesResult) -> Iterator[str]:
    counts = {"training row": result.rows, "held-out row": result.held_out_rows}
    yield _heading(f"{plural(result.trees, 'boosted tree')}; outcome {_event(result.outcome, result)}", **counts)
    if result.metrics:
        metrics = [f"{name} {digits_of(result).coefficient(value)}" for name, value in result.metrics.items()]
        yield f"on the held-out rows: {', '.join(metrics)}"
    features = sorted(result.importance.items(), key=lambda each: -each[1])
    rows = [[_feature(result, name), f"{fixed(100 * share, 1)} %"] for name, share in features[:_MAX_FEATURES]]
    yield from _table(["feature", "share of the gain"], rows)
    if len(rows) < len(features):
        yield f"the {len(rows)} most important of {len(features)} features; the CSV file has all"


def _feature(result: RegressionResult | TreesResult, name: str) -> str:
    """`name`: a column, or column=value. Both may contain an equals sign."""
    column = max((each for each in result.labels if f"{name}=".startswith(f"{each}=")), key=len, default=name)
    if column == name:
        return _title(result, column)
    return f"{_title(result, column)}={_value(result, column, name[len(column) + 1 :])}"


def _term_title(result: RegressionResult, name: str) -> str:
    """The name of an interaction joins its features with colons."""
    if name in result.labels:
        return _title(result, name)
    return ":".join(_feature(result, part) for part in name.split(":"))


def _event(column: str, result: RegressionResult | SurvivalResult | TreesResult) -> str:
    """The column, with the value that is modelled if it has two."""
    title = _title(result, column)
    if result.event_value is None or result.event_reference is None:
        return title
    event = _value(result, column, result.event_value)
    return f"{title} = {event} against {_value(result, column, result.event_reference)}"


def _title(result: RegressionResult | TableResult | SurvivalResult | TreesResult, column: str) -> str:
    """What a paper calls the column."""
    declared = result.labels.get(column, ColumnLabel())
    return (declared.label or column) + (f" ({declared.unit})" if declared.unit else "")


def _value(
    result: RegressionResult | TableResult | SurvivalResult | TreesResult, column: str | None, value: str
) -> str:
    """What a paper calls a value of the column."""
    return result.labels.get(column or "", ColumnLabel()).value_labels.get(value, value)


def _heading(what: str, **counts: int | None) -> str:
    shown = ", ".join(plural(count, noun) for noun, count in counts.items() if count is not None)
    return f"{what}; {shown}" if shown else what


def _heading_of_groups(what: str, result: TableResult | SurvivalResult) -> str:
    if result.rounded_rows is None:
        return _heading(what, row=result.rows)
    return f"{what}; ≈{plural(result.rounded_rows, 'row')}"


def _table(titles: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Nothing without rows. The first column is aligned to the left, and the others to the right."""
    lines = [list(map(printable, row)) for row in (titles, *rows)] if rows else []
    return in_columns(lines, right=range(1, len(titles)))
