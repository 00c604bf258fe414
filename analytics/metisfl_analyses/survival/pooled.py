"""The curve of all groups together, along which a later Cox model tests proportional hazards. Pure.

Sites get this curve. The exact one would tell them when each event happened, so it is computed from rounded counts in
coarse intervals of time.
"""

import math

import numpy as np

from metisfl_analyses.built_in import Counts
from metisfl_analyses.survival.fit import at_risk
from metisfl_analyses.survival.rounded import estimate_of_rounded

_GROWTH = 1.05
"""Intervals widen with time, so a generous `max` of the column does not make the early ones coarse."""

_FEWEST_STEPS = 10
"""With fewer steps in the curve, p-values can differ from R's by more than 0.2."""


def interval_ends(cells: int) -> Counts:
    """Return the last cell of each interval of the pooled curve. These are even numbers that grow geometrically."""
    exponents = np.arange(math.log(max(cells / 2, 1), _GROWTH) + 1)
    half_ends = np.unique(np.ceil(_GROWTH**exponents))
    return np.append(0, 2 * half_ends).astype(np.int64)


def pooled_survival(counts: Counts, min_count: int) -> list[float]:
    """Return the survival of all groups at each of `interval_ends`, interpolated linearly between its steps.

    `counts` has the shape (2, cells). The result is empty if the curve has too few steps.
    """
    ends = interval_ends(counts.shape[1])
    running_counts = counts.cumsum(axis=1).take(ends, axis=1, mode="clip")
    interval_counts = np.diff(running_counts, prepend=0)
    survival, _ = estimate_of_rounded(interval_counts)
    is_knot = (np.diff(survival, prepend=1) < 0) & (at_risk(interval_counts) >= min_count)
    if is_knot.sum() < _FEWEST_STEPS:
        return []
    is_knot[0] = True
    return list(map(float, np.interp(ends, ends[is_knot], survival[is_knot])))
