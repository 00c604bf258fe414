"""The results of analyses for a terminal. The web page shows the same numbers (`page/assets/analyses.js`). Pure."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from decimal import ROUND_HALF_UP, Context, Decimal, localcontext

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
from metisfl.display.formatting import number, printable
from metisfl.text import plural
from metisfl_driver.display.columns import in_columns

FOR_THE_TEAM = "these results are for the study's team; `metisfl results --publication` makes rounded ones to pass on"

_HIDDEN = "-"
_WITHOUT_TIME: Mapping[MedianStatus | None, str] = {"NotReached": "not reached", "Withheld": "withheld"}
_MAX_DECIMALS = 8
_MAX_FEATURES = 10
_MAX_POINTS = 12
_MAX_VALUE_CHARACTERS = 200

_TIME_SCALES = {
    "PooledCurve": "time is transformed by a rounded Kaplan-Meier curve of all sites, so p approximates R's cox.zph",
    "SiteCurves": "time is transformed by each site's own Kaplan-Meier curve, so p differs from R's cox.zph",
    "Pieces": "time is the rank of the baseline's piece, so p differs from R's cox.zph",
}


def analyses_lines(results: Mapping[str, AnalysisResult]) -> Iterator[str]:
    """For each analysis: a heading, its table, its problems, and an empty line."""
    for name, result in results.items():
        heading, *lines = _lines(result)
        heading += "" if result.sites is None else f"; {plural(result.sites, 'site')}"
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
        known = [f"{count:.10g} {noun}" for noun, count in parts.items() if count is not None]
        yield ", ".join([_heading(what, row=result.rows, person=result.persons), *known])
    else:
        yield _heading(what, row=result.rows, person=result.persons, event=result.events)
    rows, column = [], None
    for term in result.terms:
        name = term.name if term.column is None else _title(result, term.column)
        if term.reference is not None and term.column != column:
            counts = _of_value(term, term.reference_rows, term.reference_events)
            rows.append([f"{name}={term.reference}", "", "", "reference", "", *counts])
        column = term.column
        name += "" if term.value is None else f"={term.value}"
        rows.append([name, *_term(result, term), *_of_value(term, term.rows, term.events)])
    title = f"{(result.ratio_name or 'coefficient').lower()} (95 % CI)"
    titles = ["term", "coefficient", "standard error", title, "p"]
    titles += [name for index, name in enumerate(("rows", "events"), len(titles)) if any(row[index] for row in rows)]
    yield from _table(titles, [row[: len(titles)] for row in rows])


def _diagnostics(result: RegressionResult) -> Iterator[str]:
    if any(term.is_spline for term in result.terms):
        yield "the coefficients of a spline describe one curve together, and are no effects of their own"
    if any(term.entry and not term.is_spline for term in result.terms):
        yield "a term that is part of an interaction has its effect where the other parts are 0 or the reference"
    rows = []
    for each in result.heterogeneity:
        ratios, values = (each.ratio, each.ratio_lower, each.ratio_upper), (each.estimate, each.lower, each.upper)
        measures = [f"{_fixed(each.i_squared, 1)} %", number(each.tau_squared), _p(each.p)]
        rows.append([each.term, str(each.sites), *measures, _interval(*(ratios if result.ratio_name else values))])
    title = f"random-effects {(result.ratio_name or 'coefficient').lower()} (95 % CI)"
    yield from _table(["heterogeneity", "sites", "I²", "τ²", "p", title], rows)
    if rows and result.ratio_name:
        yield "a site at which a group has no events contributes Firth's estimate, unless a warning says it is left out"
    yield from _hazards_tests(result)


def _hazards_tests(result: RegressionResult) -> Iterator[str]:
    rows = []
    for test in result.proportional_hazards:
        statistic = f"≈{test.chi_square:g}" if test.rounded else _fixed(test.chi_square, 2)
        p = f"≈{test.p:g}" if test.rounded and test.p >= 0.001 else _p(test.p)
        rows.append([_title(result, test.term or "all terms"), statistic, str(test.degrees_of_freedom), p])
    yield from _table(["test of proportional hazards", "chi-square", "df", "p"], rows)
    if rows and (scale := result.proportional_hazards[0].time_scale):
        yield _TIME_SCALES[scale]


def _weighted(result: RegressionResult | SurvivalResult) -> str:
    return "" if result.weighting is None else f", weighted ({result.weighting.estimand})"


def _weighting(result: RegressionResult | TableResult | SurvivalResult) -> Iterator[str]:
    if (weighting := result.weighting) is None:
        return
    yield (
        f"{weighting.estimand} weights for {_title(result, weighting.treatment)}={weighting.treated_value} "
        f"from {weighting.model}: "
        f"{_fixed(weighting.effective_treated, 0)} treated and {_fixed(weighting.effective_untreated, 0)} untreated "
        "effective rows; counts are not weighted"
    )
    rows = [
        [
            _title(result, each.column) + ("" if each.value is None else f"={each.value}"),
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
            rows.append([f"{title}, mean (SD)", *map(_mean, cells), *difference])
        elif cells and line.kind == "Value":
            shares = (_HIDDEN if cell.percent is None else _fixed(cell.percent, 1) for cell in cells)
            rows.append([f"{title}={line.value}, %", *shares, *difference])
    names = [group.name for group in result.groups]
    yield from _table(["after weighting", *names, *["SMD"] * (len(names) > 1)], rows)


def _smd(value: float | None) -> str:
    return _HIDDEN if value is None else _fixed(value, 2)


def _of_value(term: Term, *counts: int | None) -> list[str]:
    return ["" if count is None else _marked(str(count), term.counts_rounded) for count in counts]


def _marked(text: str, is_rounded: bool | None) -> str:
    return f"≈{text}" if is_rounded else text


def _why_no_estimate(result: RegressionResult, term: Term) -> str:
    if any(each.reason is ProblemReason.SMALL_GROUP and term.name in each.terms for each in result.problems):
        return "withheld"
    return "no rows" if term.rows == 0 else "not estimable"


def _term(result: RegressionResult, term: Term) -> list[str]:
    if term.estimate is None:
        return ["", "", _why_no_estimate(result, term), ""]
    has_ratio = result.ratio_name is not None
    shown = (term.ratio, term.ratio_lower, term.ratio_upper) if has_ratio else (term.estimate, term.lower, term.upper)
    error = "" if term.standard_error is None else number(term.standard_error)
    return [number(term.estimate), error, _interval(*shown), _p(term.p)]


def _baseline(result: TableResult) -> Iterator[str]:
    by = f" by {_title(result, result.by)}" if result.by else ""
    yield _heading_of_groups(f"Baseline characteristics{by}", result)
    has_total = any(line.total for line in result.characteristics)
    groups = [(group.name, group.rows) for group in result.groups] + [("total", result.rows)] * has_total
    titles = ["", *(name if size is None else f"{name} (n = {size})" for name, size in groups), *["SMD"] * has_total]
    rows, column = [], None
    for line in result.characteristics:
        title, cells = _title(result, line.column), [*line.cells, *filter(None, [line.total])]
        difference = [_difference(line)] * has_total
        if line.kind == "Number":
            rows.append([f"{title}, mean (SD)", *map(_mean, cells), *difference])
            rows += [[f"{title}, median (Q1 to Q3)", *map(_quartiles, cells), *[""] * has_total]] * line.has_median
        else:
            rows += [[f"{title}, n (%)", *[""] * len(titles[1:])]] * (line.column != column)
            rows.append([f"  {line.value if line.kind == 'Value' else 'missing'}", *map(_count, cells), *difference])
        column = line.column
    yield from _table(titles, rows)
    if any(_HIDDEN in text.replace("(", " ").replace(")", " ").split() for row in rows for text in row[1:]):
        yield f"{_HIDDEN} is unknown, or would reveal a count below {result.min_count}"
    if any(cell.rounded for line in result.characteristics for cell in line.cells):
        yield "≈ is rounded, so that no small count follows from it"
    if any(line.has_median for line in result.characteristics):
        yield "medians and quartiles are rounded, by about a twentieth of their distance at most"
    if has_total:
        yield "SMD: the largest standardised mean difference between two groups"


def _difference(line: Characteristic) -> str:
    if line.standardised_difference is None:
        # If nothing is hidden, groups differ without variance, which is the largest imbalance.
        known = [cell for cell in line.cells if cell.percent is not None or cell.deviation is not None]
        return "∞" if known[1:] and all(cell in known or cell.count == 0 for cell in line.cells) else _HIDDEN
    return "≈" * any(cell.rounded for cell in line.cells) + _fixed(line.standardised_difference, 2)


def _quartiles(cell: Cell) -> str:
    if cell.quartile_step is None:
        return _HIDDEN
    return f"{_known(cell.median)} ({_known(cell.lower_quartile)} to {_known(cell.upper_quartile)})"


def _mean(cell: Cell) -> str:
    if cell.mean is None:
        return _HIDDEN
    mean, deviation = _estimate(cell.mean), _estimate(cell.deviation)
    # Zeros after a rounded value would look like known digits.
    return f"≈{float(mean):g} ({float(deviation):g})" if cell.rounded else f"{mean} ({deviation})"


def _count(cell: Cell) -> str:
    return _marked(_known(cell.count), cell.rounded) + (
        "" if cell.count is None or cell.percent is None else f" ({_fixed(cell.percent, 1)})"
    )


def _survival(result: SurvivalResult) -> Iterator[str]:
    group, time = _title(result, result.by) if result.by else "group", _title(result, result.time)
    by = f"; by {group}" if result.by else ""
    yield _heading_of_groups(
        f"Kaplan-Meier estimate{_weighted(result)}; event {_event(result.event, result)}{by}", result
    )
    groups = [[curve.name, _known(curve.rows), _events(curve), _median(curve)] for curve in result.curves]
    yield from _table([group, "rows", "events", f"median {time} (95 % CI)"], groups)
    if any(curve.median is not None or curve.median_lower is not None for curve in result.curves):
        if result.median_step:
            yield f"medians are rounded up, and their intervals outwards, by at most {_known(result.median_step)}"
        elif result.median_step is None and result.min_count > 1:
            yield "medians are rounded up"
    for name, test in (("log-rank test", result.log_rank), ("stratified by site", result.stratified_log_rank)):
        if test is not None:
            yield f"{name}: {_test(test)}"
    titles = [group, time, "survival (95 % CI)", "at risk" if _counts_before(result) else "at risk after it"]
    if chosen := [_survival_at(result, curve, each) for curve in result.curves for each in _chosen_and_last(curve)]:
        yield from _table(titles, chosen)
        texts = [text for row in chosen for text in row[2:]]
        if any(text == _HIDDEN or text.startswith("between") for text in texts):
            yield f"{_HIDDEN} or a range: unknown, or would reveal a count below {result.min_count}"
        if any(text.startswith("≈") for text in texts):
            error = 100 * max(curve.rounding_error or 0 for curve in result.curves)
            yield f"≈ comes from counts rounded to 5, which moves the survival by at most {error:g} percentage points"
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
    return _known(curve.events)


def _counts_before(result: SurvivalResult) -> bool:
    """Results of releases before 0.5.0 only have the numbers at risk after each time."""
    return any(at.at_risk_before is not None for curve in result.curves for at in curve.at_times)


def _survival_at(result: SurvivalResult, curve: Curve, at: CurvePoint | SurvivalAt) -> list[str]:
    risk, survival = _known(at.at_risk), _interval(at.survival, at.lower, at.upper)
    if isinstance(at, CurvePoint):
        return [
            curve.name,
            _known(at.time),
            _marked(survival, result.for_publication),
            "" if _counts_before(result) else risk,
        ]
    if at.survival is None and at.survival_least is not None and at.survival_most is not None:
        least, most = math.floor(100 * at.survival_least + 1e-9), math.ceil(100 * at.survival_most - 1e-9)
        survival = f"between {least / 100:.2f} and {most / 100:.2f}, no CI"
    if _counts_before(result):
        risk = _marked(_known(at.at_risk_before), at.at_risk_rounded)
    return [curve.name, _known(at.time), _marked(survival, at.rounded), risk]


def _median(curve: Curve) -> str:
    median = _WITHOUT_TIME.get(curve.median_status, _known(curve.median))
    if curve.median_lower is None:
        return median
    upper = _WITHOUT_TIME.get(curve.median_upper_status, _known(curve.median_upper))
    return f"{median} ({_known(curve.median_lower)} to {upper})"


def _test(test: LogRankTest) -> str:
    p = _p(test.p)
    relation = f"< {p[1:]}" if p.startswith("<") else f"= {p}"
    return f"chi-square = {_fixed(test.chi_square, 2)}, df = {test.degrees_of_freedom}, p {relation}"


def _trees(result: TreesResult) -> Iterator[str]:
    counts = {"training row": result.rows, "held-out row": result.held_out_rows}
    yield _heading(f"{plural(result.trees, 'boosted tree')}; outcome {_event(result.outcome, result)}", **counts)
    if result.metrics:
        yield "on the held-out rows: " + ", ".join(f"{name} {number(value)}" for name, value in result.metrics.items())
    features = sorted(result.importance.items(), key=lambda each: -each[1])
    rows = [[_feature(result, name), f"{_fixed(100 * share, 1)} %"] for name, share in features[:_MAX_FEATURES]]
    yield from _table(["feature", "share of the gain"], rows)
    if len(rows) < len(features):
        yield f"the {len(rows)} most important of {len(features)} features; the CSV file has all"


def _feature(result: TreesResult, name: str) -> str:
    """`name`: a column, or column=value. Both may contain an equals sign."""
    column = max((each for each in result.labels if f"{name}=".startswith(f"{each}=")), key=len, default=name)
    return _title(result, column) + name[len(column) :]


def _event(column: str, result: RegressionResult | SurvivalResult | TreesResult) -> str:
    """The column, with the value that is modelled if it has two."""
    title = _title(result, column)
    return title if result.event_value is None else f"{title} = {result.event_value} against {result.event_reference}"


def _title(result: RegressionResult | TableResult | SurvivalResult | TreesResult, column: str) -> str:
    """What a paper calls the column."""
    declared = result.labels.get(column, ColumnLabel())
    return (declared.label or column) + (f" ({declared.unit})" if declared.unit else "")


def _heading(what: str, **counts: int | None) -> str:
    known = ", ".join(plural(count, noun) for noun, count in counts.items() if count is not None)
    return f"{what}; {known}" if known else what


def _heading_of_groups(what: str, result: TableResult | SurvivalResult) -> str:
    if result.rounded_rows is None:
        return _heading(what, row=result.rows)
    return f"{what}; ≈{plural(result.rounded_rows, 'row')}"


def _known(value: float | None) -> str:
    return _HIDDEN if value is None else f"{value:.12g}"


def _estimate(value: float | None) -> str:
    """Two decimals, or two significant digits for small values."""
    if value is None:
        return _HIDDEN
    if abs(value) >= 1e6 or 0 < abs(value) < 1e-4:
        return f"{value:.1e}"
    if 0 < abs(value) < 0.1:
        return f"{float(Context(prec=2, rounding=ROUND_HALF_UP).create_decimal(value)):#.2g}"
    return _fixed(value, 2 if abs(value) < 1000 else 0)


def _fixed(value: float, decimals: int) -> str:
    """A half is rounded away from 0, as on the web page and in spreadsheets: 50 of 160 are 31.3 %."""
    with localcontext(rounding=ROUND_HALF_UP):
        return f"{Decimal(value):.{decimals}f}"


def _interval(value: float | None, lower: float | None, upper: float | None) -> str:
    if lower is None and upper is None:
        return _estimate(value)
    texts = [_estimate(each) for each in (value, lower, upper)]
    if value is not None and lower is not None and upper is not None and abs(value) >= 0.1 and 0 < upper - lower < 0.02:
        # The ratio for a small unit would be 1.00 (1.00 to 1.00).
        decimals = min(math.ceil(-math.log10((upper - lower) / 2)), _MAX_DECIMALS)
        texts = [_fixed(each, decimals) for each in (value, lower, upper)]
    return "{} ({} to {})".format(*texts)


def _p(p: float | None) -> str:
    """With three decimals below 0.1, so that 0.046 and 0.054 differ."""
    if p is None:
        return ""
    return "<0.001" if p < 0.001 else _fixed(p, 3 if p < 0.1 else 2)


def _table(titles: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """Nothing without rows. The first column is aligned to the left, and the others to the right."""
    lines = [list(map(printable, row)) for row in (titles, *rows)] if rows else []
    return in_columns(lines, right=range(1, len(titles)))
