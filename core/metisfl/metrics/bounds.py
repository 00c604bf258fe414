"""Bounds in the place of a metric whose exact value would give a small count, such as a site's accuracy. Pure.

The bounds of `accuracy` are two further metrics, `accuracy_at_least` and `accuracy_at_most`. They are therefore sent,
averaged and stored like any other, also by a controller that does not know their meaning. The metric itself is rounded
if its count is large, and is left out if that is small.
"""

import math
from collections.abc import Collection, Mapping
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.counts import ROUNDING, is_small, rounded_counts

AT_LEAST, AT_MOST = "_at_least", "_at_most"


def bounded_names(names: Collection[str]) -> set[str]:
    """Return the metrics that have both of their bounds among these names."""
    stems = {name.removesuffix(AT_LEAST) for name in names if name.endswith(AT_LEAST)}
    return {stem for stem in stems if stem + AT_MOST in names}


def bound_names(names: Collection[str]) -> set[str]:
    """Return the names of the bounds of these metrics."""
    return {name + suffix for name in names for suffix in (AT_LEAST, AT_MOST)}


def metric_of(name: str) -> str:
    """Return the metric that has the bound `name`, or `name` if that is no bound."""
    return name.removesuffix(AT_LEAST).removesuffix(AT_MOST)


def without_needless_bounds[Value](metrics: Mapping[str, Value]) -> dict[str, Value]:
    """Return the metrics to show: bounds only remain if their metric has no value."""
    needless = bound_names(bounded_names(metrics) & metrics.keys())
    return {name: value for name, value in metrics.items() if name not in needless}


class CountRange(NamedTuple):
    """What a reader may learn of a count."""

    lower: int
    upper: int
    rounded: int | None
    """None if the count, or the rest of its total, is small."""


def range_of(count: int, total: int, min_count: int, *, rounds: bool) -> CountRange:
    """Return the range of a part of a known total, which leaves every small count possible if one part is small.

    With `rounds`, a large count is rounded too. That is needed if a small one would follow from it and another total.
    """
    if count in (0, total) or min_count <= 1:
        return CountRange(count, count, count)
    if total < 2 * min_count:  # Even to say which part is small would bound it.
        return CountRange(1, total - 1, None)
    if count > total / 2:
        rest = range_of(total - count, total, min_count, rounds=rounds)
        return CountRange(total - rest.upper, total - rest.lower, rest.rounded and total - rest.rounded)
    if count < min_count:
        return CountRange(1, min_count - 1, None)
    if not rounds:
        return CountRange(count, count, count)
    nearest = int(rounded_counts(count))
    lower = max(nearest - ROUNDING // 2, min_count)
    return CountRange(lower, min(nearest + ROUNDING // 2, total), max(nearest, lower))


def share_metrics(name: str, counts: CountRange, total: int) -> dict[str, float]:
    """Return what stands for the share `name`: its bounds unless it is exact, and its value unless that is hidden."""
    shown = {} if counts.lower == counts.upper == counts.rounded else {AT_LEAST: counts.lower, AT_MOST: counts.upper}
    if counts.rounded is not None:
        shown[""] = counts.rounded
    return {name + suffix: count / total for suffix, count in shown.items()}


def without_small_cells(metrics: Mapping[str, float], matrix: NDArray[np.int64], min_count: int) -> dict[str, float]:
    """Return what replaces the accuracy, precision, recall and F1 among `metrics`, if they would give a small cell of
    their confusion `matrix`. Otherwise, the result is empty."""
    total, found, actual, predicted = int(matrix.sum()), matrix.diagonal(), matrix.sum(axis=1), matrix.sum(axis=0)
    cells = [found, actual - found, predicted - found, total - actual - predicted + found]
    if not is_small(cells, min_count).any():
        return {}
    has_two_classes = len(matrix) == 2
    right = range_of(int(found.sum()), total, min_count, rounds=has_two_classes)
    shown = share_metrics("accuracy", right, total) if "accuracy" in metrics else {}

    names = metrics.keys() & {"precision", "recall", "f1"}
    if extremes := extreme_cells(matrix, min_count):
        lower, upper = (cells.metrics for cells in extremes)
    else:
        # No bound may depend on the size of a small class, and a mean over many classes says little about each.
        steps = 10 if has_two_classes or right.rounded is None else 100
        lower = {name: math.floor(metrics[name] * steps) / steps for name in names}
        upper = {name: min(lower[name] + 1 / steps, 1.0) if metrics[name] else 0.0 for name in names}
    for name in names:
        is_exact = lower[name] == upper[name]
        shown |= {name: lower[name]} if is_exact else {name + AT_LEAST: lower[name], name + AT_MOST: upper[name]}
    return shown


class Cells(NamedTuple):
    """The confusion matrix of two classes."""

    cleared: int
    false_alarms: int
    missed: int
    detected: int

    @property
    def shares(self) -> dict[str, tuple[int, int]]:
        """The part and the total of each metric that is a share of some examples."""
        return {
            "recall": (self.detected, self.detected + self.missed),
            "precision": (self.detected, self.detected + self.false_alarms),
            "specificity": (self.cleared, self.cleared + self.false_alarms),
        }

    @property
    def metrics(self) -> dict[str, float]:
        f1 = 2 * self.detected / (2 * self.detected + self.false_alarms + self.missed)
        return {name: part / max(total, 1) for name, (part, total) in self.shares.items()} | {"f1": f1}


def extreme_cells(matrix: NDArray[np.int64], min_count: int) -> list[Cells]:
    """Return the worst and the best cells that a reader must think possible, or none unless there are two large
    classes."""
    if len(matrix) != 2 or matrix.sum(axis=1).min() < min_count:
        return []
    negatives, positives = matrix.sum(axis=1).tolist()
    cleared = range_of(int(matrix[0, 0]), negatives, min_count, rounds=True)
    detected = range_of(int(matrix[1, 1]), positives, min_count, rounds=True)
    return [
        Cells(cleared.lower, negatives - cleared.lower, positives - detected.lower, detected.lower),
        Cells(cleared.upper, negatives - cleared.upper, positives - detected.upper, detected.upper),
    ]


class Reading(NamedTuple):
    """What is known of one version's metric, for a comparison with a target or with other versions."""

    lower: float
    upper: float
    tie_break: float = 0.0
    """Of two versions with the same bounds, that with the lower number counts as better. It is 0 for exact values."""

    @classmethod
    def of(cls, metrics: Mapping[str, float], name: str, version: int) -> Reading | None:
        """Return None if the metric is not reported. The loss breaks ties, or else the later version wins."""
        if name + AT_LEAST in metrics and name + AT_MOST in metrics:
            return cls(metrics[name + AT_LEAST], metrics[name + AT_MOST], metrics.get("loss", -version))
        return cls(metrics[name], metrics[name]) if name in metrics else None

    @property
    def middle(self) -> float:
        """The best guess of the value. It is rounded so that sums of the same bounds in another order are equal."""
        return self.lower if self.lower == self.upper else round((self.lower + self.upper) / 2, 12)

    def cost(self, *, maximise: bool) -> tuple[float, float]:
        """Return a key that sorts the best version first."""
        return -self.middle if maximise else self.middle, self.tie_break
