"""The lines of a regression's design matrix, from the entries of `terms`. Pure."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import product

import numpy as np
from numpy.typing import NDArray

from metisfl.api.analyses import Term
from metisfl.extensions.analysis import AnalysisError
from metisfl.spec.model_terms import Factor, factors_of, is_plain
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import CODES, LARGEST_VALUE, Floats


class Design:
    """A design without an intercept. An interaction has a line for each product of one line of each of its factors."""

    def __init__(self, entries: Sequence[str], declared: Mapping[str, ColumnSpec]) -> None:
        self._declared = declared
        self._entries = {entry: factors_of(entry, declared) for entry in entries}
        self.terms = [term for entry in entries for term in self._terms(entry)]
        """The terms, without estimates."""

        all_factors = [factor for factors in self._entries.values() for factor in factors]
        self.columns = {factor.column: declared[factor.column] for factor in all_factors}
        self.parts = [parts for factors in self._entries.values() for parts in self._parts(factors)]
        """For each term, a map from the columns that it uses to the index of each column's value."""

        self.plain = [declared[factors[0].column] for factors in self._entries.values() if is_plain(factors)]
        """The columns that are terms by themselves, without a spline or an interaction."""

        self.entries = {
            entry: [declared[factor.column] for factor in factors] for entry, factors in self._entries.items()
        }
        """The columns of each entry of `terms`."""

        self.interactions = {entry: columns for entry, columns in self.entries.items() if len(columns) > 1}

    def columns_of(self, term: Term) -> list[str]:
        """Return the names of the table's columns that a term uses."""
        if term.entry:
            return [factor.column for factor in self._entries[term.entry]]
        return [term.column or term.name]

    def lines(self, values: Callable[[str], Floats], *, only_compound: bool = False) -> Iterator[Floats]:
        """Yield a line for each of `terms`, or only for interactions and splines. `values` returns a column."""
        for entry, factors in self._entries.items():
            if only_compound and is_plain(factors):
                continue
            for parts in product(*(self._basis(factor, values(factor.column)) for factor in factors)):
                line = reduce(np.multiply, parts)
                if not is_plain(factors) and not (np.abs(line) <= LARGEST_VALUE).all():
                    raise AnalysisError(f"the term '{entry}' has values beyond ±{LARGEST_VALUE:g}; use larger units")
                yield line

    def cells(self, values: Callable[[str], Floats]) -> Iterator[tuple[str, NDArray[np.intp], int]]:
        """Yield each interaction of two or more categorical columns: its name, each row's cell, and the number of
        cells.

        A cell is one combination of the columns' values. `values` returns a column by its name.
        """
        for entry, columns in self.interactions.items():
            categories = [column for column in columns if column.values]
            if len(categories) > 1:
                shape = [len(category.values or ()) for category in categories]
                cells = np.ravel_multi_index([values(category.name).astype(np.intp) for category in categories], shape)
                yield entry, np.asarray(cells), int(np.prod(shape))

    def groups(self, values: Callable[[str], Floats]) -> Iterator[tuple[str, Iterator[NDArray[np.bool_]]]]:
        """Yield the name of each column and interaction, with masks of the groups of rows that its terms can
        distinguish.

        These are the values of a category, the rows in which a number differs from one of CODES, and their
        intersections.
        """

        def of_column(column: ColumnSpec) -> list[NDArray[np.bool_]]:
            column_values = values(column.name)
            if column.values:
                return [column_values == level for level in range(len(column.values))]
            return [column_values != code for code in CODES]

        single_columns = {name: [column] for name, column in self.columns.items()}
        for name, columns in (single_columns | self.interactions).items():
            yield name, (reduce(np.logical_and, parts) for parts in product(*map(of_column, columns)))

    def _terms(self, entry: str) -> Iterator[Term]:
        """Yield the terms of one entry of `terms`, without estimates."""
        factors = self._entries[entry]
        column = self._declared[factors[0].column]
        if not is_plain(factors):
            is_spline = any(factor.knots for factor in factors)
            for names in product(*map(self._names, factors)):
                yield Term(name=":".join(names), entry=entry, is_spline=is_spline or None)
        elif column.values is None:
            yield Term(name=column.name, column=column.name)
        else:
            for name, value in zip(self._names(factors[0]), column.values[1:], strict=True):
                yield Term(name=name, column=column.name, value=value, reference=column.values[0])

    def _parts(self, factors: Sequence[Factor]) -> Iterator[dict[str, int]]:
        """Yield, for each term of an entry, a map from its columns to the index of each column's value, from 1."""
        index_ranges = [range(1, len(self._names(factor)) + 1) for factor in factors]
        for indices in product(*index_ranges):
            yield {factor.column: index for factor, index in zip(factors, indices, strict=True)}

    def _names(self, factor: Factor) -> list[str]:
        """Return the names of a factor's lines. A category's first value is its reference, and has no line."""
        if factor.knots:
            return [f"spline({factor.column}){number}" for number in range(1, len(factor.knots))]
        values = self._declared[factor.column].values
        if values is None:
            return [factor.column]
        return [f"{factor.column}={value}" for value in values[1:]]

    def _basis(self, factor: Factor, values: Floats) -> list[Floats]:
        """Return a factor's lines: a spline basis, the number itself, or an indicator for each value but the first."""
        if factor.knots:
            return _spline(values, factor.knots)
        levels = self._declared[factor.column].values
        if levels is None:
            return [values]
        return [1.0 * (values == index) for index in range(1, len(levels))]


def _spline(x: Floats, knots: Sequence[float]) -> list[Floats]:
    """Return the lines of a restricted cubic spline of `x` in Harrell's basis.

    The first is `x` itself. The others are cubic between the outer knots and linear beyond them, and are divided by the
    squared distance between those knots.
    """
    *inner, before_last, last = knots
    *cubes, before_last_cube, last_cube = (np.maximum(x - knot, 0) ** 3 for knot in knots)
    lines = (
        cube - (before_last_cube * (last - knot) - last_cube * (before_last - knot)) / (last - before_last)
        for knot, cube in zip(inner, cubes, strict=True)
    )
    return [x, *(line / (last - knots[0]) ** 2 for line in lines)]
