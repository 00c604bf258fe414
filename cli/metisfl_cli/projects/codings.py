"""Finds numbers that stand for missing values, and files that write the same two values differently. Pure."""

import re
from collections.abc import Collection, Mapping
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

type Pair = tuple[float, float]

_LEAST_REPEATS = 3
_MOST_CODES = 3
"""A survey can have several codes beside each other, such as 997, 998 and 999."""

_USUAL_CODE = re.compile(r"-?(9+(\.9+)?|9+[678]|77+|88+)|-[1-8]")
_USUAL_GAP = 0.5
_ANY_GAP = 3.0
"""The gaps between a usual code and the other values, and between any number and them, in multiples of their range."""

_AMOUNTS = 20
"""With fewer different values, a number far from the others can be a level, such as the highest dose."""

_FAR_BELOW_ZERO = -9
"""A usual code down from here is also far from amounts that are never negative, however wide their range is."""


class MissingCodes(NamedTuple):
    codes: list[float]
    rows: int
    lowest: float
    highest: float
    """The range of the other values."""


def missing_codes(values: NDArray[np.float64]) -> MissingCodes | None:
    """Return the repeated numbers that lie far from all others, such as -99 or 999. Zero never counts."""
    distinct, counts = np.unique(values[~np.isnan(values)], return_counts=True)
    ends = sorted({*range(len(distinct))[:_MOST_CODES], *range(len(distinct))[-_MOST_CODES:]})
    if counts[ends].max(initial=0) < _LEAST_REPEATS:  # This decides most columns of a wide table.
        return None
    usual = [index for index in ends if _USUAL_CODE.fullmatch(f"{distinct[index]:.15g}")]
    suspects = [(usual, _USUAL_GAP)]
    if len(distinct) > _AMOUNTS:
        suspects += [([index], _ANY_GAP) for index in (0, len(distinct) - 1) if distinct[index]]

    for indices, gap in suspects:
        far = _far_from_rest(distinct, indices, gap)
        if far and counts[far].max() >= _LEAST_REPEATS:
            others = np.delete(distinct, far)
            return MissingCodes(distinct[far].tolist(), int(counts[far].sum()), others[0], others[-1])
    return None


def _far_from_rest(distinct: NDArray[np.float64], indices: list[int], gap: float) -> list[int]:
    """Return those of the `indices` whose values lie more than `gap` ranges from all the remaining values."""
    while indices:
        others = np.delete(distinct, indices)
        if len(others) < 2:
            return []
        # Whole numbers are 1 apart without any gap.
        least = max(gap * (others[-1] - others[0]), 1)
        below = max(others[0] - least, _FAR_BELOW_ZERO + 0.5) if others[0] >= 0 else others[0] - least
        far = [index for index in indices if not below <= distinct[index] <= others[-1] + least]
        if far == indices:
            break
        indices = far
    return indices


def two_codings[Key](values: Mapping[Key, Collection[float]]) -> tuple[Pair, Pair] | None:
    """Return the two pairs of numbers with which files seem to write the same two values. The usual one is first.

    `values` has the different numbers of each file. Sites may really have different classes if they share the lowest
    one, which is mostly the healthy one, or if their pairs continue each other, as 0/1 and 2/3 do.
    """
    pairs = [(min(own), max(own)) for own in values.values() if len(own) == 2]
    if len(set(pairs)) != 2 or any(len(own) > 2 for own in values.values()):
        return None
    lower, higher = sorted(set(pairs))
    is_continued = lower[0] + 2 == lower[1] + 1 == higher[0] == higher[1] - 1
    has_further_value = not {value for own in values.values() for value in own} <= {*lower, *higher}
    if lower[0] == higher[0] or is_continued or has_further_value:
        return None
    usual, other = sorted((lower, higher), key=lambda pair: (pair != (0, 1), -pairs.count(pair)))
    return usual, other
