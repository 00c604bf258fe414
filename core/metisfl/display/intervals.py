"""Writes estimates with their intervals, with no more digits than these support. Pure."""

from __future__ import annotations

import math
from collections.abc import Sequence

from metisfl.display.formatting import number


def supported_digits(value: float, lower: float, upper: float) -> list[str]:
    """Return the three numbers as texts. The last digit is between a fifth and a fiftieth of the interval's width."""
    if not 0 < upper - lower < math.inf:
        return [number(each) for each in (value, lower, upper)]
    decimals = 1 - math.floor(math.log10(2 * (upper - lower)))
    return [f"{round(each, decimals) + 0.0:.{max(decimals, 0)}f}" for each in (value, lower, upper)]


def interval_text(value: float, lower: float, upper: float) -> str:
    """Return a text such as "0.80 (0.72 to 0.87)"."""
    return "{} ({} to {})".format(*supported_digits(value, lower, upper))


def metric_title(name: str, classes: Sequence[str] = ()) -> str:
    """Return the name of a validation's metric, with the name of its class instead of the number."""
    metric, _, label = name.partition("/")
    if not label:
        return metric
    return f"{metric} of {classes[int(label)] if int(label) < len(classes) else f'class {label}'}"
