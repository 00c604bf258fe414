"""Pooled metrics: computed from sums over the held-out examples of all learners, so that they equal the metrics of all
examples in one table. A mean of the learners' own F1 or RMSE does not. Pure.

Sums are float64 arrays of shape (rows, columns). A metric defines its rows, and has a column for each class or output.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics import calibration, roc
from metisfl.metrics.private import BINS, NOISY_COUNTS

type Sums = NDArray[np.float64]

AUC = "auc"
CALIBRATION = "calibration"
C_INDEX = "c_index"
CONFUSION_MATRIX = "confusion_matrix"
DICE = "dice"
PERPLEXITY = "perplexity"
MAX_SUMS = 16_384
"""Maximum number of values for one metric: 128 classes in a confusion matrix, 8 for the AUC, and 5,461 for precision,
recall or F1."""

CELL_METRICS = frozenset({"precision", "recall", "f1", CONFUSION_MATRIX})
"""The metrics from whose values cells of a confusion matrix follow, given the accuracy and the number of examples."""


@dataclass(frozen=True)
class PooledMetric:
    """Describes one pooled metric: the shape of its sums, how they are added, and how its value follows from them."""

    rows: int | None
    """The number of rows in the sums, or None if the sums are a square matrix."""

    value: Callable[[Sums], Any] | None
    """The function that computes the metric from its sums, or None if the metric is not a single number."""

    add: Callable[[Sums, Sums], Sums] = np.add
    """The function that combines the sums of two sets of examples."""

    signed_rows: tuple[int, ...] = ()
    """Rows that can be negative."""

    without_small_counts: Callable[[Sums, int], Sums | None] | None = None
    """The function that returns the sums which a site may send under `table.minCount`, or None if it may send none."""

    mean_rows: tuple[int, ...] = ()
    """Rows that are means, and so do not grow with the number of examples."""


def _macro_average(numerators: Sums, denominators: Sums, counts: Sums) -> float:
    """The mean of the classes' ratios. As in scikit-learn, 0 / 0 is 0, and classes that are neither a target nor
    predicted do not count."""
    ratios = np.divide(numerators, denominators, out=np.zeros_like(numerators), where=denominators > 0)
    occurring_classes = np.count_nonzero(counts.any(axis=0))
    return float(ratios.sum() / max(1, occurring_classes))


def _precision(counts: Sums) -> float:
    correct, _, predicted = counts
    return _macro_average(correct, predicted, counts)


def _recall(counts: Sums) -> float:
    correct, actual, _ = counts
    return _macro_average(correct, actual, counts)


def _f1(counts: Sums) -> float:
    correct, actual, predicted = counts
    return _macro_average(2 * correct, actual + predicted, counts)


def _dice(sums: Sums) -> float:
    """The mean over the classes that occur, of each one's mean over the cases that have it."""
    cases, scores = sums[:, sums[0] > 0]
    return float((scores / cases).mean()) if len(cases) else math.nan


def _rmse(sums: Sums) -> float:
    count, squared_errors = sums
    return float(np.sqrt(squared_errors / count).mean())


def _r2(sums: Sums) -> float:
    """The mean R² of the outputs. As in scikit-learn, constant targets give 1 for exact predictions, and else 0."""
    count, squared_errors, _, squared_deviations = sums
    scores = np.where(squared_deviations > 0, 1 - squared_errors / squared_deviations, squared_errors == 0)
    return float(scores.mean()) if count.min() > 1 else math.nan


def _add_moments(one: Sums, other: Sums) -> Sums:
    """Combine the R² sums of two sets of examples, with the pairwise update of Chan, Golub and LeVeque.

    Plain sums of squares would lose the variance of large targets, such as timestamps.
    """
    # Row 0 is the count, row 2 the mean of the targets, and row 3 the sum of their squared distances from it.
    total = one + other
    share_of_other = other[0] / np.maximum(total[0], 1)
    mean_difference = other[2] - one[2]
    total[2] = one[2] + mean_difference * share_of_other
    total[3] += mean_difference**2 * one[0] * share_of_other
    return total


def _perplexity(sums: Sums) -> float:
    tokens, cross_entropy = sums.sum(axis=1)
    return float(np.exp(cross_entropy / tokens))


def _c_index(sums: Sums) -> float:
    concordant, comparable, _ = sums.sum(axis=1)
    return float(concordant / comparable)


def _withhold_few_events(sums: Sums, min_count: int) -> Sums | None:
    """Return the sums of the c-index that a site may send, with the number of events set to 0.

    Returns None if there are only a few events, because their pairs would reveal the ranks of their times.
    """
    # The rows are the concordant pairs, the comparable pairs, and the events.
    if 0 < sums[2].sum() < min_count:
        return None
    return sums * [[1], [1], [0]]


POOLED_METRICS: Mapping[str, PooledMetric] = {
    # Rows: correct predictions, targets and predictions of each class. Binary problems only have the positive class.
    "precision": PooledMetric(3, _precision),
    "recall": PooledMetric(3, _recall),
    "f1": PooledMetric(3, _f1),
    # A row for each class of targets, and a column for each predicted class.
    CONFUSION_MATRIX: PooledMetric(None, None),
    # Rows: the histogram of the scores of negative examples, and that of positive ones.
    AUC: PooledMetric(2 * roc.BINS, roc.area),
    # Rows: the examples in each bin of risks, the sums of their risks, and their events.
    CALIBRATION: PooledMetric(3 * calibration.BINS, calibration.error, without_small_counts=calibration.merged),
    # Rows: concordant pairs within a site, comparable pairs, and the events, which only the site's gate reads.
    C_INDEX: PooledMetric(3, _c_index, without_small_counts=_withhold_few_events),
    # Rows: the cases whose target has the class, and the sum of their Dice coefficients. The background has no column.
    DICE: PooledMetric(2, _dice),
    # Rows: examples, and their squared errors. R² adds the mean of the targets, and their squared deviations from it.
    "rmse": PooledMetric(2, _rmse),
    "r2": PooledMetric(4, _r2, _add_moments, signed_rows=(2,), mean_rows=(2,)),
    # Rows: tokens, and their cross-entropy in nats.
    PERPLEXITY: PooledMetric(2, _perplexity),
    # Rows: counts with noise, and its variance. Only a site's gate makes these, see `metisfl.metrics.private`.
    NOISY_COUNTS: PooledMetric(2, None, signed_rows=(0,)),
}


DETAILED_METRICS = frozenset(POOLED_METRICS) - {"rmse", PERPLEXITY, C_INDEX, NOISY_COUNTS}
"""The metrics whose sums say more than a value and its weight, and have no noise. A site sends them only in a masked
total, unless it permits more."""


def sums_of(name: str, values: Any) -> Sums:
    """Reshape `values` into the sums of the metric `name`.

    Raises ValueError if they cannot be those of this metric. They may be NaN or infinite.
    """
    metric = POOLED_METRICS.get(name)
    if metric is None:
        raise ValueError(f"{name!r:.80} is not a pooled metric; this release knows {', '.join(POOLED_METRICS)}")
    flat = np.array(values, np.float64).ravel()
    if flat.size > MAX_SUMS:
        raise ValueError(f"{name} has {flat.size} sums; at most {MAX_SUMS} are allowed, so there are too many classes")

    # A metric without a fixed number of rows has a square matrix of sums.
    rows = metric.rows or math.isqrt(flat.size)
    is_incomplete_square = metric.rows is None and rows * rows != flat.size
    if not flat.size or flat.size % rows or is_incomplete_square:
        raise ValueError(f"{name} has {flat.size} sums, which do not form {metric.rows or 'a square of'} rows")
    sums = flat.reshape(rows, -1)

    if name == NOISY_COUNTS:
        cells = sums.shape[1]
        is_square = cells == math.isqrt(cells) ** 2
        if cells != 2 * BINS and not is_square:
            raise ValueError(f"{name} has {cells} cells, which are neither bins of scores nor a confusion matrix")
    unsigned_rows = np.delete(sums, metric.signed_rows, axis=0)
    if (unsigned_rows < 0).any():
        raise ValueError(f"{name} has negative sums")
    return sums


def scaled_sums(name: str, values: Any, factor: float) -> Sums:
    """Return a metric's sums as they would be if each example counted `factor` times. Raises ValueError."""
    sums = sums_of(name, values)
    is_mean = np.isin(np.arange(len(sums)), POOLED_METRICS[name].mean_rows)
    sums[~is_mean] *= factor
    return sums


def total_of(name: str, parts: Sequence[Sums]) -> Sums | None:
    """The sums of all parts together; None if their shapes differ, or if the total is not finite."""
    if len({part.shape for part in parts}) != 1:
        return None
    with np.errstate(all="ignore"):
        total = reduce(POOLED_METRICS[name].add, parts)
    return total if np.isfinite(total).all() else None


def values_of(sums: Mapping[str, Sums]) -> dict[str, float]:
    """Compute pooled metrics from their sums, by name. Those that are not a single finite number are left out."""
    values = {}
    with np.errstate(all="ignore"):
        for name, metric_sums in sums.items():
            if compute := POOLED_METRICS[name].value:
                values[name] = float(compute(metric_sums))
    return {name: value for name, value in values.items() if math.isfinite(value)}
