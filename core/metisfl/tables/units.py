"""Finds a numeric column that one site seems to record in another unit than other sites. Pure."""

import math
from typing import NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

LEAST_VALUES = 11
"""The number of values from which a site's difference is unlikely to be chance."""

_FAR = 2.0
"""The distance from the other sites' mean, in their standard deviations, above which a site's mean differs."""

_WIDER = 5.0
"""The ratio between a site's standard deviation and that of the other sites above which it differs."""

_SIMILAR = 0.2
"""Means within this share of each other are in one unit, however far apart they are, as years and latitudes can be."""


class Spread(NamedTuple):
    """The mean, the standard deviation and, if it is known, the median of a column at one or more sites."""

    mean: float
    deviation: float
    median: float | None = None

    @classmethod
    def of(cls, values: NDArray[np.float64]) -> Self:
        """Describe values, none of which is missing. The result has no median."""
        return cls(float(values.mean()), float(values.std()))

    def __str__(self) -> str:
        return f"{self.mean:.4g} ± {self.deviation:.3g}"


def differs(own: Spread, others: Spread) -> bool:
    """Return whether a site's values lie far from those of other sites. A few outliers are enough for that."""
    is_far = abs(own.mean - others.mean) > _FAR * others.deviation
    centre = others.mean if others.median is None else others.median
    return others.deviation > 0 and (is_far or _is_wider(own, others) or _is_narrower(own, others, centre))


def has_other_unit(values: NDArray[np.float64], others: Spread) -> bool:
    """Return whether a site's values, none of which is missing, differ from the others as another unit would make them.

    Unlike `differs`, this is not true for a few outliers, a constant, a small sample or serial numbers.
    """
    if len(values) < LEAST_VALUES or not differs(Spread.of(values), others) or are_serial_numbers(values):
        return False
    outliers = max(min(LEAST_VALUES - 1, len(values) // 4), len(values) // 100)
    nearest_first = np.argsort(np.abs(values - others.mean))
    usual = values[nearest_first[:-outliers]]
    if not np.ptp(usual):
        return False

    own = Spread.of(usual)
    is_far = abs(own.mean - others.mean) > _FAR * others.deviation
    is_narrower = others.median is not None and _is_narrower(Spread.of(values), others, others.median)
    has_other_size = not math.isclose(own.mean, others.mean, rel_tol=_SIMILAR)
    return has_other_size and (is_far or is_narrower or _is_wider(own, others))


def are_serial_numbers(values: NDArray[np.float64]) -> bool:
    """Return whether whole numbers all differ, although they lie so close together that amounts would repeat."""
    are_whole = (values == np.rint(values)).all()
    return bool(are_whole and 5 * np.ptp(values) < len(values) ** 2 and len(np.unique(values)) == len(values))


def _is_wider(own: Spread, others: Spread) -> bool:
    return own.deviation > _WIDER * others.deviation


def _is_narrower(own: Spread, others: Spread, centre: float) -> bool:
    """A site is also narrower than the others if one of them has a larger unit, but then it is near their `centre`."""
    return 0 < _WIDER * own.deviation < min(others.deviation, abs(centre - own.mean))
