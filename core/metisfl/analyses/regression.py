"""What Glm and Cox share: the terms, the checks of the first total, the iteration, and the table of coefficients.

The first sum has counts and moments. They decide whether the model may be fitted, and give each term a centre and a
scale. Then `design_review` looks for a few rows or sites that a fit would show. Every further sum has the
likelihood, the score and the information at the question's coefficients. A `final` sum at the estimate adds what
robust errors and diagnostics need, and the sums of `heterogeneity` follow it.
"""

from __future__ import annotations

import copy
import math
import zlib
from abc import abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses import design_review, heterogeneity, newton, site_effects
from metisfl.analyses.built_in import (
    CODES,
    MIN_SITES,
    BuiltIn,
    Counts,
    Floats,
    code_counts,
    counts_sites,
    effective_rows,
    listed,
    named,
    power_sums,
    presence,
    rough_scale,
    symmetric,
)
from metisfl.analyses.design import Design
from metisfl.analyses.distributions import critical_value, two_sided_p
from metisfl.analyses.interface import Arrays, Question, Rows, refuse_small
from metisfl.analyses.value_counts import ValueCounts
from metisfl.api.analyses import Problem, ProblemReason, RegressionResult, Term
from metisfl.disclosure.counts import is_small
from metisfl.disclosure.sites import varies
from metisfl.spec.analyses import Errors
from metisfl.spec.table import ColumnSpec

_ROWS_PER_TERM = 3
"""With fewer, the sums come close to showing the rows. DataSHIELD has the same limit."""

_EVENTS_PER_TERM = 10
"""The usual rule of thumb, below which estimates tend to be too large."""

_FEWEST_CLUSTERS = 30
"""With fewer persons, or half as many in a group that a term compares, clustered errors tend to be too small."""

_CLUSTERS = "cluster sizes by "

MOST_DIAGNOSED = 80
"""With more terms, the matrices of diagnostics would not fit into an answer."""

ONLY_POOLED = "only_pooled"
"""In the questions of a model whose sums within the sites would be those of a few sites."""

_LARGEST_SUM = 1e60

_CELLS = 4096
"""Equal rows of a design are counted in one of so many cells, which a hash chooses."""


class Regression(BuiltIn):
    """A model with one coefficient for each number, and for each value of a category except the first."""

    has_intercept: bool
    is_stratified: bool = False
    """Only the rows of one site are compared with each other."""

    hidden_coefficients: int = 0
    """So many coefficients of a question precede those of the terms, and are not part of the result."""

    has_events: bool = True
    """The outcome is an event or a number of events."""

    both_outcomes: bool = False
    """Rows without an event are a group like those with one."""

    is_count: bool = False
    """A row can have several events."""

    is_alone: bool = False
    """This is one site's own fit, for `heterogeneity`."""

    @abstractmethod
    def outcome(self, rows: Rows) -> Floats:
        """Of the used rows."""

    def summed(self, rows: Rows, question: Question) -> dict[str, Floats]:
        """By name, the numbers beside the terms whose sums a result shows. They are reviewed with the terms."""
        return {}

    @abstractmethod
    def prepare(self, rows: Rows, design: Floats) -> Any:
        """What `derivatives` needs in every step. `design`: scaled, of shape (terms, used rows)."""

    @abstractmethod
    def derivatives(self, prepared: Any, beta: Floats, question: Question) -> dict[str, ArrayLike]:
        """Floats: likelihood, score, the triangle of information, and what else the result needs."""

    @abstractmethod
    def begin(self, totals: Arrays) -> dict[str, Any]:
        """The arrays of the second question, from the first total: `newton.start`, and others."""

    @abstractmethod
    def conclude(self, question: Question, totals: Arrays, fit: newton.Fit) -> RegressionResult: ...

    @abstractmethod
    def labels(self, totals: Arrays) -> dict[str, Any]:
        """The fields of the result that say what was modelled."""

    @property
    def required(self) -> list[str]:
        return self.columns

    @cached_property
    def design(self) -> Design:
        return Design(self.spec.terms or (), self.declared)

    @cached_property
    def terms(self) -> list[Term]:
        """Without estimates."""
        return [Term(name="Intercept")] * self.has_intercept + self.design.terms

    @property
    def errors(self) -> Errors:
        return self.spec.errors or (Errors.ROBUST if self.spec.weights else Errors.MODEL)

    def method_fields(self, method: str) -> dict[str, str]:
        errors = {Errors.ROBUST: " with robust standard errors", Errors.CLUSTERED: " with errors clustered by person"}
        return {"method": method + errors.get(self.errors, ""), "errors": self.errors.value}

    def wants_meat(self, question: Question) -> bool:
        return self.errors is not Errors.MODEL and "final" in question

    def has_diagnostics(self, question: Question) -> bool:
        """Whether an answer has their sums, which sites of release 0.3.0 do not know."""
        return "final" in question and MIN_SITES in question

    @property
    def is_small_enough_to_diagnose(self) -> bool:
        return len(self.design.terms) <= MOST_DIAGNOSED

    def informs(self, rows: Rows) -> bool:
        """Whether the site adds to the sums of a stratified model."""
        outcome = self.outcome(rows)
        return bool(outcome.any() and not (self.both_outcomes and outcome.all()) if self.has_events else len(outcome))

    def persons(self, rows: Rows) -> NDArray[np.intp] | None:
        """With clustered errors, the person of each used row, from 0."""
        if self.errors is not Errors.CLUSTERED:
            return None
        if "persons" not in rows.cache:
            names = np.arange(len(rows)) if rows.persons is None else rows.persons
            rows.cache["persons"] = np.unique(names[self.used(rows)], return_inverse=True)[1]
        return np.asarray(rows.cache["persons"], np.intp)

    def count_persons(self, rows: Rows, chosen: NDArray[np.bool_]) -> int:
        """Those who have one of the `chosen` used rows."""
        persons = self.persons(rows)
        return int(np.count_nonzero(chosen) if persons is None else len(np.unique(persons[chosen])))

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if self.masked or min_count == 1:
            return
        own = {name: np.asarray(value) for name, value in (self._counts(rows) | self.describe(rows)).items()}
        size, needed = own.get("persons", own["rows"]), _ROWS_PER_TERM * len(self.terms)
        refuse_small(size, needed, f"usable {self._units} ({_ROWS_PER_TERM} for each term)")
        refuse_small(self._judged_outcomes(own), min_count, f"{self._units} with one of the outcomes")
        if rare := list(self._rare(own, min_count)):
            refuse_small(1, min_count, f"{self._units} with a value of {listed(rare, 'or')}")
        if own["rows"]:
            question = Question(**self._scaling(own), **self._outcome_scaling(own))
            design = self._reviewed(rows, question)
            if finding := design_review.of_own_rows(design, min_count, self.persons(rows), rows.weights):
                refuse_small(1, min_count, f"{self._units} that make up {self._combination(finding, question)[0]}")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        if "beta" not in question:
            return self._counts(rows) | self.describe(rows) | self.survey(rows, question)
        if "review" in question:
            return self._counts(rows) | self._review_sums(rows, question)
        sums = self.contribute_to_fit(rows, question)
        if self.spec.heterogeneity and "heterogeneity" in question:
            sums |= heterogeneity.contribute(self._own_estimates(rows), question)
            sums["sites_with_rows"] = self.used(rows).any()
            sums["small_sites"] = bool(np.any(sums["estimates"])) and self._is_too_small_for_sandwich(rows)
        return sums

    def survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """The parts of the first sum that count sites."""
        outcomes = self._outcome_groups({name: np.asarray(each) for name, each in self._counts(rows).items()})
        return presence(question, outcomes=np.array(outcomes) * (not self.is_stratified or self.informs(rows)))

    def contribute_to_fit(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        beta = question.checked("beta", (self.hidden_coefficients + len(self.terms),)).astype(np.float64)
        with np.errstate(all="ignore"):
            sums = self.derivatives(self._prepared(rows, question), beta, question)
        # A site that dropped out would reveal its sums, as the difference of two totals.
        overflow = not all((np.abs(each) < _LARGEST_SUM).all() for each in sums.values())
        if overflow:
            sums = {name: np.zeros_like(each) for name, each in sums.items()}
        if "final" in question and (persons := self.persons(rows)) is not None:
            sums |= self._cluster_sizes(rows, persons, np.ones(len(persons)))
        return self._counts(rows) | self._counts_by_value(rows, question) | sums | {"overflow": int(overflow)}

    def _cluster_sizes(self, rows: Rows, persons: NDArray[np.intp], weights: Floats) -> dict[str, Floats]:
        """The `power_sums` of the persons' sums of weights, in all and in each of the design's groups."""

        def sums(chosen: NDArray[np.bool_] | slice) -> Floats:
            return power_sums(np.bincount(persons[chosen], weights[chosen]).astype(np.float64))

        return {"cluster_sizes": sums(slice(None))} | {
            _CLUSTERS + name: np.array(list(map(sums, groups))).T
            for name, groups in self.design.groups(lambda name: self.values(rows, name))
        }

    def _is_too_small_for_sandwich(self, rows: Rows) -> bool:
        """Whether the robust or clustered errors of this site's own fit tend to be too small."""
        if self.errors is Errors.MODEL:
            return False
        weights, persons = self.weights(rows), self.persons(rows)
        sizes = self._cluster_sizes(rows, np.arange(len(weights)) if persons is None else persons, weights)
        return bool(list(_few_clusters(sizes)))

    def describe(self, rows: Rows) -> dict[str, ArrayLike]:
        """A site's part of the first sum. `levels` counts the values of categories, and the CODES of numbers."""
        columns = [(column, self.values(rows, column.name)) for column in self._described]
        sums: dict[str, ArrayLike] = {
            "levels": np.concatenate([_levels(column, values) for column, values in columns]),
            "moments": np.array([power_sums(values) for column, values in columns if column.is_number]).reshape(-1, 2),
        }
        if len(self.variables) == 1:
            (column, values), outcome = columns[0], self.outcome(rows)
            sums["cross_table"] = np.array([_levels(column, values[chosen]) for chosen in (outcome == 0, outcome != 0)])
            sums["ones"] = np.count_nonzero(outcome == 1)
        return sums | self._further_description(rows)

    def _further_description(self, rows: Rows) -> dict[str, ArrayLike]:
        """For interactions, splines, persons and weights. Other models keep the answers of release 0.3.0."""
        sums, outcome, persons = dict[str, ArrayLike](), self.outcome(rows), self.persons(rows)
        if lines := list(map(power_sums, self.design.lines(lambda name: self.values(rows, name), only_compound=True))):
            sums["compound_moments"] = np.array(lines)
        cells = list(self.design.cells(lambda name: self.values(rows, name)))
        if persons is not None:
            categories = (each for each in self.variables if each.values)
            cells += [
                (each.name, self.values(rows, each.name).astype(np.intp), len(each.values or ())) for each in categories
            ]
        for name, cell, count in cells:
            distinct = cell if persons is None else np.unique(persons * count + cell) % count
            sums[f"cells of {name}"] = np.bincount(distinct, minlength=count)
        if rows.weights is not None:
            groups = [outcome != 0] * self.has_events + [outcome == 0] * self.both_outcomes
            sums["outcome_weights"] = np.array([power_sums(rows.weights[each]) for each in groups]).reshape(-1, 2).T
        return sums

    def step(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        if "beta" not in question:
            if (problem := self.obstacle(question, totals)) is not None:
                return self.result(totals, [problem])
            if self.of_few_sites(question, totals, "outcomes").any():
                problem = self.few_sites(question, "no model was fitted", f"rows {self._with_event}")
                return self.result(totals, [problem]).model_copy(update={"events": None})
            has_rules = counts_sites(question) or self.table.min_count > 1
            review = design_review.START if MIN_SITES in question and has_rules else {}
            return question.replace(
                **self._scaling(totals), **self._outcome_scaling(totals), **self.begin(totals), **review
            )
        if "review" in question:
            return self._review(question, totals)
        floor = 1e-3 * float(totals["events" if self.has_events else "rows"]) * self.is_stratified
        units = np.pad(self.units(question), ((0, 0), (self.hidden_coefficients, 0)))
        following = newton.advance(question, totals, units, floor)
        if following is None:
            message = (
                f"the fit has not converged after {question['iteration']} iterations; a term may predict the outcome "
                "perfectly, or have extreme values"
            )
            problem = Problem(reason=ProblemReason.NO_CONVERGENCE, message=message)
            return self.result(totals, [problem], iterations=int(question["iteration"]))
        if isinstance(following, Question):
            return following
        final = question.replace(final=1)
        if "final" not in question and (self.wants_meat(final) or self.has_diagnostics(final)):
            return final
        result = self.conclude(question, totals, following)
        return heterogeneity.advance(question, totals, result) if self.spec.heterogeneity and result.terms else result

    def _own_estimates(self, rows: Rows) -> Floats:
        """The estimates and errors of this site alone, without the intercept, as `heterogeneity.contribute` needs them.
        The site runs the whole analysis, so it has none that the rules on persons would withhold."""
        if "own_estimates" not in rows.cache:
            alone, own = copy.copy(self), replace(rows, cache={})
            alone.spec, alone.masked = self.spec.model_copy(update={"heterogeneity": None}), True
            alone.is_alone = True
            found: Question | RegressionResult = Question(**{MIN_SITES: 1})
            while isinstance(found, Question):
                sums = alone.contribute(own, found)
                found = alone.step(found, {name: np.asarray(each) for name, each in sums.items()})
            terms = (found.terms or self.terms)[self.has_intercept :]
            pairs = [(term.estimate, term.standard_error) for term in terms]
            rows.cache["own_estimates"] = np.array(pairs, np.float64).T
        return np.asarray(rows.cache["own_estimates"])

    def units(self, question: Question) -> Floats:
        """The matrix that turns coefficients of the scaled terms into those of the terms."""
        units = np.diag(1 / question["scale"])
        if self.has_intercept:
            units[0] -= question["centre"] / question["scale"]
        return units

    def fitted(
        self,
        question: Question,
        totals: Arrays,
        fit: newton.Fit,
        beta: Floats,
        covariance: Floats,
        freedom: int | None = None,
    ) -> tuple[list[Term], list[Problem]]:
        """`beta`, `covariance`: in the terms' units. `freedom`: for the t distribution instead of the normal one."""
        errors = np.sqrt(np.maximum(covariance.diagonal(), 0))
        unknown, collinear = self._collinear(question, totals, fit)
        terms = [
            term if is_unknown else _estimated(term, float(estimate), float(error), freedom, self.has_events)
            for term, estimate, error, is_unknown in zip(self.terms, beta, errors, unknown | fit.unbounded, strict=True)
        ]
        terms, withheld = self._with_counts(terms, question, totals)
        return terms, [*collinear, *self._faults(fit, totals), *withheld]

    def pooling_sums(self, score: Floats, information: Floats, question: Question) -> dict[str, ArrayLike]:
        """A site's part of `confounding`. The first coefficient is an intercept."""
        with_terms = self.is_small_enough_to_diagnose and ONLY_POOLED not in question
        return site_effects.pooling_sums(score, information, with_terms=with_terms)

    def confounding(self, totals: Arrays, fit: newton.Fit, dispersion: float, remedy: str) -> list[Problem]:
        """Whether the sites confound a pooled model. `fit` includes the hidden coefficients."""
        if "site_excess" not in totals:
            return []
        if "meat" in totals:  # Weights and clusters change the variance of a site's score by about this factor.
            dispersion = float(totals["meat"][0] / totals["information"][0])
        if "within_score" not in totals:
            cause = "a term varies at too few sites" if self.is_small_enough_to_diagnose else None
            message = (
                "the sites' outcomes differ, which may confound the estimates; they were not compared with those "
                f"within the sites, because {cause or f'the model has more than {MOST_DIAGNOSED} terms'}"
            )
            differ = site_effects.outcomes_differ(totals, dispersion)
            return [Problem(reason=ProblemReason.SITES_CONFOUND, message=message)] if differ else []
        if not (names := self._names(site_effects.confounded(totals, fit, dispersion)[self.hidden_coefficients :])):
            return []
        message = (
            f"the estimates of {listed(names)} include differences between the sites: within the sites, they would "
            f"differ by more than half a standard error, or not exist; {remedy} to adjust for the site"
        )
        return [Problem(reason=ProblemReason.SITES_CONFOUND, message=message, terms=names)]

    def is_binary(self, totals: Arrays) -> bool:
        """Whether the outcome is known to have only 0 and 1."""
        return bool(totals.get("other_outcomes", 1) == 0)

    def shows_events(self, question: Question, totals: Arrays) -> bool:
        """Whether the sum of all events may be shown. That of a count must not differ from its rows with an event by
        the further events of a few rows or sites."""
        if self.is_count and not self.is_binary(totals):
            return not (self.small(totals["other_outcomes"]) or self.of_few_sites(question, totals, "other_outcomes"))
        return self._shows_rows_with_event(totals)

    def _shows_rows_with_event(self, totals: Arrays) -> bool:
        rows, events = int(totals["rows"]), int(totals["events"])
        return (
            self.has_events and not self.small([rows, events, rows - events, *totals.get("outcome_persons", ())]).any()
        )

    def _collinear(
        self, question: Question, totals: Arrays, fit: newton.Fit
    ) -> tuple[NDArray[np.bool_], list[Problem]]:
        """The terms that have no estimate for this reason, and the problem.

        Without a whole column, the fit is that of the other columns. Without only some values of a category, these
        would become part of its reference, and the related terms would estimate something else than their names say.
        At a site alone, no related term estimates what it does at the other sites.
        """
        relations = newton.relations(fit, symmetric(totals["information"]))
        related, columns = relations != 0, [term.column or term.entry for term in self.terms]
        if self.has_intercept:
            related[:, 0] = np.abs(relations @ self.units(question)[0]) > newton.NEGLIGIBLE
        remaining = {column for column, is_kept in zip(columns, fit.kept, strict=True) if is_kept}
        unknown = ~fit.kept | related[[self.is_alone or column in remaining for column in columns]].any(axis=0)
        if not (names := self._names(unknown)):
            return unknown, []
        within = " within each site" * self.is_stratified
        message = f"no estimate for {listed(names)}: constant{within}, or a combination of other terms"
        if others := [name for name in self._names(related.any(axis=0) & ~unknown) if name != "Intercept"]:
            message += f"; the estimates of {listed(others)} include the effect of what is left out"
        return unknown, [Problem(reason=ProblemReason.COLLINEAR, message=message, terms=names)]

    @cached_property
    def _counted(self) -> list[ColumnSpec]:
        """The columns whose values can have counts. With several rows for a person, counts of rows could show a few
        persons. The coefficients of an interaction would turn them into the counts of its cells."""
        return [] if self.errors is Errors.CLUSTERED or self.design.interactions else self.design.plain

    def _counts_by_value(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Sites of release 0.3.0 do not send these."""
        if MIN_SITES not in question:
            return {}
        if "by_value" not in rows.cache:
            outcome, counts = self.outcome(rows), ValueCounts(self._counted)
            scaled = dict(zip((term.column for term in self.terms), self._design(rows, question), strict=True))
            values = [scaled[each.name] if each.is_number else self.values(rows, each.name) for each in self._counted]
            sums = counts.contribute(values, outcome, self.table.min_count, is_count=self.is_count) if values else {}
            rows.cache["by_value"] = sums | {
                "other_outcomes": self.count_persons(rows, (outcome != 0) & (outcome != 1))
            }
        found = rows.cache["by_value"]
        return {
            **found,
            **presence(question, **{name: found[name] for name in ("by_value", "other_outcomes") if name in found}),
        }

    def _with_counts(self, terms: list[Term], question: Question, totals: Arrays) -> tuple[list[Term], list[Problem]]:
        if "by_value" not in totals:
            return terms, []
        counts, min_count = ValueCounts(self._counted), self.table.min_count
        few = self.of_few_sites(question, totals, "by_value")
        with_events, is_binary = self.shows_events(question, totals), self.is_binary(totals)
        # A linear model of 0 and 1 tells events, too. The sum of a true count does not tell the rows without one.
        told = (is_binary or (self.is_count and not with_events), is_binary or self.is_count)
        withheld = counts.withheld(totals, min_count, few, told)
        counted = dict(counts.counted(totals, with_events=with_events))
        fields = {
            (column.name, value): counted[column.name].fields(index)
            for column in self._counted
            if column.name not in withheld
            for index, value in enumerate(column.values or ())
        }
        terms = [term.model_copy(update=fields.get((term.column or "", term.value or ""))) for term in terms]
        if not (names := [column.name for column in self.variables if column.name in withheld]):
            return terms, []
        sites = f", or a count of fewer than {question[MIN_SITES]} sites" if counts_sites(question) else ""
        message = (
            f"the model is complete, but the values of {listed(names)} have no counts: together with it, they could "
            f"show a count below {min_count}{sites}"
        )
        return terms, [Problem(reason=ProblemReason.COUNTS_WITHHELD, message=message, terms=names)]

    def _faults(self, fit: newton.Fit, totals: Arrays) -> Iterator[Problem]:
        if names := self._names(fit.unbounded):
            message = (
                f"no estimate for {listed(names)}: the outcome of some rows is predicted perfectly, as in a group "
                "without events, so the coefficient is infinite; merge values, or leave out the term"
            )
            yield Problem(reason=ProblemReason.SEPARATION, message=message, terms=names)
        slopes = int(fit.kept.sum()) - self.has_intercept
        groups = [*self._outcome_groups(totals), *totals.get("rarer_outcome", ())[:1]]
        if self.has_events and min(groups) < _EVENTS_PER_TERM * slopes:
            message = (
                f"fewer than {_EVENTS_PER_TERM} rows {self._with_event} for each of the {slopes} terms; estimates may "
                "be too large, and intervals too narrow"
            )
            yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)
        if "cluster_sizes" in totals:
            yield from _few_clusters(totals)

    def result(self, totals: Arrays, problems: list[Problem], **fields: Any) -> RegressionResult:
        events = int(totals["events"]) if self._shows_rows_with_event(totals) else None
        summary = self.summary(int(totals["rows"]), totals, problems)
        if "persons" in totals:
            fields["persons"] = self.shown(totals["persons"])
            if fields["persons"] is None:
                summary["rows"] = events = None
        return RegressionResult(**self.labels(totals), **summary, **fields, events=events)

    def _counts(self, rows: Rows) -> dict[str, ArrayLike]:
        """Sites repeat them in every answer, because a question must not hold counts."""
        if "counts" not in rows.cache:
            outcome = self.outcome(rows)
            events = np.count_nonzero(outcome) if self.has_events else 0
            rows.cache["counts"] = {"rows": len(outcome), "left_out": self.left_out(rows), "events": events}
            if self.errors is Errors.CLUSTERED:
                left_out = () if rows.persons is None else np.unique(rows.persons[~self.used(rows)])
                rows.cache["counts"] |= {
                    "persons": self.count_persons(rows, np.ones(len(outcome), np.bool_)),
                    "outcome_persons": [self.count_persons(rows, each) for each in (outcome != 0, outcome == 0)],
                    "left_out_persons": len(left_out) + rows.incomplete_persons,
                }
            if self.is_stratified and self.both_outcomes:
                rows.cache["counts"]["rarer_outcome"] = self._rarer_outcome(rows)
        return dict(rows.cache["counts"])

    def _rarer_outcome(self, rows: Rows) -> list[int]:
        """The rows, the persons and the effective rows with the outcome that is rarer at this site. A model with site
        intercepts rests on these: the events of a site that has no other rows add nothing."""
        has_event, weights = self.outcome(rows) != 0, self.weights(rows)
        sizes = [
            (int(each.sum()), self.count_persons(rows, each), int(effective_rows(power_sums(weights[each]))))
            for each in (has_event, ~has_event)
        ]
        return list(map(min, *sizes))

    def _prepared(self, rows: Rows, question: Question) -> Any:
        key = [np.asarray(question.get(name, 0)).tolist() for name in ("centre", "scale")]
        if rows.cache.get("scaling") != key:
            rows.cache.update(prepared=self.prepare(rows, self._design(rows, question)), scaling=key)
        return rows.cache["prepared"]

    def _design(self, rows: Rows, question: Question) -> Floats:
        shape = (len(self.terms),)
        centre, scale = question.checked("centre", shape), question.checked("scale", shape, low=1e-100)
        design = np.ones((len(self.terms), self.used(rows).sum()))
        for index, line in enumerate(self.design.lines(lambda name: self.values(rows, name)), self.has_intercept):
            design[index] = line
        design -= centre[:, None]
        design /= scale[:, None]
        return design

    def _reviewed(self, rows: Rows, question: Question) -> Floats:
        """A constant, the other terms, and `summed`."""
        terms = self._design(rows, question)[self.has_intercept :]
        return np.vstack([np.ones(terms.shape[1]), terms, *self.summed(rows, question).values()])

    def _review_sums(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        design, persons = self._reviewed(rows, question), self.persons(rows)
        sums = self._cell_counts(design[: self._width], self.outcome(rows), persons) if "basis" not in question else {}
        if summed := self.summed(rows, question):
            sums |= presence(question, varies=list(map(varies, summed.values())))
        return sums | design_review.contribute(
            design,
            question,
            self.table.min_count,
            stratified=self.is_stratified,
            has_events=self.informs(rows),
            compares_sites=not self.is_stratified and self.is_small_enough_to_diagnose,
            persons=persons,
            weights=rows.weights,
        )

    def _cell_counts(self, design: Floats, outcome: Floats, persons: NDArray[np.intp] | None) -> dict[str, ArrayLike]:
        """The rows without and with an event in each cell, unless the site alone has more cells than a saturated model.
        These counts then follow from the sums of the fit anyway."""
        (counts, distinct), left = np.zeros((2, 2, _CELLS), np.int64), np.arange(len(outcome))
        for _ in range(len(design)):
            if len(left):
                cell, equal = design[:, left[0]] + 0.0, left  # The addition removes negative zeros.
                for line, value in zip(design[1:], cell[1:], strict=True):
                    equal = equal[line[equal] == value]
                at, has_event = zlib.crc32(cell.tobytes()) % _CELLS, outcome[equal] != 0
                counts[:, at] += np.bincount(has_event, minlength=2)
                if persons is not None:
                    distinct[:, at] += np.bincount(np.unique(2 * persons[equal] + has_event) % 2, minlength=2)
                left = np.delete(left, left.searchsorted(equal))
        sums: dict[str, ArrayLike] = {"cell_counts": counts * (not len(left)), "ones": np.count_nonzero(outcome == 1)}
        return sums if persons is None else sums | {"cell_persons": distinct * (not len(left))}

    def _review(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        found = None
        if self.masked:  # Otherwise, each site has reviewed its own rows in `check`.
            found = design_review.advance(
                question, totals, self.table.min_count, int(question[MIN_SITES]), stratified=self.is_stratified
            )
        if "cell_counts" in totals and (problem := self._small_cell(totals)) is not None:
            return self.result(totals, [problem])
        if found is None:
            summed = self._summed_names(question)
            if summed and (names := list(compress(summed, self.of_few_sites(question, totals, "varies").flat))):
                what = f"varying values of {listed(names)}"
                return self.result(totals, [self.few_sites(question, "no model was fitted", what, names)])
            if design_review.varies_at_few_sites(totals, int(question[MIN_SITES])):
                question = question.replace(**{ONLY_POOLED: 1})
            return Question(**{name: each for name, each in question.items() if name not in design_review.STATE})
        if isinstance(found, Question):
            return found
        what, names = self._combination(found, question)
        if found.of_sites:
            return self.result(
                totals, [self.few_sites(question, "no model was fitted", f"some values of {what}", names)]
            )
        message = (
            f"fewer than {self.table.min_count} {self._units} make up nearly all of {what}, so no model was fitted: "
            "it would show their values; merge rare values or cells, correct or transform extreme values, or leave out "
            "a column"
        )
        return self.result(totals, [Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=names)])

    def _small_cell(self, totals: Arrays) -> Problem | None:
        """A model with a coefficient for each cell shows the events of each, whatever the coding."""
        counts = totals["cell_counts"]
        if counts.sum() < totals["rows"]:
            return None
        rank = newton.estimable(symmetric(totals["gram"])[: self._width, : self._width]).sum()
        if np.count_nonzero(counts.any(axis=0)) > rank or not self._shows_small_count(counts, totals):
            return None
        names = [each.name for each in self.variables]
        message = (
            f"a cell of {listed(names)} has fewer than {self.table.min_count} rows with one of the outcomes, and a "
            "model with a coefficient for each cell would show their number, so none was fitted"
        )
        return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=names)

    def _summed_names(self, question: Question) -> list[str]:
        return list(self.summed(Rows.empty([*self.columns, *self.also_required]), question))

    def _combination(self, finding: design_review.Finding, question: Question) -> tuple[str, list[str]]:
        """In words, and the names of its columns."""
        others = self._summed_names(question)
        columns = [[], *map(self.design.columns_of, self.design.terms), *([name] for name in others)]
        names = list(dict.fromkeys(name for some in compress(columns, finding.columns) for name in some))
        return ("a combination of " if len(names) > 1 else "") + listed(names), names

    @property
    def _width(self) -> int:
        """The terms with a constant."""
        return len(self.terms) + (not self.has_intercept)

    def _outcome_scaling(self, totals: Arrays) -> dict[str, Any]:
        return {} if self.has_events else {"outcome": rough_scale(int(totals["rows"]), totals["moments"][-1])}

    def _scaling(self, totals: Arrays) -> dict[str, Floats]:
        numbers = (each.name for each in self._described if each.is_number)
        moments, compound = dict(zip(numbers, totals["moments"], strict=True)), iter(totals.get("compound_moments", ()))
        sums = [next(compound) if term.entry else moments.get(term.column or "") for term in self.terms]
        pairs = [(0.0, 1.0) if each is None else rough_scale(int(totals["rows"]), each) for each in sums]
        return dict(zip(("centre", "scale"), np.array(pairs).T, strict=True))

    @property
    def _described(self) -> list[ColumnSpec]:
        """The outcome of a linear model is described like a term, after them."""
        return self.variables if self.has_events else [*self.variables, self.declared[named(self.spec.outcome)]]

    @property
    def _with_event(self) -> str:
        if not self.both_outcomes:
            return "with an event"
        return "with the rarer outcome of their site" if self.is_stratified else "with the rarer outcome"

    def _outcome_groups(self, totals: Arrays) -> list[int]:
        events = int(totals["events"])
        return [events] * self.has_events + [int(totals["rows"]) - events] * self.both_outcomes

    def _judged_outcomes(self, totals: Arrays) -> list[int]:
        """`_outcome_groups`, and the persons and the effective rows of these groups."""
        groups = self._outcome_groups(totals)
        effective = effective_rows(totals["outcome_weights"]) if "outcome_weights" in totals else ()
        return [
            *groups,
            *totals.get("outcome_persons", ())[: len(groups)],
            *effective,
            *totals.get("rarer_outcome", ()),
        ]

    @property
    def _units(self) -> str:
        """What minCount counts."""
        return "persons" if self.errors is Errors.CLUSTERED else "rows"

    def obstacle(self, question: Question, totals: Arrays) -> Problem | None:
        """Why no model may be fitted. Withholding single terms would not do, because sites see all coefficients."""
        min_count = self.table.min_count
        needed = len(self.terms) + 1 if min_count == 1 else _ROWS_PER_TERM * len(self.terms)
        if totals["rows"] < max(needed, min_count):
            return self.too_few_rows(needed)
        if totals.get("persons", totals["rows"]) < (needed := max(needed, min_count)):
            message = f"fewer than {needed} persons can be used, so there is no result"
            return Problem(reason=ProblemReason.TOO_FEW_ROWS, message=message)
        if min(self._judged_outcomes(totals), default=min_count) < min_count:
            count = "no" if min_count == 1 else f"fewer than {min_count}"
            units = "effective " * ("outcome_weights" in totals) + self._units
            message = f"there are {count} {units} {self._with_event}, so no model was fitted"
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)
        if names := list(self._rare(totals, min_count)):
            message = (
                f"fewer than {min_count} {self._units} have one of the values of {listed(names)}, so no model was "
                "fitted; merge rare values, or leave out the column"
            )
            return Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)
        if names := [each.name for each, counts in self.counts_of_levels(totals) if each.values and not counts[0]]:
            message = (
                f"no usable row has the first value of {listed(names)}, which is the reference, so no model was "
                "fitted; declare another value first"
            )
            return Problem(reason=ProblemReason.COLLINEAR, message=message, terms=names)
        if self._shows_small_cell(totals):
            name = self.variables[0].name
            message = (
                f"a value of '{name}' has fewer than {min_count} rows with one of the outcomes, and a model of this "
                "column alone would show their number, so none was fitted"
            )
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=[name])
        return None

    def _shows_small_cell(self, totals: Arrays) -> bool:
        """With a single category, estimates and standard errors show the events of each value. In every Glm of an
        outcome of 0 and 1, they show the other rows, too."""
        if len(self.variables) > 1 or totals["cross_table"].sum() < totals["rows"]:
            return False
        return self._shows_small_count(totals["cross_table"], totals)

    def _shows_small_count(self, cross_table: Counts, totals: Arrays) -> bool:
        others, events = cross_table
        is_share = self.spec.outcome is not None and self.spec.exposure is None and totals["ones"] == events.sum()
        others, events = totals.get("cell_persons", cross_table)
        return bool(self.small([events * (self.has_events or is_share), others * is_share]).any())

    def _rare(self, totals: Arrays, min_count: int) -> Iterator[str]:
        """Categories with a rare value, and numbers in which all but a few rows have the same code. Also
        interactions with a rare cell."""
        cells = (name.removeprefix("cells of ") for name in totals if name.startswith("cells of "))
        yield from (found := [name for name in cells if is_small(totals[f"cells of {name}"], min_count).any()])
        for column, counts in self.counts_of_levels(totals):
            is_rare = is_small(totals["rows"] - counts if column.is_number else counts, min_count).any()
            if is_rare and column.name not in found:
                yield column.name

    def counts_of_levels(self, totals: Arrays) -> Iterator[tuple[ColumnSpec, Counts]]:
        ends = np.cumsum([len(column.values or CODES) for column in self._described])
        return zip(self._described, np.split(totals["levels"], ends[:-1]), strict=True)

    def _names(self, chosen: NDArray[np.bool_]) -> list[str]:
        return [term.name for term, is_chosen in zip(self.terms, chosen, strict=True) if is_chosen]


def meat_of(scores: Floats, persons: NDArray[np.intp] | None) -> Floats:
    """The middle of the sandwich estimator. `scores`: shape (coefficients, rows). Those of a person are added first."""
    if persons is not None:
        scores = np.array([np.bincount(persons, line) for line in scores], np.float64)
    return scores @ scores.T


def _few_clusters(totals: Arrays) -> Iterator[Problem]:
    """Persons are counted by their effective number, because one with many rows leaves almost no residual."""
    names = [
        name.removeprefix(_CLUSTERS)
        for name, sums in totals.items()
        if name.startswith(_CLUSTERS) and is_small(effective_rows(sums), _FEWEST_CLUSTERS // 2).any()
    ]
    if effective_rows(totals["cluster_sizes"]) < _FEWEST_CLUSTERS:
        names, what = [], f"fewer than {_FEWEST_CLUSTERS} persons have most of the rows"
    elif names:
        what = f"fewer than {_FEWEST_CLUSTERS // 2} persons have most of the rows with a value of {listed(names)}"
    else:
        return
    message = f"{what}, so clustered errors tend to be too small"
    yield Problem(reason=ProblemReason.SMALL_SAMPLE, message=message, terms=names)


def _levels(column: ColumnSpec, values: Floats) -> Counts:
    if column.values is None:
        return code_counts(values)
    return np.bincount(values.astype(np.intp), minlength=len(column.values))


def _estimated(term: Term, estimate: float, error: float, freedom: int | None, has_ratio: bool) -> Term:
    reach = critical_value(freedom) * error
    values = {"estimate": estimate, "lower": estimate - reach, "upper": estimate + reach}
    ratios = zip(("ratio", "ratio_lower", "ratio_upper"), values.values(), strict=True)
    fields = {name: math.exp(value) for name, value in ratios if has_ratio and value < 709}
    p = two_sided_p(estimate / error, freedom) if error else None
    return term.model_copy(update={**values, **fields, "standard_error": error, "p": p})
