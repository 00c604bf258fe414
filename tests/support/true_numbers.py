"""Judges a published number by its digits alone."""

from decimal import Decimal


def is_rounding(shown, true, *, digits=None, decimals=None):
    """Whether `shown` is the true value, correctly rounded at its last digit, with at least so many significant
    `digits` or `decimals`. A number with more than ten digits does not count as rounded."""
    written = Decimal(repr(float(shown))).normalize()
    least = -decimals if digits is None else Decimal(float(true)).adjusted() + 1 - digits
    place = min(written.as_tuple().exponent, least)
    return len(written.as_tuple().digits) <= 10 and abs(shown - true) <= 0.5 * 10.0**place + 1e-7 * abs(true) + 1e-12
