"""Builds the team's result of a regression, and withholds what would show a few persons or sites."""

from collections import Counter
from functools import cached_property, partial
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import HazardsTest, Problem, ProblemReason, RegressionResult, Term
from metisfl.disclosure import values as rules
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.analyses import Errors
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import (
    COUNTS_CELLS,
    MIN_SITES,
    BuiltIn,
    DisclosureRules,
    counts_sites,
    listed,
    power_sums,
    presence,
)
from metisfl_analyses.regression import diagnostics, newton, performance, subgroups
from metisfl_analyses.regression.cells import SmallCells, count_cells
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.cox import Hazards
from metisfl_analyses.regression.description import Description
from metisfl_analyses.regression.fit import parameters
from metisfl_analyses.regression.intervals import effect_fields
from metisfl_analyses.regression.model import MOST_DIAGNOSED, Estimates, RegressionModel
from metisfl_analyses.regression.stages import (
    Fitting,
    TermScaling,
)
from metisfl_analyses.regression.value_counts import ColumnCounts, ValueCounts

_SIGNIFICANT = 0.01


class RegressionResultBuilder(DisclosureRules):
    def __init__(self, analysis: BuiltIn, model: RegressionModel) -> None:
        super().__init__(analysis)
        self.model = model
        self.description = Description(model)

    def contribute(self, rows: Rows, stage: Fitting) -> dict[str, ArrayLike]:
        """Return the counts of a site that decide which numbers the result may show."""
        sums = self._counts_by_value(rows, stage)
        if COUNTS_CELLS in stage.question:
            sums |= count_cells(self.model, rows)
        if isinstance(self.model, Hazards) and self.model.has_diagnostics(stage):
            sums |= self._review_of_events(rows, stage.scaling)
        if self.spec.performance and stage.is_final:
            log_odds = stage.beta @ self.model.scaled_design(rows, stage.scaling)
            sums |= performance.contribute(self.analysis, self.model.outcome(rows), log_odds, stage.question)
        return sums

    def of_fit(self, stage: Fitting, totals: Arrays, fit: newton.Fit | None) -> RegressionResult:
        """Return the result of a fit. `fit` is None if it has not converged."""
        iterations = int(stage.question["iteration"])
        if fit is None:
            message = (
                f"the fit has not converged after {iterations} iterations; a term may predict the outcome "
                "perfectly, or have extreme values"
            )
            problem = Problem(reason=ProblemReason.NO_CONVERGENCE, message=message)
            return self.result(totals, [problem], iterations=iterations)
        needed_rows = parameters(totals, fit, self.model) + 1
        if totals["rows"] < needed_rows:
            return self.result(totals, [self.analysis.too_few_rows(needed_rows)])

        estimates = self.model.estimates(stage, totals, fit)
        if estimates.obstacle is not None:
            # The result of the corrected model may have to hide the events.
            return self.result(totals, [estimates.obstacle]).model_copy(update={"events": None})
        terms, problems = self._terms(stage, totals, estimates)
        fields = dict(estimates.fields)
        if fields.get("event_sum") and not self.shows_events(stage.question, totals):
            message = "the model is complete, but has no sum of events: it would show those of a few rows or sites"
            problems.append(Problem(reason=ProblemReason.COUNTS_WITHHELD, message=message))
            fields["event_sum"] = None

        is_finite = not (fit.unbounded & ~stage.coding.hidden).any()
        if is_finite and self.model.both_outcomes and any(term.estimate is None for term in terms):
            fields["predictor"] = np.linalg.solve(stage.coding.change, estimates.beta).tolist()
        if is_finite and isinstance(self.model, Hazards):
            fields["proportional_hazards"], test_problems = self._shown_tests(stage.coding, totals, estimates.tests)
            problems += test_problems
        if self.spec.subgroups is not None:
            cells = self._shown_counts(stage, totals)[0].get(self.spec.subgroups.by)
            fields |= subgroups.fields(self.model, stage, estimates, self.spec.subgroups, cells)
        if COUNTS_CELLS in stage.question:
            small = SmallCells(self.model, totals, self.min_count)
            of_small_cells = compress(terms[self.model.has_intercept :], small.of_terms(stage.coding))
            fields["small_cells"] = [
                *(term.name for term in of_small_cells if term.estimate is not None),
                *subgroups.of_small_cells(self.model, stage.coding, fields.get("subgroups", []), small),
            ]
        if self.spec.performance:
            fields["performance"], performance_problems = performance.shown(
                totals, self.min_count, on_training_rows=True
            )
            problems += performance_problems

        result = self.result(totals, [*problems, *estimates.problems], terms=terms, iterations=iterations, **fields)
        if stage.coding.rare_columns and len(self.analysis.variables) == 1:
            # The estimates of such a model give the events of all other values.
            return result.model_copy(
                update=dict.fromkeys(("events", "event_sum", "deviance", "log_likelihood", "performance"))
            )
        return result

    def result(self, totals: Arrays, problems: list[Problem], **fields: Any) -> RegressionResult:
        """Return the result with these problems and fields, and the counts of rows and events that may be shown."""
        events = int(totals["events"]) if self._shows_rows_with_event(totals) else None
        summary = self.analysis.summary(int(totals["rows"]), totals, problems)
        if "persons" in totals:
            fields["persons"] = self.analysis.shown(totals["persons"])
            if fields["persons"] is None:
                summary["rows"] = events = None
        return RegressionResult(**self.model.labels(totals), **summary, **fields, events=events)

    def shows_events(self, question: Question, totals: Arrays) -> bool:
        """Return whether the result may show the sum of all events.

        If a row can have several events, the sum is withheld when only a few rows or sites have more than one, because
        comparing it with the number of rows with an event would reveal theirs.
        """
        if self.model.is_count and not self.model.is_binary(totals):
            return not (
                self.analysis.small(totals["other_outcomes"])
                or self.analysis.of_few_sites(question, totals, "other_outcomes")
            )
        return self._shows_rows_with_event(totals)

    def _shows_rows_with_event(self, totals: Arrays) -> bool:
        rows = int(totals["rows"])
        events = int(totals["events"])
        if not self.model.has_events:
            return False
        revealed_counts = [rows, events, rows - events, *totals.get("outcome_persons", ())]
        return not self.analysis.small(revealed_counts).any()

    def _terms(self, stage: Fitting, totals: Arrays, estimates: Estimates) -> tuple[list[Term], list[Problem]]:
        """Return the terms with the estimates and counts that may be shown, and the problems that explain what is
        missing.
        """
        unknown, collinear_problems = diagnostics.collinear(self.model, stage, estimates, is_alone=False)
        coding = stage.coding
        errors = estimates.errors
        terms = list(coding.terms)
        for index in np.flatnonzero(~(unknown | estimates.fit.unbounded | coding.hidden)):
            fields = effect_fields(
                float(estimates.beta[index]), float(errors[index]), estimates.freedom, has_ratio=self.model.has_events
            )
            terms[index] = terms[index].model_copy(update=fields)
        terms, count_problems = self._with_counts(terms, stage, totals)
        # Even if the column's counts are withheld, this zero must explain why the term has no estimate.
        for index in np.flatnonzero(coding.dropped & ~coding.of_withheld):
            terms[index] = terms[index].model_copy(update={"rows": 0})
        return terms, [
            *self._rare_value_problems(coding),
            *collinear_problems,
            *diagnostics.faults(self.model, coding, estimates.fit, totals),
            *count_problems,
        ]

    def _rare_value_problems(self, coding: Coding) -> list[Problem]:
        """Return the problem that names the terms whose estimates are hidden because of a rare value, if any."""
        names = [coding.terms[index].name for index in np.flatnonzero(coding.rare)]
        if not names:
            return []
        message = (
            f"no estimate is shown for {listed(names)}: it would rest on fewer than {self.min_count} persons; the "
            f"other estimates are still adjusted for {listed(coding.rare_columns)}; these persons' outcomes may follow "
            "if the other values are subtracted from the totals of another result, so merge the value with another one "
            "before you share both"
        )
        return [Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)]

    @cached_property
    def _counted_columns(self) -> list[ColumnSpec]:
        """The columns for whose values the result may show counts.

        There are none with clustered errors, where a count of rows could reveal a few persons. There are also none with
        interactions, whose coefficients would turn the counts into those of their cells. But `subgroups` counts its
        cells themselves.
        """
        design = self.model.design
        if self.model.errors is Errors.CLUSTERED:
            return []
        if self.spec.subgroups is not None:
            return subgroups.counted_columns(design, self.spec.subgroups)
        return [] if design.interactions else design.plain

    def _counts_by_value(self, rows: Rows, stage: Fitting) -> dict[str, ArrayLike]:
        """Return a site's counts for each value of the columns."""
        if "by_value" not in rows.cache:
            rows.cache["by_value"] = self._count_values(rows, stage.scaling)
        counts = rows.cache["by_value"]
        checked_counts = {name: counts[name] for name in ("by_value", "other_outcomes") if name in counts}
        return {**counts, **presence(stage.question, **checked_counts)}

    def _count_values(self, rows: Rows, scaling: TermScaling) -> dict[str, ArrayLike]:
        """Count a site's rows and events for each value of the columns, and its persons whose outcome is not 0 or 1."""
        outcome = self.model.outcome(rows)
        columns = [term.column for term in self.model.terms]
        scaled = dict(zip(columns, self.model.scaled_design(rows, scaling), strict=True))
        values_of = partial(self.analysis.values, rows)
        values = []
        for column in self._counted_columns:
            if self.spec.subgroups is not None and column.name == self.spec.subgroups.by:
                values.append(subgroups.cells_of_rows(self.model.design, self.spec.subgroups, values_of))
            else:
                values.append(scaled[column.name] if column.is_number else values_of(column.name))
        sums: dict[str, ArrayLike] = {}
        if values:
            sums |= ValueCounts(self._counted_columns).contribute(
                values, outcome, self.min_count, is_count=self.model.is_count
            )
        sums["other_outcomes"] = self.model.count_persons(rows, (outcome != 0) & (outcome != 1))
        return sums

    def _shown_counts(self, stage: Fitting, totals: Arrays) -> tuple[dict[str, ColumnCounts], set[str]]:
        """Return the counts that may be shown by column, and the columns whose exact counts are withheld."""
        if "by_value" not in totals:
            return {}, set()
        question = stage.question
        coding = stage.coding
        counts = ValueCounts(self._counted_columns)
        min_count = self.min_count
        at_few_sites = self.analysis.of_few_sites(question, totals, "by_value")
        with_events = self.shows_events(question, totals)
        is_binary = self.model.is_binary(totals)

        # The pair says whether the result reveals each value's rows without an event, and its rows with one. A linear
        # model of an outcome of 0 and 1 reveals both. The sum of a count does not reveal the rows without an event.
        is_revealed = (is_binary or (self.model.is_count and not with_events), is_binary or self.model.is_count)
        withheld = counts.withheld(totals, min_count, at_few_sites, is_revealed)
        counts_by_column = dict(counts.counted(totals, with_events=with_events))
        withheld |= {
            column.name for column in self._counted_columns if column.values and column.name in coding.rare_columns
        }
        withheld |= coding.withheld.keys()

        cells = totals["by_value"]
        at_few_sites = np.broadcast_to(at_few_sites, cells.shape)
        for column, column_cells, column_at_few_sites in zip(
            self._counted_columns, counts.split(cells), counts.split(at_few_sites), strict=True
        ):
            if column.name in withheld:
                exact = counts_by_column[column.name]
                counts_by_column[column.name] = exact.rounded(column_cells, column_at_few_sites, min_count)
        return counts_by_column, withheld

    def _with_counts(self, terms: list[Term], stage: Fitting, totals: Arrays) -> tuple[list[Term], list[Problem]]:
        """Return the terms with the rows and events of their values, and a problem if any counts are rounded or
        hidden. With `subgroups`, only the subgroups have counts.
        """
        if "by_value" not in totals or self.spec.subgroups is not None:
            return terms, []
        question = stage.question
        counts_by_column, withheld = self._shown_counts(stage, totals)
        fields_by_value = {}
        for column in self._counted_columns:
            reference = stage.coding.reference(column.name)
            for index, value in enumerate(column.values or ()):
                fields_by_value[column.name, value] = counts_by_column[column.name].fields(index, reference)
        terms = [term.model_copy(update=fields_by_value.get((term.column or "", term.value or ""))) for term in terms]

        names = [column.name for column in self.analysis.variables if column.name in withheld]
        if not names:
            return terms, []
        or_few_sites = f", or a count of fewer than {question[MIN_SITES]} sites" if counts_sites(question) else ""
        message = (
            f"the counts of {listed(names)} are rounded or hidden: together with the model, exact ones could "
            f"show a count below {self.min_count}{or_few_sites}"
        )
        return terms, [Problem(reason=ProblemReason.COUNTS_WITHHELD, message=message, terms=names)]

    def _review_of_events(self, rows: Rows, scaling: TermScaling) -> dict[str, ArrayLike]:
        """Return the sums with which the terms are reviewed in the rows with an event. A person counts once.

        These are a histogram and power sums for each term and each category's reference value, and the number of
        persons in each group of an interaction. The test of a term that only a few events have, or lack, would tell
        when these happened.
        """
        event_rows = np.flatnonzero(self.model.outcome(rows))
        persons = self.model.persons(rows)
        if persons is not None:
            _, first_of_each_person = np.unique(persons[event_rows], return_index=True)
            event_rows = event_rows[first_of_each_person]

        reviewed = list(self.model.scaled_design(rows, scaling)[:, event_rows])
        # A category's first value has no term, so it gets an indicator of its own.
        for column in self.analysis.variables:
            if column.values:
                is_reference = self.analysis.values(rows, column.name)[event_rows] == 0
                reviewed.append(1.0 * is_reference)

        sums: dict[str, ArrayLike] = {
            "event_cells": np.array([rules.histogram(line) for line in reviewed]),
            "event_powers": np.array([power_sums(line) for line in reviewed]),
        }
        if self.model.design.interactions:  # Some of their cells have no term of their own.
            sums["event_groups"] = self._events_in_interactions(rows)
        return sums

    def _events_in_interactions(self, rows: Rows) -> list[int]:
        """Return the number of persons with an event in each group of each interaction."""
        design = self.model.design
        has_event = self.model.outcome(rows) != 0
        counts: list[int] = []
        for name, groups in design.groups(lambda column: self.analysis.values(rows, column)):
            if name in design.interactions:
                counts.extend(self.model.count_persons(rows, group & has_event) for group in groups)
        return counts

    def _shown_tests(
        self, coding: Coding, totals: Arrays, tests: list[HazardsTest]
    ) -> tuple[list[HazardsTest], list[Problem]]:
        """Return the tests that may be shown, and their problems. The test of all terms is shown if any other is."""
        if not self.model.is_small_enough_to_diagnose:
            return [], [_not_tested([], f"it has more than {MOST_DIAGNOSED} terms")]
        entries = [test.term for test in tests if test.term]
        sparse = self._entries_of_few_events(coding, totals, entries)
        if not sparse:
            return tests, _not_proportional(tests)
        cause = f"fewer than {self.min_count} events dominate a term, and the test would show when they happened"
        if sparse == entries:
            return [], [_not_tested([], cause)]
        tests = [test for test in tests if test.term not in sparse]
        return tests, [_not_tested(sparse, cause), *_not_proportional(tests)]

    def _entries_of_few_events(self, coding: Coding, totals: Arrays, entries: list[str]) -> list[str]:
        """Return the entries of `terms` whose test of proportional hazards would rest on a few events.

        A category can be tested if two of its values have enough events.
        """
        if self.analysis.small(totals.get("event_groups", 0)).any():
            return entries
        categories = [column.name for column in self.analysis.variables if column.values]
        # The lines are those of `_review_of_events`: the terms, and then the reference of each category.
        entry_of_line = [*(term.entry or term.column for term in coding.terms), *categories]
        with_few_events = set()
        testable_values = Counter[str | None]()
        for line_entry, cells, powers in zip(entry_of_line, totals["event_cells"], totals["event_powers"], strict=True):
            if rules.shows_few_rows(cells, rules.squares_of(cells.sum(), powers), self.min_count):
                with_few_events.add(line_entry)
            elif line_entry in categories and powers[0] > 0:  # Some events have this value.
                testable_values[line_entry] += 1
        return [entry for entry in entries if entry in with_few_events and testable_values[entry] < 2]


def _not_tested(names: list[str], cause: str) -> Problem:
    which = f" for {listed(names)}" if names else ""
    message = f"the model has no test of proportional hazards{which}: {cause}"
    return Problem(reason=ProblemReason.HAZARDS_NOT_TESTED, message=message, terms=names)


def _not_proportional(tests: list[HazardsTest]) -> list[Problem]:
    """Return a problem if the tests show that the hazards are not proportional, and otherwise an empty list."""

    # Among many terms, the global test can miss a single one. So each term's own test also counts, with Bonferroni's
    # correction.
    def is_significant(test: HazardsTest) -> bool:
        comparisons = len(tests) - 1 if test.term else 1
        return test.p * comparisons < _SIGNIFICANT

    if not any(map(is_significant, tests)):
        return []
    names = [test.term for test in tests if test.term and test.p < 0.05]
    ratios = f"the ratios of {listed(names)}" if names else "the ratios"
    message = (
        f"the hazards are not proportional, so {ratios} are averages over the follow-up; compare the curves, or "
        "analyse a shorter follow-up"
    )
    return [Problem(reason=ProblemReason.NOT_PROPORTIONAL, message=message, terms=names)]
