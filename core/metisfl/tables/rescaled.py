"""Decides whether a site records one input in another unit, on evidence that is strong enough to stop it. Pure.

A larger site, or one with other cases, can differ tenfold too, but then it differs in several columns or in the
outcome. `units` finds the mere suspicions.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.units import Spread, are_serial_numbers

_LEAST_VALUES = 30
"""The number of values that a site, and the other sites together, need for a comparison."""

_FACTOR = 8.0
"""The ratio of the means from which an input counts as rescaled."""

_SAME_SHAPE = 1.5
"""A unit does not change the coefficient of variation. The two coefficients may differ by this factor."""

_FACTOR_PER_VARIATION = 20.0
"""The ratio must also be this many times the coefficient of variation, because skewed columns differ more."""

_MOST_VARIATION = 1.25
"""The largest coefficient of variation. The mean of a more skewed column can differ by any factor."""

_AGREEING_SHARE = 0.8
"""The share of the remaining inputs that must agree."""

_ROUNDING = 1e-14
"""The error that rounding can leave in a difference of squares, relative to these squares."""


class Comparison(NamedTuple):
    """A column at one site, and at all other sites together."""

    own: Spread
    others: Spread
    has_enough_values: bool
    is_rescaled: bool
    """Whether the values look like those of the other sites times a large or small factor."""

    @classmethod
    def of(cls, values: NDArray[np.float64], total: Spread, total_count: int, *, is_counted: bool = True) -> Self:
        """Compare a site's values, none of which is missing, with the `total` of all sites.

        `is_counted` says that the total includes these values.
        """
        own = Spread.of(values)
        own_count = len(values) if is_counted else 0
        others = _without(total, total_count, own, own_count)
        has_enough_values = min(len(values), total_count - own_count) >= _LEAST_VALUES
        is_rescaled = has_enough_values and _is_multiple(own, others) and not are_serial_numbers(values)
        return cls(own, others, has_enough_values, is_rescaled)

    @property
    def agrees(self) -> bool:
        """Whether the means are within a standard deviation of each other."""
        return abs(self.own.mean - self.others.mean) <= max(self.own.deviation, self.others.deviation)


def share_of(count: int, rows: int) -> Spread:
    """Return the spread of a flag that is 1 in `count` of the `rows`, and 0 in the others."""
    share = count / rows
    return Spread(share, math.sqrt(share * (1 - share)))


def rescaled_input(inputs: Mapping[str, Comparison], outcomes: Sequence[Comparison]) -> str | None:
    """Return the only input that is rescaled, if the outcomes and nearly all other inputs agree; otherwise None."""
    rescaled = [name for name, column in inputs.items() if column.is_rescaled]
    remaining = [column for column in inputs.values() if column.has_enough_values and not column.is_rescaled]
    if len(rescaled) != 1 or not (remaining or outcomes):
        return None
    inputs_agree = sum(column.agrees for column in remaining) >= _AGREEING_SHARE * len(remaining)
    outcomes_agree = all(outcome.agrees for outcome in outcomes)
    return rescaled[0] if inputs_agree and outcomes_agree else None


def _is_multiple(own: Spread, others: Spread) -> bool:
    """Return whether the mean and the deviation both differ by about the same large factor."""
    if own.mean * others.mean <= 0:
        return False
    smaller, larger = sorted((abs(own.mean), abs(others.mean)))
    least_variation, most_variation = sorted(each.deviation / abs(each.mean) for each in (own, others))
    has_same_shape = 0 < most_variation <= _SAME_SHAPE * least_variation
    factor = max(_FACTOR, _FACTOR_PER_VARIATION * most_variation)
    return larger >= factor * smaller and has_same_shape and most_variation <= _MOST_VARIATION


def _without(total: Spread, total_count: int, own: Spread, own_count: int) -> Spread:
    """Return the spread without a site's values, which can dominate the total. If the total cannot contain them, the
    site has joined later, and the total is returned as it is."""
    other_count = total_count - own_count
    if other_count <= 0:
        return total
    # `shift` is the mean of the other sites minus that of all. `squares` is their sum of squares around the latter.
    shift = own_count * (total.mean - own.mean) / other_count
    squares = total_count * total.deviation**2 - own_count * (own.deviation**2 + (own.mean - total.mean) ** 2)
    variance = squares / other_count - shift**2
    rounding = _ROUNDING * (total.deviation**2 + total.mean**2) * total_count / other_count
    if variance <= -rounding:
        return total
    return Spread(total.mean + shift, math.sqrt(variance) if variance > rounding else 0.0, total.median)
