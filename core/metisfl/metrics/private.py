"""`differentialPrivacy.metrics: Private`: a site's histogram of predictions, and the metrics of the total. Pure.

For two classes with scores, the histogram has BINS bins of the score for each class. Otherwise, it is the confusion
matrix. Each unit adds at most 1 to all cells together, so the sensitivity is 1.

It travels as the sums named NOISY_COUNTS, of shape (2, cells): the counts with noise, and the variance of that noise.
Both add up over sites and aggregators. Negative counts are kept, because setting them to 0 would bias the total.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.integer_noise import shares_of

NOISY_COUNTS = "noisy_counts"
PREDICTIONS = "predictions"
"""The pooled metric under which a learner returns `Predictions`. They are never sent."""

METRICS = ("accuracy", "auc", "confusion_matrix")
"""The metrics that follow from the histogram."""

BINS = 16
"""The number of bins of scores for each class. With more, the noise would outweigh the counts."""

MAX_CLASSES = 90
"""The most classes with which the sums of a confusion matrix fit into a message."""

MAX_ERROR = 0.05
"""A metric with a larger standard error is not shown."""

_EDGES = 1.2 * np.sinh(0.29 * np.arange(1 - BINS // 2, BINS // 2))
"""Logits from -4.5 to 4.5, with the decision's threshold in the middle. Equal bins of the probability would put all
scores of a rare outcome into the first one."""

_ORDER_IN_BIN = 0.3
"""The assumed deviation of the AUC from ½ for a model whose scores all lie in one bin.

It estimates the error that binning causes, which shrinks with a bin's share of the scores.
"""


@dataclass(eq=False)
class Predictions:
    """What a model has predicted for each held-out example, in their order. Each list has an array for each batch, of
    shape (2, examples): the examples' classes, and then the predicted classes or the logits of class 1."""

    classes: int = 2
    decisions: list[NDArray[Any]] = field(default_factory=list)
    scores: list[NDArray[Any]] = field(default_factory=list)

    def histogram(self, examples: int, persons: NDArray[Any] | None = None) -> list[int]:
        """Return the exact histogram of the predictions, in multiples of 1 / SCALE.

        It must not leave the site without noise. `persons`: identifies the person of each example, whose examples then
        share one count. Raises ValueError unless each example has one class.
        """
        has_scores = self.classes == 2 and bool(self.scores)
        batches = self.scores if has_scores else self.decisions
        targets, outputs = np.hstack(batches or [np.zeros((2, 0))])
        if len(targets) != examples:
            raise ValueError("the model must predict one class for each held-out example")
        if self.classes > MAX_CLASSES:
            raise ValueError(f"the model may have at most {MAX_CLASSES} classes, and has {self.classes}")

        # The histogram has a row for each true class, and a column for each bin of scores or predicted class.
        if has_scores:
            # NaN is sorted into the last bin. An error would be an exact answer about one example.
            columns = _EDGES.searchsorted(outputs)
            width = BINS
        else:
            columns = outputs
            width = self.classes
        cells = (targets * width + columns).astype(np.int64)
        _, shares = shares_of(examples, persons)
        return [int(count) for count in np.bincount(cells, weights=shares, minlength=self.classes * width)]


@dataclass(frozen=True)
class Estimate:
    """A private metric. `error` is the standard error that the noise and the bins cause, without that of sampling the
    held-out rows."""

    value: float
    error: float

    @property
    def is_shown(self) -> bool:
        return self.error <= MAX_ERROR


class NoisyCounts:
    """Estimates metrics from the noisy histograms of all sites.

    `sums` is their total, as the module describes it, and `units` is the exact number of examples or persons.
    """

    def __init__(self, sums: NDArray[np.float64], units: int) -> None:
        counts, variances = sums
        self._has_scores = len(counts) == 2 * BINS
        self._classes = 2 if self._has_scores else math.isqrt(len(counts))
        self._units = max(units, 1)
        self._variance = float(variances.max())
        # The exact total is known, so any surplus is noise, and is removed from all cells alike.
        surplus = (counts.sum() - units) / len(counts)
        self._counts = (counts - surplus).reshape(self._classes, -1)

    def estimates(self) -> dict[str, Estimate]:
        """The metrics that are single numbers, also those that must not be shown."""
        estimates = {"accuracy": self._accuracy()}
        if self._has_scores:
            estimates["auc"] = self._auc()
        return estimates

    def confusion_matrix(self) -> tuple[list[list[int]], float]:
        """Return the estimated confusion matrix in whole, non-negative counts, and the standard error of a count."""
        cells_per_count = self._counts.size // self._classes**2
        return self._matrix().round().clip(0).astype(int).tolist(), self._error_of_sum(cells_per_count)

    def _matrix(self) -> NDArray[np.float64]:
        """Return the noisy confusion matrix. With scores, the bins on each side of the threshold are added up."""
        return np.asarray(self._counts.reshape(self._classes, self._classes, -1).sum(axis=2))

    def _error_of_sum(self, cells: int) -> float:
        """Return the standard error of the sum of `cells` cells of the histogram.

        Removing the surplus has made the total exact, so the error falls to 0 as the sum comes to include all cells.
        """
        return math.sqrt(self._variance * cells * (1 - cells / self._counts.size))

    def _accuracy(self) -> Estimate:
        cells_on_diagonal = self._counts.size // self._classes
        error = self._error_of_sum(cells_on_diagonal)
        correct_predictions = np.trace(self._matrix())
        return Estimate(_clamp_to_fraction(correct_predictions / self._units), error / self._units)

    def _auc(self) -> Estimate:
        """Estimate the AUC. The error of the noise follows from the derivatives of the AUC by the counts."""
        class_sizes = self._counts.sum(axis=1)
        if class_sizes.min() <= 2 * self._error_of_sum(BINS):
            # The noise hides whether one of the classes has any examples.
            return Estimate(value=0.5, error=0.5)

        # The AUC is the chance that a positive example scores above a negative one. Pairs in one bin count half.
        negative, positive = self._counts / class_sizes[:, None]
        negatives_below = negative.cumsum() - negative / 2
        positives_above = 1 - positive.cumsum() + positive / 2
        auc = float(positive @ negatives_below)

        # The error combines that of the noise with that of the unknown order within bins.
        slopes = np.concatenate([(positives_above - auc) / class_sizes[0], (negatives_below - auc) / class_sizes[1]])
        binning_error = _ORDER_IN_BIN * float((negative * positive) @ (negative + positive)) / 2
        noise_variance = self._variance * slopes.size * slopes.var()
        return Estimate(_clamp_to_fraction(auc), math.sqrt(noise_variance + binning_error**2))


def _clamp_to_fraction(value: float) -> float:
    return min(max(float(value), 0.0), 1.0)
