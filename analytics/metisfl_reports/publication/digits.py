"""Rounds one true value to the digits that a journal prints. A half is rounded away from 0, as in spreadsheets."""

import math
from decimal import ROUND_HALF_UP, Context, Decimal

from metisfl_analyses.digits import needs_exponent

_LEVEL = 0.05
_MOST_DIGITS = 12
_LONG = 1e6
"""From this size on, a number is printed with an exponent."""


def estimate(value: float, unit: float = 0) -> float:
    """Round to three significant digits, but keep all digits before the point.

    If `unit` is given, the value keeps so many digits that its last place is not above `unit`.
    """
    return _significant(value, _digits(value, unit))


def _digits(value: float, unit: float) -> int:
    """Return the number of significant digits that `estimate` keeps."""
    magnitude = Decimal(value).adjusted()
    digits = max(3, magnitude + 1) if abs(value) < _LONG else 3
    if 0 < unit < math.inf:
        digits = max(digits, magnitude + 1 - math.floor(math.log10(unit)))
    return min(digits, _MOST_DIGITS)


def interval(value: float, lower: float, upper: float, unit: float = 0) -> tuple[float, float, float]:
    """Round an estimate and its limits to the same decimals: the most that `estimate` would give to any of them.

    A narrow interval keeps more, as it would be 1.00 (1.00 to 1.00). `unit` is that of `estimate`, for `value`.
    """
    width_unit = (upper - lower) / 4
    value_unit = min(unit, width_unit) if unit else width_unit
    exact = (value, lower, upper)
    units = (value_unit, width_unit, width_unit)
    if any(needs_exponent(estimate(number)) for number in exact):
        return estimate(value, value_unit), estimate(lower, width_unit), estimate(upper, width_unit)
    places = max(
        _digits(number, its_unit) - 1 - Decimal(number).adjusted()
        for number, its_unit in zip(exact, units, strict=True)
    )
    return decimals(value, places), decimals(lower, places), decimals(upper, places)


def whole(count: float) -> int:
    return int(decimals(count, 0))


def p_value(p: float) -> float:
    """Round to two significant digits. A value that would become 0.05 keeps the digits that tell it from 0.05."""
    digits = 2
    while _significant(p, digits) == _LEVEL and digits < _MOST_DIGITS:
        digits += 1
    return _significant(p, digits)


def probability(value: float) -> float:
    """Round to two decimals. A value that would become 0 or 1 keeps the decimals that tell it from these."""
    return decimals(value, probability_places(value))


def probability_places(value: float) -> int:
    """Return the number of decimals that `probability` keeps."""
    places = 2
    while value not in (0, 1) and decimals(value, places) in (0, 1) and places < _MOST_DIGITS:
        places += 1
    return places


def decimals(value: float, places: int) -> float:
    """Round to `places` decimals, with a half rounded away from 0."""
    return float(Decimal(value).scaleb(places).to_integral_value(ROUND_HALF_UP).scaleb(-places))


def _significant(value: float, digits: int) -> float:
    return float(Context(prec=digits, rounding=ROUND_HALF_UP).create_decimal(value))
