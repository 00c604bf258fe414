"""How a model treats the values of its columns that are absent or rare. Pure.

Sites always send the sums of the declared design. The controller leaves the terms of absent values out of the fit, and
takes the first common value of a category as its reference. A rare value stays in the fit, so the other estimates are
those of the pooled rows, but its coefficient is hidden.
"""

from collections.abc import Iterator, Mapping
from itertools import compress, product
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.analyses import Term
from metisfl.extensions.analysis import Question
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import CODES, Floats
from metisfl_analyses.regression.design import Design

COMMON, ABSENT, RARE = range(3)

STATES = "states of "
"""Precedes a column's name in a question. The array has the state of each value, or of each of CODES."""

_WITHHELD = "withheld of "
"""Precedes the name of the column of `subgroups` in a question. The array marks the subgroups that are withheld."""


class Coding:
    """The terms of a model, given which values are absent or rare.

    Masks have an entry for each of `terms`. `states` lacks the columns that are coded as they are declared.
    """

    def __init__(
        self,
        design: Design,
        states: Mapping[str, NDArray[Any]],
        *,
        has_intercept: bool,
        withheld: Mapping[str, NDArray[np.bool_]] | None = None,
    ) -> None:
        """Derive the terms and their masks from `states`, which marks each value of a column as common, absent or
        rare. `withheld` marks the subgroups whose coefficients are hidden, under the name of their column.
        """
        self.states = states
        self.withheld = withheld or {}
        self._design = design
        self._has_intercept = has_intercept
        self.terms = list(design.terms)
        """The terms of the result.

        If a category has a new reference value, the term of that value is reused for the first declared value, which
        was the reference before.
        """
        if has_intercept:
            self.terms.insert(0, Term(name="Intercept"))
        self.dropped = np.zeros(len(self.terms), np.bool_)
        """The terms that are not fitted."""
        self.replaced = np.zeros_like(self.dropped)
        """The terms of the values that have become references."""
        self.hidden = np.zeros_like(self.dropped)
        """The terms whose coefficients rest on a rare value or a withheld subgroup."""
        self.change = np.eye(len(self.terms))
        """The matrix that turns the coefficients of the declared design into those of `terms`."""
        for name in states:
            if design.columns[name].is_number:
                self._code_numeric(name)
            else:
                self._code_category(design.columns[name])
        self.rare = self.hidden.copy()
        """The terms whose coefficients rest on a rare value."""
        for combination in self._withheld_combinations():
            self.hidden |= combination[int(not has_intercept) :] != 0

    @classmethod
    def of(cls, question: Question, design: Design, *, has_intercept: bool) -> Coding:
        """Read the coding from a question. Raises AnalysisError."""
        states = {}
        withheld = {}
        for name, column in design.columns.items():
            if STATES + name in question:
                states[name] = question.checked(STATES + name, (len(column.values or CODES),), COMMON, RARE)
            if _WITHHELD + name in question:
                withheld[name] = question.checked(_WITHHELD + name, (len(column.values or ()),), 0, 1) != 0
        return cls(design, states, has_intercept=has_intercept, withheld=withheld)

    @property
    def arrays(self) -> dict[str, NDArray[Any]]:
        """The arrays that store this coding in a question."""
        withheld = {_WITHHELD + name: mask for name, mask in self.withheld.items()}
        return {STATES + name: states for name, states in self.states.items()} | withheld

    @property
    def rare_columns(self) -> list[str]:
        return [name for name, states in self.states.items() if RARE in states]

    @property
    def of_withheld(self) -> NDArray[np.bool_]:
        """The terms that are hidden for a withheld subgroup, or not fitted because the sites have left it out."""
        mask = self.hidden & ~self.rare
        for name, withheld in self.withheld.items():
            places = self._places(name)
            mask[list(places)] |= withheld[list(places.values())]
        return mask

    def reference(self, column: str) -> int:
        """The index of the column's first common value."""
        return int(np.argmax(self.states[column] == COMMON)) if column in self.states else 0

    def compared(self, parts: Mapping[str, int]) -> dict[str, list[int]]:
        """Return the two values of each column that a term compares. `parts` is the term's entry of `Design.parts`."""
        references = {name: self.reference(name) for name in parts}
        return {name: [references[name], 0 if value == references[name] else value] for name, value in parts.items()}

    def rare_combinations(self, centre: Floats, scale: Floats) -> Floats:
        """Return the linear combinations that are 0 outside of a rare value or a withheld subgroup.

        Each line of the result has the coefficients of a constant and of the scaled terms.
        """
        lines = np.eye(len(self._design.terms) + 1)
        constant = lines[0]
        terms = lines[int(not self._has_intercept) :]
        combinations = []
        for name in self.rare_columns:
            places = self._places(name)
            if self._design.columns[name].is_number:
                # The column in its own unit, minus its common code.
                (term_index,) = places
                offset = centre[term_index] - CODES[self.reference(name)]
                combinations.append(scale[term_index] * terms[term_index] + offset * constant)
            else:
                # The indicator of the first value is the constant minus those of the other values.
                indicators = np.vstack([constant - terms[list(places)].sum(axis=0), terms[list(places)]])
                combinations.extend(indicators[self.states[name] == RARE])
        slopes = slice(self._has_intercept, None)
        for unscaled in self._withheld_combinations():
            combinations.append(np.append(unscaled[0] + unscaled[1:] @ centre[slopes], unscaled[1:] * scale[slopes]))
        return np.array(combinations).reshape(-1, len(lines))

    def _withheld_combinations(self) -> Iterator[Floats]:
        """Yield the indicator of each withheld subgroup, and its product with each term that it interacts with.

        Each has the coefficients of a constant and of the unscaled terms.
        """
        all_parts = [{}, *self._design.parts]
        is_fitted = np.append(True, ~self.dropped[self._has_intercept :])
        for name, withheld in self.withheld.items():
            levels = np.array([parts.get(name, 0) for parts in all_parts])
            others = [frozenset(item for item in parts.items() if item[0] != name) for parts in all_parts]
            for level, factor in product(np.flatnonzero(withheld), dict.fromkeys(compress(others, levels))):
                has_factor = is_fitted & [other == factor for other in others]
                if level == self.reference(name):  # It has what remains if the other subgroups are subtracted.
                    combination = has_factor * np.where(levels, -1.0, 1.0)
                else:
                    combination = 1.0 * (has_factor & (levels == level) & (levels > 0))
                if combination.any():
                    yield combination

    def _places(self, column: str) -> dict[int, int]:
        """Map the index of each term in which a column occurs to the index of the column's value in that term."""
        parts = enumerate(self._design.parts, self._has_intercept)
        return {term_index: values[column] for term_index, values in parts if column in values}

    def _code_numeric(self, column: str) -> None:
        """Hide the coefficients that depend on the rare values of a numeric column."""
        self.hidden[list(self._places(column))] = True
        if self._has_intercept and CODES[self.reference(column)] != 0:
            self.hidden[0] = True  # The intercept is the prediction at 0, which only the rare rows determine.

    def _code_category(self, column: ColumnSpec) -> None:
        """Update the terms of a category, their masks and `change` for its absent, rare and reference values."""
        states = self.states[column.name]
        values = column.values or []
        reference = self.reference(column.name)
        places = self._places(column.name)
        for term_index, declared_value in places.items():
            # The term of the new reference is reused for the first declared value.
            value = 0 if declared_value == reference else declared_value
            self.replaced[term_index] |= declared_value == reference
            self.dropped[term_index] |= states[value] == ABSENT
            self.hidden[term_index] |= states[value] == RARE
            if self.terms[term_index].column is not None:
                name = f"{column.name}={values[value]}"
                self.terms[term_index] = Term(
                    name=name, column=column.name, value=values[value], reference=values[reference]
                )
            if declared_value == reference and states[0] == RARE:
                # Express the coefficients relative to the new reference, instead of the rare first value.
                present_terms = [place for place in places if states[places[place]] != ABSENT]
                self.change[present_terms, term_index] = -1
                if self._has_intercept:
                    self.change[0, term_index] = 1
