"""The tables and forest plots of a Glm or a Cox model. Pure."""

from collections.abc import Iterator, Sequence
from typing import Any

from metisfl.api.analyses import (
    Effect,
    Heterogeneity,
    Interval,
    Performance,
    ProblemReason,
    RegressionResult,
    SubgroupEffect,
    Term,
)
from metisfl.api.documents import CalibrationBin
from metisfl.api.views import (
    Block,
    CalibrationPlot,
    ForestPlot,
    ForestRow,
    Note,
    TextRow,
)
from metisfl.text import plural
from metisfl_analyses.digits import HIDDEN, Digits, digits_of, fixed
from metisfl_analyses.presenting import (
    Rows,
    column_title,
    fields_of,
    label_fields,
    outcome_title,
    table,
    term_title,
    value_label,
    weighting_suffix,
    with_counts,
)
from metisfl_analyses.regression import deciles
from metisfl_analyses.regression.details import requirement

# The positions of the counts in the row of a regression's term.
_ROWS_CELL = -2
_EVENTS_CELL = -1

_INTERACTIONS = "a term that is part of an interaction has its effect where the other parts are 0 or the reference"

_TIME_SCALES = {
    "PooledCurve": "time is transformed by a rounded Kaplan-Meier curve of all sites, so p is close to R's cox.zph",
    "SiteCurves": "time is transformed by each site's own Kaplan-Meier curve, so p differs from R's cox.zph",
    "Pieces": "time is the rank of the baseline's piece, so p differs from R's cox.zph",
}

_WITHHELD_SITES = (
    "a site is withheld if it has not consented or has a small count, and so are further sites if its estimate could "
    "otherwise be solved from theirs"
)

_BINNINGS = {
    "Deciles": "the bins are the deciles of the predicted risks",
    "Histogram": "the bins and their predicted risks only approximate the deciles, and there is no Brier score; "
    f"both need {requirement()}",
    None: "release 0.7.0 made these bins 0.1 wide, and without masks, a bin can lack the rows of some sites; run the "
    "study again to get deciles",
}


def heading(result: RegressionResult) -> str:
    """Return the heading of a regression: its method, its outcome, and the numbers of rows, persons and events."""
    subject = f"{result.method}{weighting_suffix(result)}; outcome {outcome_title(result.outcome, result)}"
    if result.family == "Poisson" and result.event_value is None:
        count_by_noun = {"with an event": result.events, "events": result.event_sum, "of exposure": result.exposure_sum}
        totals = [f"{count:.10g} {noun}" for noun, count in count_by_noun.items() if count is not None]
        return ", ".join([with_counts(subject, row=result.rows, person=result.persons), *totals])
    return with_counts(subject, row=result.rows, person=result.persons, event=result.events)


def blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield the subgroups, the terms with their notes, the heterogeneity, the tests of hazards and the performance."""
    if result.lacks and not result.terms and result.performance is None:
        yield Note(text=f"the result lacks {result.lacks}")
    yield from _subgroup_blocks(result)
    yield from _term_blocks(result)
    if any(term.is_spline for term in result.terms):
        yield Note(text="the coefficients of a spline describe one curve together, and are no effects of their own")
    if any(term.entry and not term.is_spline for term in result.terms):
        yield Note(text=_INTERACTIONS, replaces_figure=True)
    yield from _heterogeneity_blocks(result)
    yield from _site_blocks(result)
    yield from _hazards_test_blocks(result)
    if result.performance is not None:
        yield from _performance_blocks(result, result.performance)


def files(result: RegressionResult) -> Iterator[tuple[str, Rows]]:
    yield "", [{**fields_of(term), **label_fields(result, term.column)} for term in result.terms]
    yield "heterogeneity", list(map(fields_of, result.heterogeneity))
    yield "tests", [{"test": "proportionalHazards", **fields_of(test)} for test in result.proportional_hazards]
    yield "sites", [{"term": effect.term, "site": effect.site} | fields_of(effect) for effect in result.site_effects]
    yield (
        "subgroups",
        [{"term": effect.term, "subgroup": effect.subgroup} | fields_of(effect) for effect in result.subgroups],
    )
    if result.interaction is not None:
        yield "interaction", [fields_of(result.interaction)]
    if (performance := result.performance) is not None:
        measures = {
            "auc": performance.auc,
            "expectedEvents": Interval(estimate=performance.expected_events),
            "calibrationIntercept": performance.calibration_intercept,
            "calibrationSlope": performance.calibration_slope,
            "brierScore": None if performance.brier_score is None else Interval(estimate=performance.brier_score),
        }
        rows = {"onTrainingRows": performance.on_training_rows}
        yield (
            "performance",
            [{"measure": name, **fields_of(value), **rows} for name, value in measures.items() if value],
        )
        yield "calibration", [fields_of(each) | {"binning": performance.binning} for each in performance.calibration]


def _term_blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield the table of a regression's terms, and their forest plot, which lacks the intercept and splines."""
    rows = _term_rows(result)
    titles = ["term", "coefficient", "standard error", f"{_effect_name(result)} (95 % CI)", "p"]
    # The last two columns are only shown if they have values.
    if any(row[_ROWS_CELL] for row in rows):
        titles.append("rows")
    if any(row[_EVENTS_CELL] for row in rows):
        titles.append("events")
    effects = [term for term in result.terms if (term.column or term.entry) and not term.is_spline]
    tables = table(titles, [row[: len(titles)] for row in rows], replaces_figure=bool(effects))
    yield from tables
    if not effects:
        return

    caption = "All terms are in one model. For a numeric column, the estimate is for an increase by 1."
    if any(term.entry for term in effects):
        caption += f" {_INTERACTIONS.capitalize()}."
    if any(term.is_spline for term in result.terms):
        caption += " The coefficients of splines are only in the table."
    forest_rows = list(_forest_rows(result, effects))
    counts_title = ""
    if any(row.counts for row in forest_rows):
        counts_title = "Events/rows" if _has_events(result) else "Rows"
    yield _forest_plot(result, forest_rows, caption=caption, counts_title=counts_title, table=tables[0])


def _forest_plot(result: RegressionResult, rows: list[ForestRow], **fields: Any) -> ForestPlot:
    return ForestPlot(effect=result.ratio_name or "Coefficient", is_ratio=bool(result.ratio_name), rows=rows, **fields)


def _forest_rows(result: RegressionResult, effects: Sequence[Term]) -> Iterator[ForestRow]:
    """Yield a row for each term. A category also gets a heading, and a row for its reference value."""
    previous_column = None
    for term in effects:
        if term.column is None or term.value is None:
            title = term_title(result, term.name) if term.column is None else column_title(result, term.column)
            yield _forest_row(result, term, title, _why_no_estimate(result, term), p=digits_of(result).p(term.p))
            continue
        if term.column != previous_column:
            yield ForestRow(label=column_title(result, term.column))
            yield ForestRow(
                label=value_label(result, term.column, term.reference or ""),
                indented=True,
                counts=_events_of_rows(result, term, term.reference_rows, term.reference_events),
                text="reference",
                value=1 if result.ratio_name else 0,
                mark="Reference",
            )
        previous_column = term.column
        yield _forest_row(
            result,
            term,
            value_label(result, term.column, term.value),
            _why_no_estimate(result, term),
            indented=True,
            counts=_events_of_rows(result, term, term.rows, term.events),
            p=digits_of(result).p(term.p),
        )


def _forest_row(
    result: RegressionResult, effect: Term | Effect | Heterogeneity, label: str, otherwise: str = "", **fields: Any
) -> ForestRow:
    """Return the row of an effect: its ratio if the model has ratios. Without an estimate, it says `otherwise`."""
    value, lower, upper = effect.estimate, effect.lower, effect.upper
    if result.ratio_name:
        value, lower, upper = effect.ratio, effect.ratio_lower, effect.ratio_upper
    text = otherwise if value is None else digits_of(result).interval(value, lower, upper)
    return ForestRow(label=label, text=text, value=value, lower=lower, upper=upper, **fields)


def _has_events(result: RegressionResult) -> bool:
    terms: list[Term | SubgroupEffect] = [*result.terms, *result.subgroups]
    counts = [count for term in terms for count in (term.events, term.reference_events)]
    return any(count is not None for count in (result.events, *counts))


def _events_of_rows(result: RegressionResult, term: Term | SubgroupEffect, rows: int | None, events: int | None) -> str:
    """Return the counts of a category's value, as in 40/90, or an empty string if the result has none at all."""
    others = result.terms if isinstance(term, Term) else result.subgroups
    if all(other.rows is None and other.reference_rows is None for other in others):
        return ""
    rows_cell, events_cell = (cell or HIDDEN for cell in _count_cells(result, term, rows, events))
    return f"{events_cell}/{rows_cell}" if _has_events(result) else rows_cell


def _term_rows(result: RegressionResult) -> list[list[str]]:
    """Return a row for each term, and one for the reference value before the first term of each category."""
    rows = []
    previous_column = None
    for term in result.terms:
        name = term_title(result, term.name) if term.column is None else column_title(result, term.column)
        if term.reference is not None and term.column != previous_column:
            reference = value_label(result, term.column, term.reference)
            counts = _count_cells(result, term, term.reference_rows, term.reference_events)
            rows.append([f"{name}={reference}", "", "", "reference", "", *counts])
        previous_column = term.column
        if term.value is not None:
            name += f"={value_label(result, term.column, term.value)}"
        rows.append([name, *_term_cells(result, term), *_count_cells(result, term, term.rows, term.events)])
    return rows


def _effect_name(result: RegressionResult) -> str:
    return (result.ratio_name or "coefficient").lower()


def _heterogeneity_blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield a table of how much each term's effect differs between the sites."""
    digits = digits_of(result)
    rows = []
    for effect in result.heterogeneity:
        measures = [f"{fixed(effect.i_squared, 1)} %", digits.coefficient(effect.tau_squared), digits.p(effect.p)]
        interval = _forest_row(result, effect, "").text
        rows.append([term_title(result, effect.term), str(effect.sites), *measures, interval])
    title = f"random-effects {_effect_name(result)} (95 % CI)"
    yield from table(["heterogeneity", "sites", "I²", "τ²", "p", title], rows)
    if any(effect.residual_freedom for effect in result.heterogeneity):
        yield Note(text="some sites are small, so all share one residual variance, and p is that of an F test")
    if rows and result.ratio_name:
        yield Note(
            text="a site at which a group has no events contributes Firth's estimate, "
            "unless a warning says it is left out"
        )


def _site_blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield a forest plot for each term whose estimates some sites have shown, except for splines."""
    digits = digits_of(result)
    splines = {term.name for term in result.terms if term.is_spline}
    for number, pooled in enumerate(result.heterogeneity, 1):
        effects = [effect for effect in result.site_effects if effect.term == pooled.term]
        if not effects or pooled.term in splines:
            continue
        title = term_title(result, pooled.term)
        rows = [
            _forest_row(result, effect, effect.site, indented=True, counts=f"{fixed(effect.weight, 1)} %")
            for effect in effects
        ]
        if others := pooled.sites - len(effects):
            rows.append(ForestRow(label=plural(others, "other site"), indented=True, text="withheld"))
        rows.append(_forest_row(result, pooled, "Random effects", counts="100.0 %", mark="Diamond"))
        text_rows = [[row.label, row.counts, row.text] for row in rows]
        yield from table(
            [f"{title} at each site", "weight", f"{_effect_name(result)} (95 % CI)"], text_rows, replaces_figure=True
        )
        caption = (
            f"The effect of {title} at each site, from a model of that site's rows. Heterogeneity: "
            f"I² = {fixed(pooled.i_squared, 1)} %, τ² = {digits.coefficient(pooled.tau_squared)}, "
            f"{digits.p_clause(pooled.p)}."
        )
        if others:
            yield Note(text=_WITHHELD_SITES, replaces_figure=True)
            caption += f" {_WITHHELD_SITES.capitalize()}."
        yield _forest_plot(
            result, [ForestRow(label=title), *rows], part=f"sites_{number}", counts_title="Weight", caption=caption
        )


def _subgroup_blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield the effects within the subgroups as a table and as a forest plot, and the test of their interaction."""
    if not result.subgroups:
        return
    digits = digits_of(result)
    columns = {term.name: term.column for term in result.terms}
    by = column_title(result, result.subgroups[0].by)
    rows = []
    previous_term = None
    for effect in result.subgroups:
        if effect.term != previous_term:
            title = term_title(result, effect.term)
            if effect.reference is not None:
                title += f" against {value_label(result, columns.get(effect.term), effect.reference)}"
            rows.append(ForestRow(label=title))
        previous_term = effect.term
        label = f"{by}: {value_label(result, effect.by, effect.subgroup)}"
        counts = _subgroup_counts(result, effect)
        otherwise = "withheld" if effect.withheld else "not estimable"
        rows.append(_forest_row(result, effect, label, otherwise, indented=True, counts=counts))

    verdict = "no test of interaction, because too few subgroups have an estimate"
    if (test := result.interaction) is not None:
        statistic = f"chi-square = {digits.statistic(test.chi_square)}, df = {test.degrees_of_freedom}"
        if test.residual_freedom is not None:
            statistic = f"F test, df = {test.degrees_of_freedom} and {test.residual_freedom}"
        scope = " among the shown effects" if any(effect.estimate is None for effect in result.subgroups) else ""
        verdict = f"test of interaction{scope}: {statistic}, {digits.p_clause(test.p)}"
    titles = ["subgroups", f"{_effect_name(result)} (95 % CI)"]
    counts_title = ""
    if any(row.counts for row in rows):
        counts_title = "Events/rows" if _has_events(result) else "Rows"
        titles.append(counts_title.lower())
    text_rows = [TextRow(cells=[row.label, row.text, row.counts][: len(titles)], indented=row.indented) for row in rows]
    yield from table(titles, text_rows, replaces_figure=True)
    yield Note(text=verdict, replaces_figure=True)
    caption = f"The effect within each value of {by}, from one model with their interaction; {verdict}."
    if any(effect.counts_rounded for effect in result.subgroups):
        rounding = f"counts are rounded or hidden, because exact ones could show a count below {result.min_count}"
        yield Note(text=rounding, replaces_figure=True)
        caption += f" {rounding.capitalize()}."
    yield _forest_plot(result, rows, part="subgroups", caption=caption, counts_title=counts_title)


def _subgroup_counts(result: RegressionResult, effect: SubgroupEffect) -> str:
    """Return a subgroup's counts, as in 40/90. Those of a category's value are followed by those of its reference."""
    counts = [_events_of_rows(result, effect, effect.rows, effect.events)]
    if effect.reference is not None:
        counts.append(_events_of_rows(result, effect, effect.reference_rows, effect.reference_events))
    return " vs ".join(filter(None, counts))


def _performance_blocks(result: RegressionResult, performance: Performance) -> Iterator[Block]:
    """Yield the AUC and the calibration of a logistic model, and say on which rows they were measured."""
    digits = digits_of(result)
    measures = {
        "AUC": performance.auc,
        "calibration intercept (ideally 0)": performance.calibration_intercept,
        "calibration slope (ideally 1)": performance.calibration_slope,
    }
    rows = [
        [name, digits.interval(value.estimate, value.lower, value.upper)] for name, value in measures.items() if value
    ]
    if performance.brier_score is not None:
        rows.append(["Brier score", digits.coefficient(performance.brier_score)])
    if performance.on_training_rows:
        note = "these figures are from the rows to which the model was fitted, so they are optimistic"
    else:
        note = "these figures are optimistic if the model was fitted to some of these rows"
        rows.append(["expected events", digits.estimate(performance.expected_events)])
    yield from table(["performance", "estimate (95 % CI)"], rows)
    yield Note(text=note)

    bins = performance.calibration
    bin_rows = [
        [digits.estimate(each.risk), str(each.rows), str(each.events), Digits().estimate(each.events / each.rows)]
        for each in bins
    ]
    tables = table(["predicted risk", "rows", "events", "observed risk"], bin_rows, replaces_figure=True)
    yield from tables
    remarks = [_BINNINGS[performance.binning]]
    if len(bins) < deciles.BINS:
        remarks.append(
            "bins with equal risks, few events or few non-events are merged, which can hide poor calibration"
        )
    yield from (Note(text=remark, replaces_figure=True) for remark in remarks)
    caption = (
        f"Calibration. Each point is a bin of risks, with its 95 % interval; {'; '.join(remarks)}. {note.capitalize()}."
    )
    points = [CalibrationBin(examples=each.rows, events=each.events, risk=each.risk) for each in bins]
    yield CalibrationPlot(part="calibration", bins=points, caption=caption, table=tables[0] if tables else None)


def _hazards_test_blocks(result: RegressionResult) -> Iterator[Block]:
    """Yield a table with the tests of proportional hazards, and a note on their time scale."""
    digits = digits_of(result)
    rows = []
    for test in result.proportional_hazards:
        statistic = f"≈{test.chi_square:g}" if test.rounded else digits.statistic(test.chi_square)
        p_value = f"≈{test.p:g}" if test.rounded and test.p >= 0.001 else digits.p(test.p)
        rows.append([term_title(result, test.term or "all terms"), statistic, str(test.degrees_of_freedom), p_value])
    yield from table(["test of proportional hazards", "chi-square", "df", "p"], rows)
    if rows and (scale := result.proportional_hazards[0].time_scale):
        yield Note(text=_TIME_SCALES[scale])


def _count_cells(
    result: RegressionResult, term: Term | SubgroupEffect, rows: int | None, events: int | None
) -> list[str]:
    """Return the cells with the numbers of rows and events of one value of a category."""

    def cell(count: int | None) -> str:
        return "" if count is None else digits_of(result).marked(str(count), count > 0 and term.counts_rounded)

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
