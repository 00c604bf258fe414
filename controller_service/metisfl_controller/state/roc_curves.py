"""Creates the ROC curve of the API, with the metrics of some thresholds, from the total of the metric `auc`. Pure."""

from collections.abc import Iterator

import numpy as np

from metisfl.api import RocCurve
from metisfl.api.documents import ThresholdMetrics
from metisfl.disclosure.counts import is_small
from metisfl.metrics import roc
from metisfl.metrics.pooled import Sums

_THRESHOLDS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.5, 0.7, 0.9)


def roc_curve(version: int, source: str, histograms: Sums, min_count: int, min_cell: int = 1) -> RocCurve | None:
    """Return None if no label has both kinds of examples. The limits are those of `threshold_metrics`. No count below
    `min_cell` follows from the steps of the curve, or from the digits of its area."""
    sizes = roc.class_sizes(histograms)
    if not sizes.size:
        return None
    auc = roc.area(histograms)
    if is_small(sizes, min_cell).any():
        auc = round(auc, roc.area_decimals(histograms, min_cell))
    has_two_classes = histograms.shape[1] == 1
    return RocCurve(
        version=version,
        source=source,
        auc=auc,
        true_positive_rates=_rates(histograms, min_cell),
        thresholds=list(threshold_metrics(histograms[:, 0], min_count, min_cell)) if has_two_classes else [],
    )


def _rates(histograms: Sums, min_cell: int) -> list[float]:
    """Return the curve with steps of at least `min_cell` examples, or nothing if a label would have only one step."""
    if min_cell > 1:
        labels = [roc.merged(label, min_cell) for label in histograms.T if roc.class_sizes(label).size]
        if any(np.count_nonzero(label.reshape(2, -1).any(axis=0)) < 2 for label in labels):
            return []
        histograms = np.transpose(labels)
    rates = roc.curve(histograms)
    return [] if rates is None else list(rates.round(4).tolist())


def threshold_metrics(histograms: Sums, min_count: int, min_cell: int = 1) -> Iterator[ThresholdMetrics]:
    """Yield the metrics of the thresholds that have at least `min_count` examples on each side, and none or at least
    `min_cell` in each cell of their confusion matrix."""
    negatives, positives = histograms.reshape(2, -1).sum(axis=1)
    for threshold in _THRESHOLDS:
        false_positives, true_positives = roc.counts_from(histograms, threshold)
        predicted = false_positives + true_positives
        cells = [false_positives, true_positives, negatives - false_positives, positives - true_positives]
        if min(predicted, negatives + positives - predicted) >= min_count and not is_small(cells, min_cell).any():
            yield ThresholdMetrics(
                threshold=threshold,
                recall=round(true_positives / positives, 2),
                precision=round(true_positives / predicted, 2),
                specificity=round(1 - false_positives / negatives, 2),
            )
