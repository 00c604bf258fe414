"""Compares two models on the same examples. Their errors are correlated, so separate intervals would be too wide. Pure.

A metric's *pseudo-values* are one number for each example, whose mean is the metric, and whose variance gives its
standard error. The difference of two models' pseudo-values therefore gives that of their difference.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics.intervals import Interval, mean_interval
from metisfl.metrics.validation import Floats, Outcomes


def pseudo_values(outcomes: Outcomes) -> dict[str, Floats]:
    """Return those of `rmse`, or of `auc`, `log_loss` and `accuracy` as far as they are defined, in this order."""
    if not outcomes.classes:
        squared_errors = np.square(outcomes.targets - outcomes.predicted, dtype=np.float64)
        rmse = np.sqrt(squared_errors.mean())
        return {"rmse": rmse / 2 + squared_errors / (2 * rmse) if rmse else squared_errors}

    values = {}
    if outcomes.logits is not None:
        columns = zip((outcomes.targets == label for label in outcomes.columns), outcomes.logits.T, strict=True)
        if areas := [_of_auc(actual, scores) for actual, scores in columns if 0 < actual.sum() < len(actual)]:
            values["auc"] = np.mean(areas, axis=0)
        if outcomes.are_risks:
            values["log_loss"] = outcomes.log_losses
    return values | {"accuracy": (outcomes.targets == outcomes.predicted).astype(np.float64)}


def _of_auc(actual: NDArray[np.bool_], scores: Floats) -> Floats:
    """Return the pseudo-values of DeLong's test, from the share of each example's pairs that is in order."""
    in_order = np.empty(len(scores))
    for own, sign in ((actual, 1), (~actual, -1)):
        others = np.sort(sign * scores[~own])
        below = others.searchsorted(sign * scores[own], "left") + others.searchsorted(sign * scores[own], "right")
        in_order[own] = below / 2 / len(others)
    auc = in_order[actual].mean()
    return np.asarray(auc + (in_order - auc) / np.where(actual, actual.mean(), 1 - actual.mean()))


def differences(one: Mapping[str, Floats], other: Mapping[str, Floats], persons: Any = None) -> dict[str, Interval]:
    """Return each metric of one model minus that of another, given their `pseudo_values`."""
    common = [name for name in one if name in other and one[name].shape == other[name].shape]
    intervals = {name: mean_interval(one[name].astype(np.float64) - other[name], persons) for name in common}
    return {name: interval for name, interval in intervals.items() if interval and np.isfinite(interval).all()}
