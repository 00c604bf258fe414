"""`differentialPrivacy.metrics: Private`: a site's histogram of predictions, and the metrics of the total. Pure.

For two classes with scores, the histogram has BINS bins of the score for each class. Otherwise, it is the confusion
matrix. A regression has one cell, for its clipped squared errors. Each unit changes all cells together by at most 1,
so the sensitivity is 1.

It travels as the sums named NOISY_COUNTS, of shape (2, cells): the counts with noise, and the variance of that noise.
Both add up over sites and aggregators. Negative counts are kept, because setting them to 0 would bias the total.
"""

import math
from collections.abc import Sequence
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

CLIPPED_RMSE = "clipped_rmse"
CLIPPED_DEVIATIONS = 3
"""In `clipped_rmse`, an error counts as at most so many standard deviations of the target."""

BINS = 16
"""The number of bins of scores for each class. With more, the noise would outweigh the counts."""

MAX_CLASSES = 90
"""The most classes with which the sums of a confusion matrix fit into a message."""

MAX_ERROR = 0.05
"""A fraction with a larger standard error is not shown."""

_MAX_RELATIVE_ERROR = 0.2
_MISCALIBRATION = 1.2
"""A model predicts far too few or too many events if it is off by more than this factor."""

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

    errors: list[NDArray[np.float64]] = field(default_factory=list)
    """For a regression, instead of the others: each batch's absolute errors, of shape (examples,)."""

    def histogram(self, examples: int, persons: NDArray[Any] | None = None, limit: float | None = None) -> list[int]:
        """Return the exact histogram of the predictions, in multiples of 1 / SCALE.

        It must not leave the site without noise. `persons`: identifies the person of each example, whose examples then
        share one count. `limit`: the largest error of a regression that counts. Raises ValueError unless each example
        has one class, or one error and there is a limit.
        """
        _, shares = shares_of(examples, persons)
        if self.errors:
            errors = np.concatenate(self.errors)
            if limit is None or len(errors) != examples:
                raise ValueError("a regression must predict the target of spec.table, which needs a min and a max")
            # With values from -1 to 1, and not from 0 to 1, the same noise hides half as much. NaN counts as the limit.
            values = 2 * (np.fmin(errors, limit) / limit) ** 2 - 1
            return [int((values * shares).astype(np.int64).sum())]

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
        return [int(count) for count in np.bincount(cells, weights=shares, minlength=self.classes * width)]


def as_squared_errors(noisy: Sequence[float], units: int, limit: float) -> list[float]:
    """Convert a regression's noisy cell and its variance to the sum of its squared errors, and that sum's variance."""
    cell, variance = noisy
    factor = limit**2 / 2
    return [factor * (cell + units), factor**2 * variance]


@dataclass(frozen=True)
class Estimate:
    """A private metric. `error` is the standard error that the noise and the bins cause, without that of sampling the
    held-out rows."""

    value: float
    error: float
    max_error: float = MAX_ERROR

    @property
    def is_shown(self) -> bool:
        return self.error <= self.max_error


class NoisyCounts:
    """Estimates metrics from the noisy histograms of all sites.

    `sums` is their total, as the module describes it, and `units` is the exact number of examples or persons.
    """

    def __init__(self, sums: NDArray[np.float64], units: int) -> None:
        counts, variances = sums
        self._squared_errors = float(counts[0]) if len(counts) == 1 else None
        self._has_scores = len(counts) == 2 * BINS
        self._classes = 2 if self._has_scores else math.isqrt(len(counts))
        self._units = max(units, 1)
        self._variance = float(variances.max())
        # The exact total is known, so any surplus is noise, and is removed from all cells alike.
        surplus = (counts.sum() - units) / len(counts)
        self._counts = (counts - surplus).reshape(self._classes, -1)

    def estimates(self) -> dict[str, Estimate]:
        """The metrics that are single numbers, also those that must not be shown."""
        if self._squared_errors is not None:
            return {CLIPPED_RMSE: self._rmse(self._squared_errors)}
        estimates = {"accuracy": self._accuracy()}
        if self._has_scores:
            estimates["auc"] = self._auc()
        return estimates

    def confusion_matrix(self) -> tuple[list[list[int]], float]:
        """Return the estimated confusion matrix in whole, non-negative counts, and the standard error of a count."""
        cells_per_count = self._counts.size // self._classes**2
        return self._matrix().round().clip(0).astype(int).tolist(), self._error_of_sum(cells_per_count)

    def miscounted_events(self) -> tuple[int, int] | None:
        """Return the observed and the predicted events, if these differ widely and beyond chance; otherwise None.

        The risks within a bin are not known, so the predicted number is the possible one that is nearest the observed.
        """
        if not self._has_scores:
            return None
        observed = self._counts[1].sum()
        edges = np.concatenate([[0], 1 / (1 + np.exp(-_EDGES)), [1]])
        # First whether even the highest possible risks are too low, and then whether the lowest are too high.
        for risks, sign in ((edges[1:], 1), (edges[:-1], -1)):
            tolerated = risks * _MISCALIBRATION**sign
            slopes = sign * np.array([-tolerated, 1 - tolerated])
            noise_variance = self._variance * slopes.size * slopes.var()
            sampling_variance = (slopes**2 * self._counts.clip(0)).sum()
            if (slopes * self._counts).sum() > 2.5 * math.sqrt(noise_variance + sampling_variance):
                return max(0, round(observed)), max(0, round(risks @ self._counts.sum(axis=0)))
        return None

    def _rmse(self, squared_errors: float) -> Estimate:
        mean, error = max(squared_errors, 0) / self._units, math.sqrt(self._variance) / self._units
        rmse = math.sqrt(mean)
        return Estimate(rmse, math.sqrt(mean + error) - rmse, _MAX_RELATIVE_ERROR * rmse)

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
