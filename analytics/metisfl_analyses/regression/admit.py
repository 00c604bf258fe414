"""Decides whether a model may be fitted without revealing a few persons or sites.

Filtering the result would not be enough, because sites see the coefficients during the fit.
"""

import zlib
from collections.abc import Iterator, Mapping
from itertools import compress
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, ProblemReason
from metisfl.disclosure.counts import is_small
from metisfl.disclosure.sites import varies
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows, refuse_small
from metisfl.spec.analyses import Errors
from metisfl_analyses.built_in import (
    MIN_SITES,
    BuiltIn,
    Counts,
    DisclosureRules,
    Floats,
    counts_sites,
    effective_rows,
    listed,
    presence,
    symmetric,
    triangle,
    without,
)
from metisfl_analyses.regression import design_review, newton
from metisfl_analyses.regression.cells import SmallCells, count_cells
from metisfl_analyses.regression.coding import ABSENT, COMMON, RARE, Coding
from metisfl_analyses.regression.description import Description
from metisfl_analyses.regression.model import RegressionModel
from metisfl_analyses.regression.piecewise import AT_RISK, PiecewiseCox
from metisfl_analyses.regression.stages import (
    ONLY_POOLED,
    ReviewingDesign,
    TermScaling,
    scaling_of,
)

ROWS_PER_TERM = 3
"""The fewest rows for each term. With fewer, the sums come close to showing the rows. DataSHIELD has the same limit."""

_CELLS = 4096
"""The number of cells in which equal rows of a design are counted. A hash chooses the cell."""


class RegressionAdmission(DisclosureRules):
    def __init__(self, analysis: BuiltIn, model: RegressionModel) -> None:
        super().__init__(analysis)
        self.model = model
        self.description = Description(model)

    def check(self, rows: Rows, min_count: int) -> None:
        """Apply the disclosure rules to a site's own rows if its answers are not masked.

        Raises AnalysisError if its sums would reveal a few rows.
        """
        if not self.analysis.masked and min_count > 1:
            self._check_alone(rows, min_count)

    def allows_own_estimates(self, rows: Rows, coding: Coding) -> NDArray[np.bool_]:
        """Return a mask of the terms, without the intercept, whose estimates from a site's rows alone may leave it.

        The rules on persons must allow that model, and the term must rest on no small cell. Consent waives neither.
        """
        small = SmallCells(self.model, count_cells(self.model, rows), self.min_count).of_terms(coding)
        return ~small & self._allows_own_model(rows)

    def _allows_own_model(self, rows: Rows) -> bool:
        if self.min_count == 1:
            return True
        try:
            self._check_alone(rows, self.min_count)
        except AnalysisError:
            return False
        sums = self._own_description(rows)
        design = self._reviewed_design(rows, self._own_scaling(sums))
        cells = self._cell_counts(design[: self._width], self.model.outcome(rows), self.model.persons(rows))
        sums |= {name: np.asarray(counts) for name, counts in cells.items()} | {"gram": triangle(design @ design.T)}
        coding = Coding(self.model.design, {}, has_intercept=self.model.has_intercept)
        return not self._shows_small_cell(sums, coding) and self._small_cell(sums, coding) is None

    def _own_description(self, rows: Rows) -> dict[str, NDArray[Any]]:
        sums = self.description.counts(rows) | self.description.describe(rows)
        return {name: np.asarray(value) for name, value in sums.items()}

    def _own_scaling(self, site_sums: Arrays) -> TermScaling:
        scales = Question(**self.description.scaling(site_sums), **self.description.outcome_scaling(site_sums))
        return scaling_of(scales, len(self.model.terms))

    def _check_alone(self, rows: Rows, min_count: int) -> None:
        """Raise AnalysisError if the sums of these rows alone would reveal a few of them."""
        site_sums = self._own_description(rows)
        unit_count = site_sums.get("persons", site_sums["rows"])
        needed = ROWS_PER_TERM * len(self.model.terms)
        refuse_small(unit_count, needed, f"usable {self._units} ({ROWS_PER_TERM} for each term)")
        refuse_small(self._outcome_sizes(site_sums), min_count, f"{self._units} with one of the outcomes")
        if rare_names := list(self._names_with_rare_values(site_sums, min_count)):
            # The count of 1 stands for any small count, so this always raises.
            refuse_small(1, min_count, f"{self._units} with a value of {listed(rare_names, 'or')}")

        # Run the design review on these rows alone.
        if site_sums["rows"]:
            scaling = self._own_scaling(site_sums)
            design = self._reviewed_design(rows, scaling)
            if finding := design_review.of_own_rows(design, min_count, self.model.persons(rows), rows.weights):
                combination, _ = self._combination(finding, scaling)
                refuse_small(1, min_count, f"{self._units} that dominate {combination}")

    def survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return the flags with which a site tells, in the first sum, to which outcome groups it contributes."""
        counts = {name: np.asarray(count) for name, count in self.description.counts(rows).items()}
        adds_to_sums = not self.model.is_stratified or self.model.informs(rows)
        return presence(question, outcomes=np.array(self.model.outcome_groups(counts)) * adds_to_sums)

    def obstacle(self, question: Question, totals: Arrays, coding: Coding) -> Problem | None:
        """Return why no model may be fitted, or None if one may."""
        min_count = self.min_count
        needed = len(self.model.terms) + 1 if min_count == 1 else ROWS_PER_TERM * len(self.model.terms)
        if totals["rows"] < max(needed, min_count):
            return self.analysis.too_few_rows(needed)
        needed = max(needed, min_count)
        if totals.get("persons", totals["rows"]) < needed:
            message = f"fewer than {needed} persons can be used, so there is no result"
            return Problem(reason=ProblemReason.TOO_FEW_ROWS, message=message)

        if min(self._outcome_sizes(totals), default=min_count) < min_count:
            count = "no" if min_count == 1 else f"fewer than {min_count}"
            units = f"effective {self._units}" if "outcome_weights" in totals else self._units
            message = f"there are {count} {units} {self.model.with_event}, so no model was fitted"
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)

        # Rare values are tolerated only if some term besides the intercept still has an estimate to show.
        has_no_estimate = coding.hidden | coding.dropped
        shows_an_effect = not has_no_estimate[self.model.has_intercept :].all()
        tolerated = coding.rare_columns if shows_an_effect else []
        if coding.withheld:
            if not self._has_other_subgroups(totals, coding):
                message = (
                    f"a subgroup has a group with fewer than {min_count} {self._units}, in all or with one of the "
                    "outcomes, and no other one can be shown without revealing it, so no model was fitted; merge "
                    "subgroups"
                )
                return Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=list(coding.withheld))
            tolerated = [*coding.rare_columns, *coding.withheld, *self.model.design.interactions]
        names = [name for name in self._names_with_rare_values(totals, min_count) if name not in tolerated]
        if names:
            message = (
                f"fewer than {min_count} {self._units} have one of the values of {listed(names)}, so no model was "
                "fitted; merge rare values, or leave out the column"
            )
            return Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=names)

        if self._shows_small_cell(totals, coding):
            name = self.analysis.variables[0].name
            message = (
                f"a value of '{name}' has fewer than {min_count} rows with one of the outcomes, and a model of this "
                "column alone would reveal that count, so none was fitted"
            )
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=[name])
        return None

    def _has_other_subgroups(self, totals: Arrays, coding: Coding) -> bool:
        """Return whether any rows are in a subgroup that is not withheld."""
        rows = {column.name: counts for column, counts in self.description.counts_of_levels(totals)}
        return all(rows[name][~withheld].any() for name, withheld in coding.withheld.items())

    def coding(self, totals: Arrays, withheld: Mapping[str, NDArray[np.bool_]]) -> Coding:
        """Return the coding of the model's columns, which marks their values as common, absent or rare.

        A rare value can stay in the model, with its coefficient hidden, if its column is in no interaction or spline.
        Any other rare value is reported by `obstacle`, and prevents the fit, unless it is among the `withheld`
        subgroups.
        """
        design = self.model.design
        compound_columns = {name for term in design.terms if term.entry for name in design.columns_of(term)}
        states = {}
        for column, rows in self.description.counts_of_levels(totals):
            persons = totals.get(f"cells of {column.name}", rows)
            value_states = np.select([rows == 0, self.analysis.small(persons)], [ABSENT, RARE], COMMON)
            if column.name in withheld:
                value_states[value_states == RARE] = COMMON
            if column.name not in design.columns or COMMON not in value_states:
                continue

            if RARE in value_states:
                needs_coding = column.name not in compound_columns
                if column.is_number:
                    needs_coding &= self._is_nearly_one_code(rows, totals)
            elif column.is_number:
                needs_coding = False
            else:
                # A category with a single value stays as declared, so that the fit reports it as a constant term.
                has_several_values = bool(np.count_nonzero(rows) > 1)
                needs_coding = ABSENT in value_states and has_several_values

            if needs_coding:
                states[column.name] = value_states
        return Coding(design, states, has_intercept=self.model.has_intercept, withheld=withheld)

    def _is_nearly_one_code(self, rows_by_code: Counts, totals: Arrays) -> bool:
        """Return whether a numeric column has only CODES, and all but a few of its rows have the same one."""
        if rows_by_code.sum() != totals["rows"]:
            return False
        exceptions = rows_by_code.sum() - rows_by_code.max()
        return bool(self.analysis.small(exceptions))

    def outcomes_of_few_sites(self, question: Question, totals: Arrays) -> Problem | None:
        """Return the problem if too few sites have rows in one of the outcome groups, and otherwise None."""
        if self.analysis.of_few_sites(question, totals, "outcomes").any():
            return self.analysis.few_sites(question, "no model was fitted", f"rows {self.model.with_event}")
        return None

    def start_of_review(self, question: Question) -> Mapping[str, int]:
        """Return the arrays that start the design review, or none if no rule needs it."""
        if counts_sites(question) or self.min_count > 1:
            return design_review.START
        return {}

    def review_sums(self, rows: Rows, stage: ReviewingDesign) -> dict[str, ArrayLike]:
        """Return a site's sums for one step of the design review. The first step also has the `_cell_counts`."""
        design = self._reviewed_design(rows, stage.scaling)
        persons = self.model.persons(rows)
        sums: dict[str, ArrayLike] = {}
        if stage.is_first:
            sums = self._cell_counts(design[: self._width], self.model.outcome(rows), persons)
        if summed := self.model.summed(rows, stage.scaling):
            sums |= presence(stage.question, varies=list(map(varies, summed.values())))
        return sums | design_review.contribute(
            design,
            stage.question,
            self.min_count,
            stratified=self.model.is_stratified,
            has_events=self.model.informs(rows),
            compares_sites=not self.model.is_stratified and self.model.is_small_enough_to_diagnose,
            persons=persons,
            weights=rows.weights,
        )

    def review(self, stage: ReviewingDesign, totals: Arrays) -> Question | Problem:
        """Advance the design review, and return its next question, the first question of the fit, or why there is no
        model.
        """
        question = stage.question
        review_outcome = None
        unshown = self._unshown(stage)
        if self.analysis.masked:  # Otherwise, each site has reviewed its own rows in `check`.
            review_outcome = design_review.advance(
                question, totals, self.min_count, int(question[MIN_SITES]), unshown, stratified=self.model.is_stratified
            )
        if "cell_counts" in totals and (problem := self._small_cell(totals, stage.coding)) is not None:
            return problem

        if review_outcome is None:
            return self._end_review(stage, totals, unshown)
        if isinstance(review_outcome, Question):
            return review_outcome

        # The review has found a combination of columns that a few sites or a few rows dominate.
        combination, names = self._combination(review_outcome, stage.scaling)
        if review_outcome.of_sites:
            return self.analysis.few_sites(question, "no model was fitted", f"some values of {combination}", names)
        message = (
            f"fewer than {self.min_count} {self._units} dominate {combination}, so no model was fitted: "
            "it would show their values; merge rare values or cells, correct or transform extreme values, or leave out "
            "a column"
        )
        return Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=names)

    def _end_review(self, stage: ReviewingDesign, totals: Arrays, unshown: design_review.Unshown) -> Question | Problem:
        """Return the first question of the fit, unless a number whose sum the result shows varies at too few sites."""
        question = stage.question
        summed = self._summed_names(stage.scaling)
        if summed:
            names = list(compress(summed, self.analysis.of_few_sites(question, totals, "varies").flat))
            if names:
                what = f"varying values of {listed(names)}"
                return self.analysis.few_sites(question, "no model was fitted", what, names)
        if design_review.varies_at_few_sites(question, totals, int(question[MIN_SITES]), unshown):
            question = question.replace(**{ONLY_POOLED: 1})
        return without(question, *design_review.STATE)

    def _unshown(self, stage: ReviewingDesign) -> design_review.Unshown:
        """Return the parts of the `_reviewed_design` for which the result has no coefficient."""
        summed_count = len(self._summed_names(stage.scaling))
        rare = stage.coding.rare_combinations(stage.scaling.centre, stage.scaling.scale)
        # The padding stands for the leading constant and the trailing `summed` numbers, which are never dropped.
        dropped = np.pad(stage.coding.dropped[self.model.has_intercept :], (1, summed_count))
        return design_review.Unshown(dropped, np.pad(rare, ((0, 0), (0, summed_count))))

    def _reviewed_design(self, rows: Rows, scaling: TermScaling) -> Floats:
        """Return the design that is reviewed: a constant, the other terms, and the model's `summed` numbers."""
        terms = self.model.scaled_design(rows, scaling)[self.model.has_intercept :]
        return np.vstack([np.ones(terms.shape[1]), terms, *self.model.summed(rows, scaling).values()])

    def _summed_names(self, scaling: TermScaling) -> list[str]:
        """Return the names of the numbers that `RegressionModel.summed` adds to the reviewed design."""
        return list(self.model.summed(Rows.empty([*self.analysis.columns, *self.analysis.also_required]), scaling))

    def _combination(self, finding: design_review.Finding, scaling: TermScaling) -> tuple[str, list[str]]:
        """Return a finding's combination in words, and the names of its columns."""
        summed = self._summed_names(scaling)
        # The table's columns behind each line of the `_reviewed_design`. Its constant has none.
        sources = [[], *map(self.model.design.columns_of, self.model.design.terms), *([name] for name in summed)]
        involved = compress(sources, finding.columns)
        names = list(dict.fromkeys(name for columns in involved for name in columns))
        if len(names) > 1:
            return f"a combination of {listed(names)}", names
        return listed(names), names

    def _cell_counts(self, design: Floats, outcome: Floats, persons: NDArray[np.intp] | None) -> dict[str, ArrayLike]:
        """Count a site's rows without and with an event in each cell, which is a set of rows with equal terms.

        All counts are 0 if the site alone has more cells than the model has terms, because the model then cannot be
        saturated. For a saturated model, the counts reveal nothing that the sums of the fit would not.
        """
        row_counts = np.zeros((2, _CELLS), np.int64)
        person_counts = np.zeros((2, _CELLS), np.int64)
        uncounted = np.arange(len(outcome))
        # Each pass counts one cell: that of the first uncounted row.
        for _ in range(len(design)):
            if not len(uncounted):
                break
            cell = design[:, uncounted[0]] + 0.0  # The addition removes negative zeros.
            in_cell = uncounted
            for line, value in zip(design[1:], cell[1:], strict=True):
                in_cell = in_cell[line[in_cell] == value]

            slot = zlib.crc32(cell.tobytes()) % _CELLS
            has_event = outcome[in_cell] != 0
            row_counts[:, slot] += np.bincount(has_event, minlength=2)
            if persons is not None:
                # Each pair of a person and an outcome counts once. The lowest bit of its number is the outcome.
                pairs = np.unique(2 * persons[in_cell] + has_event)
                person_counts[:, slot] += np.bincount(pairs % 2, minlength=2)
            uncounted = np.delete(uncounted, uncounted.searchsorted(in_cell))

        is_complete = not len(uncounted)
        sums: dict[str, ArrayLike] = {"cell_counts": row_counts * is_complete, "ones": np.count_nonzero(outcome == 1)}
        if persons is not None:
            sums["cell_persons"] = person_counts * is_complete
        return sums

    def _small_cell(self, totals: Arrays, coding: Coding) -> Problem | None:
        """Return the problem if the model has a coefficient for each cell, and so shows a small count of events."""
        counts = totals["cell_counts"]
        if counts.sum() < totals["rows"]:  # A site has more cells than the model has terms.
            return None
        if coding.withheld and len(self.analysis.variables) == 2:  # The other subgroups have no small cell.
            return None
        rank = newton.estimable(symmetric(totals["gram"])[: self._width, : self._width]).sum()
        has_more_cells_than_terms = np.count_nonzero(counts.any(axis=0)) > rank
        if has_more_cells_than_terms or not self._shows_small_count(counts, totals, coding):
            return None
        names = [column.name for column in self.analysis.variables]
        message = (
            f"a cell of {listed(names)} has fewer than {self.min_count} rows with one of the outcomes, and a "
            "model with a coefficient for each cell would reveal that count, so none was fitted"
        )
        return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=names)

    @property
    def _width(self) -> int:
        """The number of terms, including a constant."""
        return len(self.model.terms) + (not self.model.has_intercept)

    def _outcome_sizes(self, totals: Arrays) -> list[int]:
        """Return the sizes of the outcome groups, each of which must reach minCount.

        A group is measured in rows, and also in persons and effective rows if `totals` has them. A stratified model
        with two outcomes adds the counts in `rarer_outcome`.
        """
        groups = self.model.outcome_groups(totals)
        effective = effective_rows(totals["outcome_weights"]) if "outcome_weights" in totals else ()
        return [
            *groups,
            *totals.get("outcome_persons", ())[: len(groups)],
            *effective,
            *totals.get("rarer_outcome", ()),
        ]

    @property
    def _units(self) -> str:
        """The unit that minCount counts, for messages: "persons" with clustered errors, and otherwise "rows"."""
        return "persons" if self.model.errors is Errors.CLUSTERED else "rows"

    def _shows_small_cell(self, totals: Arrays, coding: Coding) -> bool:
        """Return whether a model of a single category would show a small count.

        Its estimates and standard errors show the events of each value. In every Glm of an outcome of 0 and 1, they
        show the other rows, too.
        """
        if len(self.analysis.variables) > 1 or totals["cross_table"].sum() < totals["rows"]:
            return False
        return self._shows_small_count(totals["cross_table"], totals, coding)

    def _shows_small_count(self, cross_table: Counts, totals: Arrays, coding: Coding) -> bool:
        """Return whether a model with a coefficient for each cell would reveal a small count.

        `cross_table` has the shape (2, cells): the rows without an event, and those with one.
        """
        _, event_rows = cross_table
        # With an outcome of 0 and 1, the model estimates shares, which also reveal the rows without an event.
        is_share = self.spec.outcome is not None and self.spec.exposure is None and totals["ones"] == event_rows.sum()

        cells = totals.get("cell_persons", cross_table)
        if coding.rare_columns:  # The result has no coefficient for these cells.
            cells = cells[:, ~self.analysis.small(cells.sum(axis=0))]
        others, events = cells
        revealed_events = events * (self.model.has_events or is_share)
        revealed_others = others * is_share
        return bool(self.analysis.small([revealed_events, revealed_others]).any())

    def _names_with_rare_values(self, totals: Arrays, min_count: int) -> Iterator[str]:
        """Yield the names of the columns and interactions that have a value or cell with fewer than `min_count` rows.

        A numeric column is included if all but a few of its rows have the same one of CODES.
        """
        names_with_cells = (name.removeprefix("cells of ") for name in totals if name.startswith("cells of "))
        with_small_cell = [name for name in names_with_cells if is_small(totals[f"cells of {name}"], min_count).any()]
        yield from with_small_cell
        for column, counts in self.description.counts_of_levels(totals):
            # For a numeric column, the rows that differ from each code are counted.
            counts_to_check = totals["rows"] - counts if column.is_number else counts
            is_rare = is_small(counts_to_check, min_count).any()
            if is_rare and column.name not in with_small_cell:
                yield column.name


class PiecewiseAdmission(RegressionAdmission):
    """Decides whether a Cox model with a shared baseline may be fitted.

    It also checks the events and the persons at risk in each piece of the baseline, because the sums of the fit reveal
    them.
    """

    model: PiecewiseCox

    def _check_alone(self, rows: Rows, min_count: int) -> None:
        super()._check_alone(rows, min_count)
        refuse_small(self.model.piece_counts(rows), min_count, "events or persons at risk in a piece of the baseline")
        for name, counts in self.model.persons_at_risk(rows).items():
            refuse_small(counts, min_count, f"persons with a value of '{name}' in a piece of the baseline")

    def survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        return super().survey(rows, question) | presence(question, pieces=self.model.piece_counts(rows)[0])

    def obstacle(self, question: Question, totals: Arrays, coding: Coding) -> Problem | None:
        """Return why no model may be fitted, also if a piece of the baseline has too few events, persons or sites."""
        if (problem := super().obstacle(question, totals, coding)) is not None:
            return problem

        lacks_events = (totals["piece_events"] < self.min_count) | (totals["piece_times"] <= 0)
        if lacks_events.any():
            count = "no" if self.min_count == 1 else f"fewer than {self.min_count}"
            piece = self.model.piece_name(lacks_events)
            message = f"{piece} has {count} events, so no model was fitted; remove one of its cuts"
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)

        for name in (key.removeprefix(AT_RISK) for key in totals if key.startswith(AT_RISK)):
            few_at_risk = self.analysis.small(totals[AT_RISK + name])  # The shape is (values, pieces).
            if name in coding.rare_columns:
                # A value that is rare from the first piece on already has its coefficient hidden.
                few_at_risk = few_at_risk[~few_at_risk[:, 0]]
            small_pieces = np.asarray(few_at_risk.any(axis=0))
            if small_pieces.any():
                message = (
                    f"{self.model.piece_name(small_pieces)} has fewer than {self.min_count} persons with a value of "
                    f"'{name}', so no model was fitted: its sums would show their times; merge values, or remove the "
                    "cut at its start"
                )
                return Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=[name])

        at_few_sites = self.analysis.of_few_sites(question, totals, "pieces")
        if at_few_sites.any():
            return self.analysis.few_sites(
                question, "no model was fitted", f"events in {self.model.piece_name(at_few_sites)}"
            )
        return None
