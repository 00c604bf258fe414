"""What a model achieves that ignores its inputs. A metric means little without this reference. Pure."""

from __future__ import annotations

import math

from metisfl.api.changes import TrivialBaseline
from metisfl.api.statistics import StatisticsDocument
from metisfl.spec.table import ColumnSpec
from metisfl.spec.termination import MetricSource
from metisfl_driver.local.results.record import RunRecord


def trivial_baseline(record: RunRecord) -> TrivialBaseline | None:
    """Return the score of a model that ignores its inputs, or None if the run's results do not determine it.

    This is the accuracy of the most frequent class, or the RMSE of the mean. It is derived from values that the run
    shows anyway, so it discloses nothing more.
    """
    table = record.federation.spec.derived_table
    target = table.target_column if table else None
    if target is not None and target.values is None:
        return _of_mean(record)
    if baseline := _of_held_out_classes(record):
        return baseline
    if target is None or record.statistics is None:
        return None
    # A learner may predict something other than the target's classes, such as groups of them.
    if any(matrix.classes == target.values for matrix in record.document.partial_confusion_matrices):
        return _of_training_classes(record.statistics, target)
    return None


def _of_mean(record: RunRecord) -> TrivialBaseline | None:
    """Return the RMSE of always answering the mean. It follows from R² = 1 − MSE / variance."""
    pooled = {metric.name: metric.value for metric in record.result.metrics if metric.pooled}
    if "rmse" not in pooled or pooled.get("r2", 1) >= 1:
        return None
    rmse = pooled["rmse"] / math.sqrt(1 - pooled["r2"])
    return TrivialBaseline(metric="rmse", value=rmse, method="always answering the mean")


def _of_held_out_classes(record: RunRecord) -> TrivialBaseline | None:
    for matrix in record.document.confusion_matrices:
        sizes = [sum(row) for row in matrix.counts]
        if matrix.source == MetricSource.LEARNERS and matrix.error is None and any(sizes):
            index = sizes.index(max(sizes))
            name = repr(matrix.classes[index]) if matrix.classes else f"class {index}"
            return TrivialBaseline(metric="accuracy", value=max(sizes) / sum(sizes), method=f"always answering {name}")
    return None


def _of_training_classes(statistics: StatisticsDocument, target: ColumnSpec) -> TrivialBaseline | None:
    """Return the share of the most frequent class among the training rows.

    This is for a confusion matrix with hidden cells, which the sizes of its classes could reveal.
    """
    column = next((each for each in statistics.columns if each.name == target.name), None)
    if column is None or not column.categories or statistics.count_error is not None:
        return None
    largest = max(column.categories, key=lambda each: each.count)
    if len(largest.values) > 1 or largest.includes_missing:
        return None
    share = largest.count / sum(each.count for each in column.categories)
    method = f"always answering {largest.values[0]!r}, on the training rows"
    return TrivialBaseline(metric="accuracy", value=share, method=method)
