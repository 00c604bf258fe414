"""Writes estimates with their intervals, with no more digits than these support. Pure."""

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

from metisfl.text import number

if TYPE_CHECKING:
    from metisfl.api.documents import Estimate, MetricValue, ValidationDocument

_LOWER_IS_BETTER = frozenset({"rmse", "log_loss"})


def supported_digits(value: float, lower: float, upper: float) -> list[str]:
    """Return the three numbers as texts. The last digit is between a fifth and a fiftieth of the interval's width."""
    if not 0 < upper - lower < math.inf:
        return [number(each) for each in (value, lower, upper)]
    # Published limits are already rounded, and must gain no digit because 0.83 - 0.78 is slightly below 0.05.
    decimals = 1 - math.floor(math.log10(2 * (upper - lower)) + 1e-9)
    return [f"{round(each, decimals) + 0.0:.{max(decimals, 0)}f}" for each in (value, lower, upper)]


def written_like(value: float, metric: Estimate | MetricValue | None) -> str:
    """Write a value with the digits of the metric that it stands beside, so that equal values look equal."""
    if metric is None or metric.lower is None or metric.upper is None:
        return number(value)
    return supported_digits(value, metric.lower, metric.upper)[0]


def supported_fields(value: float, lower: float, upper: float, error: float) -> dict[str, float]:
    """Return the rounded fields of an estimate. From all their digits, the number of events could be computed."""
    value, lower, upper = map(float, supported_digits(value, lower, upper))
    return {"value": value, "lower": lower, "upper": upper, "error": float(f"{error:.2g}")}


def interval_text(value: float, lower: float, upper: float) -> str:
    """Return a text such as "0.80 (0.72 to 0.87)"."""
    return "{} ({} to {})".format(*supported_digits(value, lower, upper))


def needed_for_intervals(validation: ValidationDocument) -> str:
    """Say what a site without intervals lacks. If the total has intervals, all sites have allowed them."""
    counts = f"at least {validation.min_count} held-out {'persons' if validation.has_persons else 'examples'}"
    if validation.classes:
        counts += " in each class"
    permission = "" if validation.overall else ", and an external site must allow them"
    return f"for intervals, a site needs {counts}{permission}"


def verdict(name: str, lower: float, upper: float) -> str:
    """Say whether the first model is better, given the interval of a difference in the metric `name`.

    The word follows the limits as they are shown, because a publication has only those.
    """
    _, lower, upper = map(float, supported_digits(0, lower, upper))
    if lower <= 0 <= upper:
        return "cannot tell"
    return "better" if (upper < 0) == (name in _LOWER_IS_BETTER) else "worse"


def metric_title(name: str, classes: Sequence[str] = ()) -> str:
    """Return the name of a validation's metric, with the name of its class instead of the number."""
    metric, _, label = name.partition("/")
    if not label:
        return metric
    return f"{metric} of {classes[int(label)] if int(label) < len(classes) else f'class {label}'}"
