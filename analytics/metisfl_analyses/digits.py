"""Estimates as papers print them. Pure."""

import math
from decimal import ROUND_HALF_UP, Context, Decimal, localcontext

from metisfl.api.analyses import BuiltInResult

HIDDEN = "-"
_MAX_DECIMALS = 8


class Digits:
    """Formats the numbers of exact results, which only the study's team sees."""

    def estimate(self, value: float | None) -> str:
        """Format an estimate with two decimals, or with two significant digits if it is small."""
        if value is None:
            return HIDDEN
        if needs_exponent(value):
            return f"{value:.1e}"
        if 0 < abs(value) < 0.1:
            rounded = Context(prec=2, rounding=ROUND_HALF_UP).create_decimal(value)
            return f"{float(rounded):#.2g}"
        return fixed(value, 2 if abs(value) < 1000 else 0)

    def interval(self, value: float | None, lower: float | None, upper: float | None) -> str:
        """Format an estimate and the limits of its interval with the same decimals, as in 1.25 (1.10 to 1.42)."""
        if value is None or lower is None or upper is None or any(map(needs_exponent, (value, lower, upper))):
            return _interval(self.estimate(value), self.estimate(lower), self.estimate(upper))
        half_width = (upper - lower) / 2
        places = _decimals(self.estimate(max(abs(value), half_width)))
        # No number that is not 0 may read as 0, and a ratio per small unit must not read 1.00 (1.00 to 1.00).
        for number in (value, lower, upper, half_width):
            if number:
                places = max(places, min(math.ceil(-math.log10(abs(number))), _MAX_DECIMALS))
        return _interval(fixed(value, places), fixed(lower, places), fixed(upper, places))

    def survival(self, value: float | None, lower: float | None, upper: float | None) -> str:
        """Format a survival probability with the limits of its interval."""
        return self.interval(value, lower, upper)

    def moments(self, mean: float, deviation: float | None, *, is_rounded: bool) -> str:
        """Format a mean, followed by its standard deviation in parentheses."""
        if is_rounded:
            # Zeros after a rounded value would look like known digits.
            return f"≈{known(mean)} ({known(deviation)})"
        return f"{self.estimate(mean)} ({self.estimate(deviation)})"

    def coefficient(self, value: float) -> str:
        return f"{value:.4g}"

    def statistic(self, value: float) -> str:
        return fixed(value, 2)

    def p(self, p: float | None) -> str:
        """Format a p-value. Below 0.1 it has three decimals, so that 0.046 and 0.054 differ."""
        if p is None:
            return ""
        if p < 0.001:
            return "<0.001"
        return fixed(p, 3 if p < 0.1 else 2)

    def p_clause(self, p: float) -> str:
        """Format a p-value for a sentence, as in "p = 0.040" or "p < 0.001"."""
        text = self.p(p)
        return f"p < {text.removeprefix('<')}" if text.startswith("<") else f"p = {text}"

    def marked(self, text: str, is_rounded: bool | None) -> str:
        """Put ≈ in front of `text` if it is a rounded number among exact ones."""
        return f"≈{text}" if is_rounded else text


class PublishedDigits(Digits):
    """Formats results that were rounded for publication, with exactly the digits that they have.

    Rounding them again, or adding zeros, would make them wrong.
    """

    def estimate(self, value: float | None) -> str:
        return HIDDEN if value is None else _own_digits(value, 3)

    def interval(self, value: float | None, lower: float | None, upper: float | None) -> str:
        """Format an estimate with its limits. They were rounded to the same decimals, of which floats lose the last
        zeros: 1.030 (1.017 to 1.042)."""
        return _with_same_decimals(self.estimate(value), self.estimate(lower), self.estimate(upper))

    def survival(self, value: float | None, lower: float | None, upper: float | None) -> str:
        return _with_same_decimals(*map(_probability, (value, lower, upper)))

    def moments(self, mean: float, deviation: float | None, *, is_rounded: bool) -> str:
        return super().moments(mean, deviation, is_rounded=False)

    def coefficient(self, value: float) -> str:
        return self.estimate(value)

    def statistic(self, value: float) -> str:
        return self.estimate(value)

    def p(self, p: float | None) -> str:
        return super().p(p) if p is None or p < 0.001 else _own_digits(p, 2)


class EarlierPublishedDigits(PublishedDigits):
    """Formats a publication of release 0.6.0 or earlier, which rounded all counts, and each limit on its own."""

    def interval(self, value: float | None, lower: float | None, upper: float | None) -> str:
        """Format an estimate with its limits, and restore the last zeros that floats lose: 1.030 (1.017 to 1.042).

        The limits of a narrow interval have more than three digits. All three numbers then get that many decimals.
        """
        numbers = (value, lower, upper)
        places = max(_further_decimals(lower), _further_decimals(upper))
        return _interval(*(self._with_decimals(figure, places) for figure in numbers))

    def _with_decimals(self, value: float | None, places: int) -> str:
        """Format an estimate with at least `places` decimals, unless it is hidden or needs an exponent."""
        text = self.estimate(value)
        if value is None or needs_exponent(value) or _decimals(text) >= places:
            return text
        return fixed(value, places)

    def survival(self, value: float | None, lower: float | None, upper: float | None) -> str:
        return _interval(*map(_probability, (value, lower, upper)))

    def marked(self, text: str, is_rounded: bool | None) -> str:
        """Return the text without a mark, because all published counts are rounded, and a footnote says so."""
        return text


def digits_of(result: BuiltInResult) -> Digits:
    """Return the formatter for a result's numbers, which depends on whether they were rounded for publication."""
    if result.has_only_rounded_counts:
        return EarlierPublishedDigits()
    return PublishedDigits() if result.for_publication else Digits()


def known(value: float | None) -> str:
    """Format a value that was rounded before, with the digits that it has."""
    return HIDDEN if value is None else f"{value:.12g}"


def fixed(value: float, decimals: int) -> str:
    """Format a value with so many decimals.

    A half is rounded away from 0, as on the web page and in spreadsheets: 50 of 160 are 31.3 %.
    """
    with localcontext(rounding=ROUND_HALF_UP):
        return f"{Decimal(value):.{decimals}f}"


def range_text(least: float | None, most: float | None, decimals: int | None = None) -> str:
    """Format a range as "least to most". Its ends keep their own digits, unless `decimals` is given."""
    if decimals is None or least is None or most is None:
        return f"{known(least)} to {known(most)}"
    return f"{fixed(least, decimals)} to {fixed(most, decimals)}"


def _interval(value: str, lower: str, upper: str) -> str:
    return value if lower == upper == HIDDEN else f"{value} ({lower} to {upper})"


def _with_same_decimals(value: str, lower: str, upper: str) -> str:
    """Format an interval whose numbers get zeros up to the most decimals, unless one is hidden or has an exponent."""
    texts = (value, lower, upper)
    if any(text == HIDDEN or "e" in text for text in texts):
        return _interval(*texts)
    places = max(map(_decimals, texts))
    return _interval(*(f"{Decimal(text):.{places}f}" for text in texts))


def _decimals(text: str) -> int:
    return len(text.partition(".")[2])


def needs_exponent(value: float) -> bool:
    return abs(value) >= 1e6 or 0 < abs(value) < 1e-4


def _own_digits(value: float, least: int) -> str:
    """Format a value that was rounded to at least `least` significant digits, with zeros up to that number."""
    if not value:
        return "0"
    shortest = Decimal(repr(value)).normalize()
    digits = max(least, len(shortest.as_tuple().digits))
    if needs_exponent(value):
        return f"{value:.{digits - 1}e}"
    leading_digit_exponent = shortest.adjusted()
    decimals = max(digits - 1 - leading_digit_exponent, 0)
    return fixed(value, decimals)


def _probability(value: float | None) -> str:
    """Format a published probability with two decimals, or with all of its digits if it has more."""
    if value is None:
        return HIDDEN
    return fixed(value, 2) if round(value, 2) == value else known(value)


def _further_decimals(limit: float | None) -> int:
    """Return the number of decimals of a published limit that has more than three digits, and otherwise 0."""
    if limit is None or needs_exponent(limit):
        return 0
    fits_three_digits = float(f"{limit:.3g}") == limit
    if fits_three_digits:
        return 0
    return _decimals(_own_digits(limit, 3))
