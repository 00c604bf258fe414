"""The entries of a regression's `terms`: a column, `spline(column, knot, …)`, or an interaction of these, `a:b`."""

import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from metisfl.spec.table import ColumnSpec

_MAX_FACTORS = 3
_FEWEST_KNOTS = 3
_MOST_KNOTS = 7
_FACTOR = re.compile(
    r"\s*(?:spline\(\s*(?P<splined>`[^`]+`|[^,`]+?)\s*,(?P<knots>[^()]*)\)|(?P<plain>`[^`]+`|[^:`]+?))\s*(?::(?=.)|$)"
)


class Factor(NamedTuple):
    """A column, or with `knots` its restricted cubic spline."""

    column: str
    knots: tuple[float, ...] = ()

    def width(self, declared: Mapping[str, ColumnSpec]) -> int:
        """The number of its coefficients."""
        if self.knots:
            return len(self.knots) - 1
        values = declared[self.column].values
        return len(values) - 1 if values else 1


type Factors = tuple[Factor, ...]


def factors_of(term: str, names: Collection[str]) -> Factors:
    """Split a term into its factors.

    A term that is a declared column's name, or that cannot be parsed, is one column.
    """
    if term in names:
        return (Factor(term),)
    factors = []
    position = 0
    while match := _FACTOR.match(term, position):
        try:
            knots = tuple(map(float, match["knots"].split(","))) if match["splined"] else ()
        except ValueError:
            break
        column = match["splined"] or match["plain"]
        factors.append(Factor(column.strip("`"), knots))
        position = match.end()
        if position == len(term):
            return tuple(factors)
    return (Factor(term),)


def interaction(*columns: str) -> str:
    """Return the term for the interaction of these columns."""
    return ":".join(name if re.fullmatch(r"[\w.-]+", name) else f"`{name}`" for name in columns)


def is_plain(factors: Factors) -> bool:
    """Return whether a term is a single column, and so neither an interaction nor a spline."""
    return len(factors) == 1 and not factors[0].knots


def width_of(factors: Factors, declared: Mapping[str, ColumnSpec]) -> int:
    """Return the number of coefficients of a term with these factors."""
    return math.prod(factor.width(declared) for factor in factors)


def faults(terms: Sequence[str], declared: Mapping[str, ColumnSpec]) -> Iterator[str]:
    """Yield the problems of a regression's terms. All their columns must be in `declared`."""
    parsed_terms = [factors_of(term, declared) for term in terms]
    earlier_columns = set[frozenset[str]]()
    for term, factors in zip(terms, parsed_terms, strict=True):
        columns = frozenset(factor.column for factor in factors)
        repeats_own_column = len(columns) < len(factors)
        repeats_earlier_column = len(factors) == 1 and columns in earlier_columns
        if repeats_own_column or repeats_earlier_column:
            yield f"it uses the column '{factors[0].column}' twice"
        elif columns in earlier_columns:
            yield f"'{term}' has the same columns as an earlier interaction"
        earlier_columns.add(columns)

        if len(factors) > _MAX_FACTORS:
            yield f"'{term}' has {len(factors)} columns, and an interaction may have {_MAX_FACTORS}"
        for factor in factors:
            yield from _spline_faults(term, factor, declared[factor.column])
            # An interaction with a category needs the term of its other factors. Without that term, R and patsy use
            # another coding, so the same formula would mean another model.
            other_factors = set(factors) - {factor}
            if other_factors and not declared[factor.column].is_number and other_factors not in map(set, parsed_terms):
                yield f"'{term}' compares the values of '{factor.column}', so terms also need it without that column"


def _spline_faults(term: str, factor: Factor, column: ColumnSpec) -> Iterator[str]:
    """Yield the problems of a spline's column and knots. A factor without knots has none."""
    knots = factor.knots
    if not knots:
        return
    if not column.is_number:
        yield f"'{term}' needs a column of type Number, and '{column.name}' is a category"
    are_finite = all(abs(knot) < 1e20 for knot in knots)
    ascend = all(high - low > 1e-20 for low, high in pairwise(knots))
    if not (_FEWEST_KNOTS <= len(knots) <= _MOST_KNOTS and are_finite and ascend):
        yield f"'{term}' needs {_FEWEST_KNOTS} to {_MOST_KNOTS} knots in ascending order"
