"""What a model achieves that ignores its inputs. A metric means little without this reference. Pure."""

import math
from collections.abc import Mapping, Sequence

from metisfl.api.changes import TrivialBaseline
from metisfl.api.statistics import StatisticsDocument
from metisfl.metrics.bounds import AT_MOST
from metisfl.spec.table import ColumnSpec
from metisfl.spec.termination import MetricSource
from metisfl_driver.local.results.record import RunRecord

_ROUNDING = 1e-6
"""The error of an accuracy that learners have computed in float32."""

_USEFUL_AUC = 0.6
"""Below this AUC, another threshold would not help."""


def trivial_baseline(record: RunRecord) -> TrivialBaseline | None:
    """Return the score of a model that ignores its inputs, or None if the run's results do not determine it.

    This is the accuracy of the most frequent class, or the RMSE of the mean. It is derived from values that the run
    shows anyway, so it discloses nothing more.
    """
    baseline = _baseline(record)
    metrics = {metric.name: metric.value for metric in record.result.metrics}
    if baseline is None or _may_beat(baseline, metrics, record):
        return baseline
    verdict = f"on the held-out examples, the result's {baseline.metric} is no better than the baseline's"
    if any(curve.thresholds and curve.auc >= _USEFUL_AUC for curve in record.result.roc_curves):
        verdict += "; the report shows what other thresholds than 0.5 would give"
    return baseline.model_copy(update={"verdict": verdict})


def _may_beat(baseline: TrivialBaseline, metrics: Mapping[str, float], record: RunRecord) -> bool:
    value = metrics.get(baseline.metric, metrics.get(baseline.metric + AT_MOST))
    if value is None:
        return True
    if baseline.metric == "rmse":
        return value < baseline.value
    if _has_two_hidden_classes(record) and metrics.get("recall") == 0:
        return False
    # The shown baseline may be that of the training rows.
    share = _positive_share(record)
    return value > (baseline.value if share is None else max(share, 1 - share)) + _ROUNDING


def _has_two_hidden_classes(record: RunRecord) -> bool:
    return any(len(matrix.counts) == 2 for matrix in record.result.partial_confusion_matrices)


def _positive_share(record: RunRecord) -> float | None:
    """Return the held-out share of the second of two classes, if accuracy, recall and precision determine it."""
    metrics = {metric.name: metric.value for metric in record.result.metrics}
    accuracy, recall, precision = map(metrics.get, ("accuracy", "recall", "precision"))
    if not (_has_two_hidden_classes(record) and accuracy and recall and precision):
        return None
    errors_per_positive = (1 - recall) + recall * (1 / precision - 1)
    return (1 - accuracy) / errors_per_positive if errors_per_positive else None


def _implied_majority_baseline(record: RunRecord, classes: Sequence[str], min_count: int) -> TrivialBaseline | None:
    """Return the held-out share of the larger of two classes, unless it would show a count below `min_count`."""
    share = _positive_share(record)
    if share is None or round(min(share, 1 - share) * record.result.metrics[0].examples) < min_count:
        return None
    majority = classes[1] if share > 0.5 else classes[0]
    return TrivialBaseline(metric="accuracy", value=max(share, 1 - share), method=f"always answering {majority!r}")


def _baseline(record: RunRecord) -> TrivialBaseline | None:
    table = record.federation.spec.derived_table
    target = table.target_column if table else None
    if target is not None and target.values is None:
        return _mean_baseline(record)
    if baseline := _held_out_majority_baseline(record):
        return baseline
    if target is None or record.statistics is None or not _is_of_tested_sites(record.statistics, record):
        return None
    # A learner may predict something other than the target's classes, such as groups of them.
    if any(matrix.classes == target.values for matrix in record.result.partial_confusion_matrices):
        implied = _implied_majority_baseline(record, target.values or (), record.statistics.min_count)
        return implied or _training_majority_baseline(record.statistics, target)
    return None


def _is_of_tested_sites(statistics: StatisticsDocument, record: RunRecord) -> bool:
    """Return whether no site is missing from either the statistics or the result's metrics.

    The most frequent class differs between sites, so a baseline of other sites can flatter a model.
    """
    learners = record.document.learners
    held_out = sum(learner.test_examples for learner in learners)
    is_tested_by_all = all(metric.examples >= held_out for metric in record.result.metrics)
    return is_tested_by_all and statistics.learners >= sum(learner.test_examples > 0 for learner in learners)


def _mean_baseline(record: RunRecord) -> TrivialBaseline | None:
    """Return the RMSE of always answering the mean. It follows from R² = 1 − MSE / variance."""
    pooled = {metric.name: metric.value for metric in record.result.metrics if metric.pooled}
    if "rmse" not in pooled or pooled.get("r2", 1) >= 1:
        return None
    rmse = pooled["rmse"] / math.sqrt(1 - pooled["r2"])
    return TrivialBaseline(metric="rmse", value=rmse, method="always answering the mean")


def _held_out_majority_baseline(record: RunRecord) -> TrivialBaseline | None:
    """Return the accuracy of always answering the most frequent class of the learners' held-out examples.

    This needs a confusion matrix without noise, and returns None if there is none.
    """
    for matrix in record.result.confusion_matrices:
        class_sizes = [sum(row) for row in matrix.counts]
        is_exact = matrix.error is None
        if matrix.source == MetricSource.LEARNERS and is_exact and any(class_sizes):
            majority_index = class_sizes.index(max(class_sizes))
            name = repr(matrix.classes[majority_index]) if matrix.classes else f"class {majority_index}"
            accuracy = max(class_sizes) / sum(class_sizes)
            return TrivialBaseline(metric="accuracy", value=accuracy, method=f"always answering {name}")
    return None


def _training_majority_baseline(statistics: StatisticsDocument, target: ColumnSpec) -> TrivialBaseline | None:
    """Return the share of the most frequent class among the training rows.

    This is for a confusion matrix with hidden cells, which the sizes of its classes could reveal.
    """
    column = next((entry for entry in statistics.columns if entry.name == target.name), None)
    if column is None or not column.categories or statistics.count_error is not None:
        return None
    largest = max(column.categories, key=lambda category: category.count)
    if len(largest.values) > 1:
        return None
    share = largest.count / sum(category.count for category in column.categories)
    method = f"always answering {largest.values[0]!r}, on the training rows"
    if largest.includes_missing:
        method += ", where the few without a target count as right"
    return TrivialBaseline(metric="accuracy", value=share, method=method)
