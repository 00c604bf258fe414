"""Computes the counts and moments of a model's columns for the first query. It applies no disclosure thresholds."""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.extensions.analysis import Arrays, Rows
from metisfl.spec.analyses import Errors
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import (
    CODES,
    Counts,
    Floats,
    code_counts,
    effective_rows,
    named,
    power_sums,
    rough_scale,
)
from metisfl_analyses.regression.model import RegressionModel


class Description:
    def __init__(self, model: RegressionModel) -> None:
        self.model = model
        self.reader = model.reader
        self.spec = model.spec

    @property
    def described(self) -> list[ColumnSpec]:
        """The model's columns. The outcome of a linear model is described like a term, and comes last."""
        if self.model.has_events:
            return self.reader.variables
        return [*self.reader.variables, self.reader.declared[named(self.spec.outcome)]]

    def counts(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return the counts of rows and events. Sites repeat them in every answer, as no question may hold counts."""
        if "counts" not in rows.cache:
            outcome = self.model.outcome(rows)
            events = np.count_nonzero(outcome) if self.model.has_events else 0
            rows.cache["counts"] = {"rows": len(outcome), "left_out": self.reader.left_out(rows), "events": events}
            if self.model.errors is Errors.CLUSTERED:
                left_out_persons = () if rows.persons is None else np.unique(rows.persons[~self.reader.used(rows)])
                rows.cache["counts"] |= {
                    "persons": self.model.count_persons(rows, np.ones(len(outcome), np.bool_)),
                    "outcome_persons": [
                        self.model.count_persons(rows, group) for group in (outcome != 0, outcome == 0)
                    ],
                    "left_out_persons": len(left_out_persons) + rows.incomplete_persons,
                }
            if self.model.is_stratified and self.model.both_outcomes:
                rows.cache["counts"]["rarer_outcome"] = self._rarer_outcome(rows)
        return dict(rows.cache["counts"])

    def describe(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return a site's counts and moments for the first query.

        `levels` counts each value of the categories, and each of CODES in the numeric columns.
        """
        columns = [(column, self.reader.values(rows, column.name)) for column in self.described]
        sums: dict[str, ArrayLike] = {
            "levels": np.concatenate([_level_counts(column, values) for column, values in columns]),
            "moments": np.array([power_sums(values) for column, values in columns if column.is_number]).reshape(-1, 2),
        }
        if len(self.reader.variables) == 1:
            (column, values) = columns[0]
            outcome = self.model.outcome(rows)
            sums["cross_table"] = np.array(
                [_level_counts(column, values[chosen]) for chosen in (outcome == 0, outcome != 0)]
            )
            sums["ones"] = np.count_nonzero(outcome == 1)
        return sums | self._further_description(rows) | self.model.starting_sums(rows)

    def counts_of_levels(self, totals: Arrays) -> Iterator[tuple[ColumnSpec, Counts]]:
        """Return each described column with its part of the total `levels`."""
        ends = np.cumsum([len(column.values or CODES) for column in self.described])
        return zip(self.described, np.split(totals["levels"], ends[:-1]), strict=True)

    def scaling(self, totals: Arrays) -> dict[str, Floats]:
        """Return the rough centre and scale of each term. The indicator of a category's value keeps 0 and 1."""
        numeric_names = (column.name for column in self.described if column.is_number)
        moments = dict(zip(numeric_names, totals["moments"], strict=True))
        compound_moments = iter(totals.get("compound_moments", ()))
        centres_and_scales = []
        for term in self.model.terms:
            sums = next(compound_moments) if term.entry else moments.get(term.column or "")
            centres_and_scales.append((0.0, 1.0) if sums is None else rough_scale(int(totals["rows"]), sums))
        centre, scale = np.array(centres_and_scales).T
        return {"centre": centre, "scale": scale}

    def outcome_scaling(self, totals: Arrays) -> dict[str, Any]:
        """Return the rough centre and scale of a linear model's outcome, or nothing for other models."""
        return {} if self.model.has_events else {"outcome": rough_scale(int(totals["rows"]), totals["moments"][-1])}

    def _further_description(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return the sums for interactions, splines, persons and weights, if the model has any."""
        sums: dict[str, ArrayLike] = {}
        outcome = self.model.outcome(rows)
        persons = self.model.persons(rows)
        values_of = partial(self.reader.values, rows)
        moments = [power_sums(line) for line in self.model.design.lines(values_of, only_compound=True)]
        if moments:
            sums["compound_moments"] = np.array(moments)

        cells = list(self.model.design.cells(values_of))
        if persons is not None:
            for column in self.reader.variables:
                if column.values:
                    cells.append((column.name, values_of(column.name).astype(np.intp), len(column.values)))
        for name, cell_of_row, cell_count in cells:
            # A person counts once in each cell.
            distinct = cell_of_row if persons is None else np.unique(persons * cell_count + cell_of_row) % cell_count
            sums[f"cells of {name}"] = np.bincount(distinct, minlength=cell_count)

        if rows.weights is not None:
            groups = []
            if self.model.has_events:
                groups.append(outcome != 0)
            if self.model.both_outcomes:
                groups.append(outcome == 0)
            sums["outcome_weights"] = np.array([power_sums(rows.weights[group]) for group in groups]).reshape(-1, 2).T
        return sums

    def _rarer_outcome(self, rows: Rows) -> list[int]:
        """Count the rows, the persons and the effective rows that have the outcome which is rarer at this site.

        These limit what the site adds to a model with site intercepts. For example, a site whose rows all have an event
        adds nothing.
        """
        has_event = self.model.outcome(rows) != 0
        weights = self.reader.weights(rows)

        def sizes_of(group: NDArray[np.bool_]) -> tuple[int, int, int]:
            row_count = int(group.sum())
            person_count = self.model.count_persons(rows, group)
            return row_count, person_count, int(effective_rows(power_sums(weights[group])))

        return [min(pair) for pair in zip(sizes_of(has_event), sizes_of(~has_event), strict=True)]


def _level_counts(column: ColumnSpec, values: Floats) -> Counts:
    """Count the rows with each value of a category, or with each of CODES in a numeric column."""
    if column.values is None:
        return code_counts(values)
    return np.bincount(values.astype(np.intp), minlength=len(column.values))
