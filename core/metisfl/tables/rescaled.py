"""Decides whether a site records one input in another unit, on evidence that is strong enough to stop it. Pure.

A larger site, or one with other cases, can differ tenfold too, but then it differs in several columns or in the
outcome. Weaker evidence is a mere suspicion. Values that only lie far from the others are none, because sites differ.
"""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.units import Spread, are_serial_numbers

_LEAST_VALUES = 30
"""The number of values that a site, and the other sites together, need for a comparison."""

_LEAST_FACTOR = 2.0
"""Means whose ratio is smaller than this never count as rescaled."""

_SAME_SHAPE = 2.0
"""A unit does not change the coefficient of variation. The two coefficients may differ by this factor."""

_SAME_SIZE = 0.3
"""Means within this share of each other agree. Cases that differ so little do not explain a large factor."""

_SAME_SPREAD = 3.0
"""Of two standard deviations, the larger one counts up to this multiple of the smaller one."""

_AGREEING_SHARE = 0.8
"""The share of the remaining inputs that must agree."""

_ROUNDING = 1e-14
"""The error that rounding can leave in a difference of squares, relative to these squares."""


class _Evidence(NamedTuple):
    """The limits within which a site's values look like those of the other sites times a factor."""

    shape: float
    """The factor by which the coefficients of variation may differ if `factor_separation` is to be enough."""

    mixture: float
    """A site with smaller values may only be seeing that some of the others have a larger unit. If these have a share
    p of the others' rows, the others' mean square relative to their squared mean is 1 / p times the site's. This is
    the limit of that ratio."""

    factor: float
    """The ratio of the means from which `factor_separation` is enough, up to `most_variation`."""

    factor_separation: float
    """The ratio in standard deviations on a logarithmic scale. Skewed columns differ more between honest sites."""

    most_variation: float
    """The mean of a column with a larger coefficient of variation can differ by almost any factor."""

    separation: float
    """The separation that any other ratio needs. The values then hardly overlap, like heights in inches and in cm."""


_STRONG = _Evidence(shape=1.5, mixture=1.1, factor=7.0, factor_separation=3.0, most_variation=1.25, separation=5.0)
_WEAK = (
    _Evidence(shape=1.5, mixture=1.5, factor=7.0, factor_separation=0.0, most_variation=math.inf, separation=3.0),
    _Evidence(shape=1.15, mixture=1.5, factor=2.0, factor_separation=1.5, most_variation=math.inf, separation=3.0),
)
"""The limits of a suspicion: a large factor with a similar shape, or a small one with the same shape."""

_HOTTEST = 45
"""No mean temperature of the air or of a body is higher, in degrees Celsius."""

_SAME_CLIMATE = 0.5
_SAME_WEATHER = 1.3
"""Converted temperatures agree if their means are within _SAME_CLIMATE standard deviations, and these differ by at
most the factor _SAME_WEATHER."""


class Comparison(NamedTuple):
    """A column at one site, and at all other sites together."""

    own: Spread
    others: Spread
    has_enough_values: bool
    is_rescaled: bool
    """Whether the values look like those of the other sites times a large or small factor."""

    is_suspect: bool
    """Whether they may have another unit. All rescaled values do."""

    is_temperature: bool = False
    """Whether the mean and the deviation both agree if one side has Celsius and the other Fahrenheit."""

    @classmethod
    def of(cls, values: NDArray[np.float64], total: Spread, total_count: int, *, is_counted: bool = True) -> Self:
        """Compare a site's values, none of which is missing, with the `total` of all sites.

        `is_counted` says that the total includes these values.
        """
        own = Spread.of(values)
        own_count = len(values) if is_counted else 0
        others = _without(total, total_count, own, own_count)
        has_enough_values = min(len(values), total_count - own_count) >= _LEAST_VALUES
        is_suspect = has_enough_values and unit_may_explain(own, others) and not are_serial_numbers(values)
        is_rescaled = is_suspect and _is_multiple(own, others, _STRONG)
        return cls(own, others, has_enough_values, is_rescaled, is_suspect, is_suspect and _are_converted(own, others))

    @property
    def agrees(self) -> bool:
        """Whether the means are within a standard deviation of each other, or of about the same size."""
        smaller, larger = sorted((self.own.deviation, self.others.deviation))
        # The deviation of a skewed column grows with the site, so that the larger one would cover any factor.
        deviation = min(larger, _SAME_SPREAD * smaller)
        return math.isclose(self.own.mean, self.others.mean, rel_tol=_SAME_SIZE, abs_tol=deviation)


def share_of(count: int, rows: int) -> Spread:
    """Return the spread of a flag that is 1 in `count` of the `rows`, and 0 in the others."""
    share = count / rows
    return Spread(share, math.sqrt(share * (1 - share)))


def rescaled_input(inputs: Mapping[str, Comparison], outcomes: Sequence[Comparison]) -> str | None:
    """Return an input with another unit, if the outcomes and nearly all other inputs agree; otherwise None.

    It is the only rescaled input, or a temperature. No size of a site explains the latter, so it may have company: a
    site with Celsius also has kilometres for miles.
    """
    compared = [column for column in inputs.values() if column.has_enough_values]
    temperatures = [name for name, column in inputs.items() if column.is_temperature]
    rescaled = temperatures[:1] or [name for name, column in inputs.items() if column.is_rescaled]
    remaining = [column for column in compared if not (column.is_suspect if temperatures else column.is_rescaled)]
    if len(rescaled) != 1 or not (remaining or outcomes):
        return None
    inputs_agree = sum(column.agrees for column in remaining) >= _AGREEING_SHARE * len(remaining)
    outcomes_agree = all(outcome.agrees for outcome in outcomes)
    return rescaled[0] if inputs_agree and outcomes_agree else None


def unit_may_explain(own: Spread, others: Spread) -> bool:
    """Return whether a factor of at least 2, or Celsius for Fahrenheit, would turn one spread into the other."""
    is_multiple = any(_is_multiple(own, others, limits) for limits in _WEAK)
    return is_multiple or _are_temperatures(own, others) or _are_converted(own, others)


def _is_multiple(own: Spread, others: Spread, limits: _Evidence) -> bool:
    """Return whether the mean and the deviation both differ by about the same large factor."""
    if own.mean * others.mean <= 0:
        return False
    own_variation, other_variation = (each.deviation / abs(each.mean) for each in (own, others))
    least_variation, most_variation = sorted((own_variation, other_variation))
    if not 0 < most_variation <= _SAME_SHAPE * least_variation:
        return False
    is_smaller = abs(own.mean) < abs(others.mean)
    if is_smaller and math.hypot(1, other_variation) > math.sqrt(limits.mixture) * math.hypot(1, own_variation):
        return False

    ratio = others.mean / own.mean if is_smaller else own.mean / others.mean
    log_deviation = math.sqrt(2 * math.log(math.hypot(1, most_variation)))  # That of a log-normal distribution.
    is_large = ratio >= limits.factor and most_variation <= min(limits.most_variation, limits.shape * least_variation)
    separation = limits.factor_separation if is_large else limits.separation
    return ratio >= _LEAST_FACTOR and math.log(ratio) >= separation * log_deviation


def _are_temperatures(own: Spread, others: Spread) -> bool:
    """Return whether the means lie far apart, but agree if the smaller is in Celsius and the larger in Fahrenheit."""
    celsius, fahrenheit = sorted((own, others), key=lambda spread: spread.mean)
    are_apart = 0 < celsius.deviation < fahrenheit.deviation < (fahrenheit.mean - celsius.mean) / 2
    agree = abs(1.8 * celsius.mean + 32 - fahrenheit.mean) < 1.5 * fahrenheit.deviation
    return are_apart and agree and celsius.mean < _HOTTEST


def _are_converted(own: Spread, others: Spread) -> bool:
    """Return whether the means differ, but they and the deviations agree once the smaller is turned into Fahrenheit."""
    celsius, fahrenheit = sorted((own, others), key=lambda spread: spread.mean)
    narrower, wider = sorted((1.8 * celsius.deviation, fahrenheit.deviation))
    are_apart = fahrenheit.mean - celsius.mean > fahrenheit.deviation
    means_agree = abs(1.8 * celsius.mean + 32 - fahrenheit.mean) <= _SAME_CLIMATE * fahrenheit.deviation
    return are_apart and means_agree and 0 < wider <= _SAME_WEATHER * narrower and celsius.mean < _HOTTEST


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
