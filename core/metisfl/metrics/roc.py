"""The ROC curve and its area, from histograms of the scores of negative and of positive examples. Pure.

Histograms of different sites can be added, whereas a mean of their AUCs ignores how examples of different sites rank.
"""

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.counts import is_small

BINS = 1024

_LARGEST_LOGIT = 1e6
"""The largest logit with a bin of its own. Linear models that take large steps have logits in the thousands."""

_PARTS = 64
"""The number of equal parts into which a fine histogram divides each bin."""

_MOST_TIES = 0.05
"""If a smaller share of the pairs lies within single bins, their order changes an AUC by about 0.001 at most."""

_LEAST_OWN_SHARE = 0.95
"""A bin is divided only if it has this share of each class's examples in its cells of the fine histogram."""


def histograms_of(targets: NDArray[np.int64], logits: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the histogram of the logits whose target is 0, followed by that for target 1, with the shape (2 · BINS,).

    All values are NaN if any logit is NaN.
    """
    if np.isnan(logits).any():
        return np.full(2 * BINS, np.nan)

    return np.bincount(targets * BINS + bins_of(logits), minlength=2 * BINS).astype(np.float64)


def bins_of(logits: NDArray[np.float64]) -> NDArray[np.int64]:
    return np.asarray(np.clip(_positions(logits), 0, BINS - 1), np.int64)


def fine_histograms_of(targets: NDArray[np.int64], logits: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return histograms like `histograms_of`, but of the parts of bins, and wrapped around after BINS parts.

    Every 16th bin therefore has the same cells. That resolves any narrow range of scores, which need not be known.
    """
    parts = np.asarray(np.clip(_positions(logits) * _PARTS, 0, BINS * _PARTS - 1), np.int64)
    return np.bincount(targets * BINS + parts % BINS, minlength=2 * BINS).astype(np.float64)


def tied_share(histograms: NDArray[np.float64]) -> float:
    """Return the share of the pairs of a negative and a positive example that lie in one bin, for one label."""
    negative, positive = histograms.reshape(2, BINS)
    return float(negative @ positive / max(negative.sum() * positive.sum(), 1))


def are_coarse(histograms: NDArray[np.float64]) -> bool:
    """Return whether the bins are too wide for the AUC of any of these labels, each of which has 2 · BINS values."""
    return any(tied_share(of_label) > _MOST_TIES for of_label in histograms.reshape(-1, 2 * BINS))


def divided(histograms: NDArray[np.float64], fine: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return one label's examples in each part of each bin, with the shape (2, BINS, parts).

    If other bins have too many of the examples in a bin's cells, its own stay together in its first part.
    """
    counts = histograms.reshape(2, BINS, 1)
    cells = np.tile(fine.reshape(2, -1, _PARTS), (1, _PARTS, 1))
    totals = cells.sum(axis=2, keepdims=True)
    is_clear = (counts >= _LEAST_OWN_SHARE * totals).all(axis=0)
    return np.asarray(counts * np.where(is_clear, cells / np.maximum(totals, 1), np.arange(_PARTS) == 0))


def bin_centres() -> NDArray[np.float64]:
    """Return the logit in the middle of each bin."""
    scaled_logits = (np.arange(BINS) + 0.5) / (BINS / 2) - 1
    return np.asarray(2 * np.sinh(np.sinh(scaled_logits * _compressed(_LARGEST_LOGIT))))


def area(histograms: NDArray[np.float64]) -> float:
    """Return the mean AUC over the columns that have both negative and positive examples, or NaN if none has.

    `histograms` has the shape (2 · BINS, columns). A pair of examples within one bin counts as half correct.
    """
    negative, positive = np.split(histograms, 2)
    pairs = negative.sum(axis=0) * positive.sum(axis=0)
    negatives_below = negative.cumsum(axis=0) - negative / 2
    correctly_ordered_pairs = (positive * negatives_below).sum(axis=0)
    has_both = pairs > 0
    if not has_both.any():
        return float("nan")
    return float((correctly_ordered_pairs[has_both] / pairs[has_both]).mean())


def class_sizes(histograms: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the numbers of negative and of positive examples, with the shape (2, columns that have both)."""
    sizes = histograms.reshape(2, BINS, -1).sum(axis=1)
    return np.asarray(sizes[:, sizes.all(axis=0)])


def area_decimals(histograms: NDArray[np.float64], min_count: int) -> int:
    """Return the decimals at which any AUC is possible with any number of events, so that it does not reveal them.

    An AUC is a multiple of 1 / (events · non-events), divided by the number of classes over which it is a mean.
    """
    sizes = class_sizes(histograms)
    fewest = min_count if sizes.min() >= min_count else 1
    fewest_pairs = fewest * (sizes.sum(axis=0) - fewest).sum()
    return max(1, math.floor(math.log10(fewest_pairs)))


def merged(histograms: NDArray[np.float64], min_count: int) -> NDArray[np.float64]:
    """Return one label's histograms with neighbouring bins merged, until no bin has a small count of either class.

    If there is no such division, all examples are in one bin.
    """
    counts = histograms.reshape(2, BINS)
    result = np.zeros_like(counts)
    group, rest = np.zeros(2), counts.sum(axis=1)
    for index in np.flatnonzero(counts.any(axis=0))[::-1]:
        group, rest = group + counts[:, index], rest - counts[:, index]
        if not (rest.any() and is_small([group, rest], min_count).any()):
            result[:, index], group = group, np.zeros(2)
    return result.ravel()


def area_error(histograms: NDArray[np.float64]) -> float:
    """Return the standard error of one label's AUC, by DeLong, DeLong and Clarke-Pearson (Biometrics 44:837, 1988).

    `histograms` has the shape (2 · BINS,), with at least two negative and two positive examples.
    """
    negative, positive = np.split(histograms, 2)
    variance = 0.0
    for own, other in ((negative, positive), (positive, negative)):
        # An example's placement is the share of the other class that has a lower score.
        placements = (other.cumsum() - other / 2) / other.sum()
        deviations = placements - own @ placements / own.sum()
        variance += float(own @ deviations**2 / (own.sum() - 1) / own.sum())
    return float(np.sqrt(variance))


def curve(histograms: NDArray[np.float64], points: int = 101) -> NDArray[Any] | None:
    """Return the ROC curve, as true positive rates at evenly spaced false positive rates from 0 to 1.

    It is the mean over the columns that have both kinds of examples, or None if there is no such column.
    """
    negative, positive = (_at_or_above(histogram) for histogram in np.split(histograms, 2))
    curves = []
    for false_positives, true_positives in zip(negative.T, positive.T, strict=True):
        # At the lowest threshold, every example counts as positive.
        all_negatives = false_positives[-1]
        all_positives = true_positives[-1]
        if all_negatives and all_positives:
            grid = np.linspace(0, 1, points)
            curves.append(np.interp(grid, false_positives / all_negatives, true_positives / all_positives))
    return np.asarray(np.mean(curves, axis=0)) if curves else None


def counts_from(histograms: NDArray[np.float64], probability: float) -> tuple[float, float]:
    """Return the numbers of negative and of positive examples whose predicted probability is at least this one.

    `histograms` has the shape (2 · BINS,). The probability is moved to the nearest edge of a bin.
    """
    first_bin = round(float(_positions(np.log(probability / (1 - probability)))))
    negative, positive = np.split(histograms, 2)
    return float(negative[first_bin:].sum()), float(positive[first_bin:].sum())


def _positions(logits: Any) -> Any:
    """Return where logits lie among the bins: from 0 to BINS, except for extreme ones."""
    return (_compressed(logits) / _compressed(_LARGEST_LOGIT) + 1) * (BINS / 2)


def _at_or_above(histograms: NDArray[np.float64]) -> NDArray[np.float64]:
    """For each threshold from the highest down, the number of examples at or above it. The first row is 0."""
    descending = np.pad(histograms[::-1], ((1, 0), (0, 0)))
    return np.cumsum(descending, axis=0)


def _compressed(logits: Any) -> Any:
    """The scale on which bins are evenly spaced. They are 0.013 wide near 0, and 0.07 at logits of ±5."""
    return np.arcsinh(np.arcsinh(logits / 2))
