"""Figures and tables in Markdown."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

MISSING = "—"
NOT_MEASURED = "Not measured yet."


def seconds(value: float) -> str:
    """Three digits, in the unit that fits."""
    for factor, unit in ((1.0, "s"), (1e3, "ms")):
        if value * factor >= 1:
            return f"{_digits(value * factor)} {unit}"
    return f"{_digits(value * 1e6)} µs"


def optional_seconds(value: float | None) -> str:
    return MISSING if value is None else seconds(value)


def bytes_(value: float) -> str:
    """Three digits, in powers of ten."""
    for factor, unit in ((1e9, "GB"), (1e6, "MB"), (1e3, "kB")):
        if value >= factor:
            return f"{_digits(value / factor)} {unit}"
    return f"{value:.0f} B"


def rate(bytes_per_second: float) -> str:
    return f"{bytes_(bytes_per_second)}/s"


def percent(fraction: float) -> str:
    return f"{100 * fraction:.0f} %"


def times(ratio: float) -> str:
    return f"{ratio:.1f} ×" if ratio < 10 else f"{ratio:.0f} ×"


def seconds_and_factor(value: float, ratio: float) -> str:
    return f"{seconds(value)} ({times(ratio)})"


def runs(counts: Collection[int]) -> str:
    """A sentence that says of how many runs some figures are medians, given that number for each figure."""
    if max(counts) == 1:
        return "Each figure is from one run."
    return f"Each figure is the median of {span(counts)} runs."


def span(numbers: Collection[float]) -> str:
    """Such as "2 to 5", or "3" if all numbers are the same."""
    least = min(numbers)
    most = max(numbers)
    return f"{least}" if least == most else f"{least} to {most}"


def machine(description: Mapping[str, Any]) -> str:
    return f"{description['cores']} cores ({description['cpu']})"


def listed(items: Sequence[str]) -> str:
    """Such as "a, b and c". A comma precedes the "and" if an item also contains that word."""
    *others, last = items
    if not others:
        return last
    conjunction = ", and" if any(" and " in item for item in items) else " and"
    return f"{', '.join(others)}{conjunction} {last}"


def count(number: int) -> str:
    for size, unit in ((10**6, "M"), (10**3, "k")):
        if number >= size:
            return f"{number / size:.3g}{unit}"
    return str(number)


def table(head: Sequence[str], rows: Sequence[Sequence[str]], left: int = 1) -> str:
    """The first `left` columns are words; the others are figures, and stand right."""
    borders = ["---"] * left + ["--:"] * (len(head) - left)
    return "\n".join("| " + " | ".join(row) + " |" for row in [head, borders, *rows])


def _digits(value: float) -> str:
    return f"{value:.3g}" if value < 1000 else f"{value:,.0f}"
