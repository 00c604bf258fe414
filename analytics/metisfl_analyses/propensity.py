"""An analysis whose rows are weighted by an earlier logistic model of the treatment.

Each question has that model's coefficients, from which a site computes its weights. If the model has site intercepts,
the site solves for its own again. A weighted table of the model's columns comes first. It gives the balance, and tells
whether a few rows carry a treatment group. The questions of the analysis itself follow, and keep the table's findings
in `balance`.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import (
    AnalysisResult,
    Balance,
    Problem,
    ProblemReason,
    PropensityWeights,
    RegressionResult,
    SurvivalResult,
    TableResult,
)
from metisfl.disclosure import sites
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Result, Rows, refuse_small
from metisfl.spec.analyses import AnalysisSpec, AnalysisType, Estimand, Sites
from metisfl.spec.table import ColumnSpec, ColumnType
from metisfl.tables.rescaled import Comparison
from metisfl_analyses.built_in import COUNTS_CELLS, MIN_SITES, BuiltIn, Counts, Floats, listed, named, none_for_nan
from metisfl_analyses.descriptive.weighted_table import WeightedTable
from metisfl_analyses.regression.analysis import Regression
from metisfl_analyses.regression.design import Design
from metisfl_analyses.regression.site_effects import logistic_intercept, outcomes_differ, pooling_sums

_IMBALANCE = 0.1
"""The usual limit of a standardised difference."""

_SMALLEST_WEIGHT = 1e-12
"""The lower bound of a weight, at which its square is still added exactly."""


class Weighted(BuiltIn):
    def __init__(self, inner: BuiltIn, model: AnalysisSpec) -> None:
        """Wrap the analysis `inner` with weights from the propensity `model`, and set up the table for the balance."""
        super().__init__(inner.spec, inner.table, inner.masked)
        assert self.spec.weights is not None
        self._inner = inner
        self._options = self.spec.weights
        self._treatment = named(model.outcome)
        self._design = Design(model.all_terms, self.declared)
        self._has_site_intercepts = model.sites is Sites.INTERCEPTS
        self._arms = self.declared[self._treatment].values or ["0", "1"]
        columns = [self._with_arms(column) for column in self.table.columns]
        entry = AnalysisSpec(
            name=self.spec.name,
            type=AnalysisType.TABLE,
            by=self._treatment,
            columns=model.variables(self.table),
            errors=self.spec.errors,
        )
        self._balance = WeightedTable(entry, self.table.model_copy(update={"columns": columns}), self.masked)
        self._model_columns = model.reads(self.table)
        self.columns = list(dict.fromkeys([*inner.columns, *self._model_columns]))
        inner.also_required = self._model_columns
        self._balance.also_required = self.required

    def _with_arms(self, column: ColumnSpec) -> ColumnSpec:
        """Return the treatment's column as a category, and any other column as it is."""
        if column.name != self._treatment:
            return column
        return column.model_copy(update={"type": ColumnType.CATEGORY, "values": self._arms})

    @property
    def required(self) -> list[str]:
        return list(dict.fromkeys([*self._inner.required, *self._model_columns]))

    def first_after(self, results: Mapping[str, AnalysisResult]) -> Question:
        """Return the first question, with the propensity model's coefficients. It is empty if one is missing."""
        model = results.get(self._options.from_)
        coefficients = [0.0] if self._has_site_intercepts else []  # Each site solves for its own intercept.
        if isinstance(model, RegressionResult):
            coefficients += _coefficients(model)
        if model is None or len(coefficients) != len(self._design.terms) + 1:
            return Question()
        is_confounded = any(problem.reason is ProblemReason.SITES_CONFOUND for problem in model.problems)
        return Question(propensity=coefficients, confounded=is_confounded and not self._tests_sites)

    @property
    def _tests_sites(self) -> bool:
        """Whether the analysis is a pooled regression, which has its own test for confounding by site."""
        return isinstance(self._inner, Regression) and not (self._inner.model.is_stratified or self.spec.heterogeneity)

    def check(self, rows: Rows, min_count: int) -> None:
        if len(np.unique(self.events(rows, self._treatment))) == 1 and self._has_site_intercepts:
            raise AnalysisError(
                f"all rows of a site have the same '{self._treatment}', so weights cannot balance them; leave out the "
                f"site, or remove the site intercepts from analysis '{self._options.from_}'"
            )
        self._inner.check(rows, min_count)

    def comparisons(self, rows: Rows, question: Question) -> tuple[dict[str, Comparison], list[Comparison]]:
        return self._inner.comparisons(rows, question)

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        if "propensity" not in question:
            return {}
        beta = question.checked("propensity", (len(self._design.terms) + 1,)).astype(np.float64)
        if rows.cache.get("propensity") != beta.tolist():
            rows.cache.update(weighted=self._weigh(rows, beta), propensity=beta.tolist())
        analysis_rows, balance_rows, weight_sums = rows.cache["weighted"]
        if "balance" in question:
            return self._inner.contribute(analysis_rows, question)
        return {**self._balance.contribute(balance_rows, question), **weight_sums}

    def _weigh(self, rows: Rows, beta: Floats) -> tuple[Rows, Rows, dict[str, ArrayLike]]:
        """Return the weighted rows for the analysis and for the balance, and the sums that describe the weights.

        Raises AnalysisError if a site without masks would show a few of its rows.
        """
        in_model = rows.complete(*self._model_columns)
        treated, eta = self._log_odds(rows, in_model, beta)
        weights = self._weights(treated, eta)[self.used(rows)[in_model]]
        bounded_weights = weights.clip(_SMALLEST_WEIGHT, self._options.largest)
        analysis_rows = replace(rows, cache={}, weights=bounded_weights)
        balance_rows = replace(rows, cache={}, weights=bounded_weights)

        capped_counts = self._count_capped(rows, weights > bounded_weights)
        if not self.masked:
            counts_to_check = _counts_in_capped_groups(capped_counts)
            refuse_small(counts_to_check, self.table.min_count, "rows of a group on one side of weights.max")
            self._inner.check(analysis_rows, self.table.min_count)
            self._balance.check(balance_rows, self.table.min_count)

        has_capped_weights = (weights > bounded_weights).any()
        model_has_other_rows = (in_model & ~self.used(rows)).any()
        flags = [has_capped_weights, model_has_other_rows]  # `_problems` reads them in this order.
        sums = {"weight_flags": np.array(flags), "capped": capped_counts, **self._treatment_by_site(treated, eta)}
        return analysis_rows, balance_rows, sums

    def step(self, question: Question, totals: Arrays) -> Question | Result:
        """Advance the balance table until it is complete, and then the weighted analysis itself.

        The analysis ends without estimates if there are no weights, or if they would reveal a few rows.
        """
        if "propensity" not in question:
            message = (
                f"there are no weights, and so no result: analysis '{self._options.from_}' lacks an estimate; see its "
                "problems, and remove or merge the terms that they name"
            )
            return self._without_result([Problem(reason=ProblemReason.NO_WEIGHTS, message=message)])

        if "balance" not in question:
            if self.small(_counts_in_capped_groups(totals["capped"])).any():
                message = (
                    f"there is no result: in a group, fewer than {self.table.min_count} rows have weights on one side "
                    f"of weights.max ({self._options.largest}), and a result with other weights would differ by their "
                    "values; raise or lower weights.max, or use the estimand Overlap"
                )
                return self._without_result([Problem(reason=ProblemReason.NO_WEIGHTS, message=message)])
            table = self._balance.exact_step(question, totals)
            return table if isinstance(table, Question) else self._after_balance(question, totals, table)

        result = self._inner.step(question, totals)
        if isinstance(result, Question | dict):
            return result
        weighting = self._weighting(question)
        problems = [*result.problems, *self._problems(question, weighting)]
        return result.model_copy(update={"weighting": weighting, "problems": problems})

    def _log_odds(self, rows: Rows, fitted: NDArray[np.bool_], beta: Floats) -> tuple[NDArray[np.bool_], Floats]:
        """Return whether each `fitted` row was treated, and its log-odds of treatment under the propensity model.

        All rows of that model are needed, because the rows that this analysis uses would give another site intercept.
        """
        treated = rows[self._treatment][fitted] == 1
        eta = np.full(len(treated), beta[0])
        for coefficient, line in zip(beta[1:], self._design.lines(lambda name: rows[name][fitted]), strict=True):
            eta += coefficient * line
        if self._has_site_intercepts and 0 < treated.sum() < len(treated):
            eta += logistic_intercept(eta, 1.0 * treated, np.ones(len(eta)))
        return treated, eta

    def _treatment_by_site(self, treated: NDArray[np.bool_], eta: Floats) -> dict[str, ArrayLike]:
        """Return a site's sums for a test of whether treatment rates differ between sites more than the model explains.

        Curves and tables pool the sites without a test, so such sites confound them even if no coefficient moves. The
        sums reveal nothing new, because the propensity model's last query had the same ones.
        """
        if isinstance(self._inner, Regression) or self._has_site_intercepts:
            return {}
        p = 0.5 + 0.5 * np.tanh(eta / 2)  # This is the logistic function, in a form that cannot overflow.
        score = np.array([(treated - p).sum()])
        information = np.array([[p @ (1 - p)]])
        return pooling_sums(score, information, with_terms=False)

    def _weights(self, treated: NDArray[np.bool_], eta: Floats) -> Floats:
        """Return each row's weight for the estimand, from its treatment and its log-odds `eta` of being treated."""
        odds_of_other_arm = np.exp(np.where(treated, -eta, eta).clip(-200, 200))
        if self._options.estimand is Estimand.ATT:
            return np.where(treated, 1.0, odds_of_other_arm)
        if self._options.estimand is Estimand.OVERLAP:
            return np.asarray(odds_of_other_arm / (1 + odds_of_other_arm))  # The probability of the other arm.
        return np.asarray(1 + odds_of_other_arm)  # The inverse of the probability of the row's own arm.

    def _count_capped(self, rows: Rows, is_capped: NDArray[np.bool_]) -> Counts:
        """Count the persons whose weights are unchanged, and those whose weights were lowered to `weights.max`.

        The result has the shape (groups, treatment arms, 2).
        """
        shape = (len(self.groups), 2, 2)
        # Each row's cell is its flat index into that shape.
        cells = 4 * self.group_of(rows) + 2 * (self.events(rows, self._treatment) == 1) + is_capped
        if rows.persons is not None:
            # Keep one entry for each pair of a person and a cell.
            persons = np.unique(rows.persons[self.used(rows)], return_inverse=True)[1]
            cells = np.unique(persons * math.prod(shape) + cells) % math.prod(shape)
        return np.bincount(cells, minlength=math.prod(shape)).reshape(shape)

    def _after_balance(self, question: Question, totals: Arrays, table: TableResult) -> Question | Result:
        """Return the first question of the analysis itself, or an empty result if a treatment group is withheld."""
        if any(group.weight is None for group in table.groups):
            message = f"there is no result: {self._why_no_weights(table)}"
            return self._without_result([Problem(reason=ProblemReason.NO_WEIGHTS, message=message)])
        lines = (line for line in table.characteristics if line.kind != "Missing")
        differences = [(line.standardised_difference, line.weighted_difference) for line in lines]
        is_confounded = question["confounded"] or ("site_excess" in totals and outcomes_differ(totals, 1))
        return self._inner.first().replace(
            **{
                name: question[name] for name in ("propensity", MIN_SITES, COUNTS_CELLS, sites.KEYS) if name in question
            },
            balance=np.array(differences, np.float64),
            arms=np.array([(group.rows, group.weight, group.effective_rows) for group in table.groups], np.float64),
            weight_flags=np.append(totals["weight_flags"], is_confounded) > 0,
        )

    def _why_no_weights(self, balance: TableResult) -> str:
        """Return why the table of the balance lacks a treatment group's weight, and what helps against that cause."""
        group = f"a group of '{self._treatment}'"
        min_count = self.table.min_count
        withheld = {group.name for group in balance.groups if group.rows is None}
        if any(each.reason is ProblemReason.FEW_SITES and withheld & set(each.terms) for each in balance.problems):
            return f"{group} is at too few sites; add sites that have it, or ask these sites to set showOwnSums"
        if withheld:
            return f"{group} has fewer than {min_count} rows that this analysis can use; add sites, or use more rows"
        remedies = [] if self._options.estimand is Estimand.OVERLAP else ["lower weights.max"]
        advice = self._options.advice(*remedies, f"remove terms from analysis '{self._options.from_}'")
        return f"the weights of {group} are so uneven that it has fewer than {min_count} effective rows; {advice}"

    def _weighting(self, question: Question) -> PropensityWeights:
        """Return the result's description of the weights: their effective sizes, and the balance before and after."""
        rows, weights, effective = question["arms"].T
        lines = [(variable.name, value) for variable in self._balance.variables for value in variable.values or (None,)]
        differences = (map(none_for_nan, pair) for pair in question["balance"].tolist())
        return PropensityWeights(
            model=self._options.from_,
            estimand=self._options.estimand.value,
            treatment=self._treatment,
            treated_value=self._arms[1],
            mean_weight=weights.sum() / rows.sum(),
            effective_rows=weights.sum() ** 2 / (weights**2 / effective).sum(),
            effective_untreated=effective[0],
            effective_treated=effective[1],
            balance=[
                Balance(column=column, value=value, before=before, after=after)
                for (column, value), (before, after) in zip(lines, differences, strict=True)
            ],
        )

    def _problems(self, question: Question, weighting: PropensityWeights) -> Iterator[Problem]:
        """Yield the problems of the weights: capped weights, a model of other rows, confounding by site, and
        imbalance.
        """
        is_masked_curve = self.masked and self.spec.type is AnalysisType.KAPLAN_MEIER
        remedy = "compare with a Cox model whose weights have" if is_masked_curve else "that analysis needs"
        messages = (
            f"some weights were lowered to weights.max ({self._options.largest}), which leaves some confounding; the "
            "groups may not overlap, so consider the estimand Overlap",
            f"analysis '{self._options.from_}' has rows that this one leaves out, so the weights were fitted to other "
            "rows; set table.analysedRows to Complete",
            f"the sites differ in '{self._treatment}' more than analysis '{self._options.from_}' explains, so they can "
            f"confound this result even if the balance of all rows is good; {remedy} site intercepts",
        )
        reasons = (ProblemReason.WEIGHTS_CAPPED, ProblemReason.WEIGHTS_OF_OTHER_ROWS, ProblemReason.SITES_CONFOUND)
        for reason, message in compress(zip(reasons, messages, strict=True), question["weight_flags"]):
            yield Problem(reason=reason, message=message)

        names = list(
            dict.fromkeys(balance.column for balance in weighting.balance if (balance.after or 0) > _IMBALANCE)
        )
        if names:
            message = (
                f"after weighting, the groups of '{self._treatment}' still differ in {listed(names)} by more than "
                f"{_IMBALANCE} standard deviations; add splines or interactions to analysis '{self._options.from_}'"
            )
            yield Problem(reason=ProblemReason.IMBALANCE, message=message, terms=names)

        names = list(dict.fromkeys(balance.column for balance in weighting.balance if balance.after is None))
        if names:
            message = (
                f"after weighting, the groups of '{self._treatment}' may still differ in {listed(names)}: the balance "
                "is withheld, because a few rows or sites would dominate it; "
                + self._options.advice("merge rare values, transform extreme ones")
            )
            yield Problem(reason=ProblemReason.IMBALANCE, message=message, terms=names)

    def _without_result(self, problems: list[Problem]) -> AnalysisResult:
        """Return a result of this analysis's type that has the problems and no estimates."""
        spec = self.spec
        fields: dict[str, Any] = {"problems": problems, "min_count": self.table.min_count}
        match spec.type:
            case AnalysisType.TABLE:
                return TableResult(by=spec.by, **fields)
            case AnalysisType.KAPLAN_MEIER:
                step = float(spec.step_of_time)
                return SurvivalResult(time=named(spec.time), event=named(spec.event), time_step=step, **fields)
        fields |= {"type": spec.type.value, "family": spec.family}
        return RegressionResult(method="Weighted regression", outcome=named(spec.outcome or spec.event), **fields)


def _coefficients(model: RegressionResult) -> list[float]:
    """Return the known coefficients of a model. A term without rows, as of a value that `where` excludes, has 0."""
    if model.predictor:
        return list(model.predictor)
    coefficients = []
    for term in model.terms:
        if term.rows == 0:
            coefficients.append(0.0)
        elif term.estimate is not None:
            coefficients.append(term.estimate)
    return coefficients


def _counts_in_capped_groups(capped: Counts) -> Counts:
    """Return the counts of `_count_capped` that must not be small: those of the groups in which a weight was lowered.

    Otherwise, comparing two results with different limits on the weights would reveal the sums of a few rows.
    """
    return np.asarray(capped[capped[..., 1] > 0])
