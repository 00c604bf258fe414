"""Creates the confusion matrices, ROC curves and calibration curves of the API from the totals of pooled metrics."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np

from metisfl.api import CalibrationBin, CalibrationCurve, ConfusionMatrix, PartialConfusionMatrix, RocCurve
from metisfl.api.warnings import WarningReason
from metisfl.disclosure.counts import hidden_cells
from metisfl.metrics import calibration
from metisfl.metrics.pooled import AUC, CALIBRATION, CONFUSION_MATRIX, Sums
from metisfl.spec.termination import MetricSource
from metisfl.wire.input_names import CLASSES
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.rounds.values.evaluation import Total, noisy_counts
from metisfl_controller.state.metric_details import MetricDetails
from metisfl_controller.state.roc_curves import roc_curve
from metisfl_controller.state.warnings import WarningList

type VersionTotals = Mapping[MetricSource, tuple[int, Mapping[str, Total]]]
"""For each source, a version that it has evaluated, and the totals of that version's pooled metrics."""

_MAX_CURVES = 8


def pooled_figures(
    conductor: Conductor, versions: VersionTotals, stored: Iterable[MetricDetails] = ()
) -> dict[str, Any]:
    """Return the matrices and curves of these versions, as fields of `FederationDocument` or `ResultDocument`.

    `stored` have the result's figures whose totals are not kept.
    """
    classes = conductor.committed.model_format.input_names.names(CLASSES)
    table = conductor.federation.spec.table
    named_matrices = [_with_classes(matrix, classes) for matrix in _confusion_matrices(versions)]
    matrices, partial_matrices = _without_small_cells(named_matrices, _min_count(conductor))
    curves = _roc_curves(versions, _min_count(conductor))
    for details in stored:
        if details.partial_matrix is not None:
            partial_matrices.insert(0, _with_classes(details.partial_matrix, classes))
        if details.roc_curve is not None:
            curves.insert(0, details.roc_curve)
    return {
        "confusion_matrices": matrices,
        "partial_confusion_matrices": partial_matrices,
        "roc_curves": curves,
        "calibration_curves": _calibration_curves(
            versions, conductor.committed.warnings, table.min_count if table else 1
        ),
    }


def _min_count(conductor: Conductor) -> int:
    """Return the smallest count that may be shown. That of the statistics is larger if persons have several rows."""
    table = conductor.federation.spec.table
    statistics = conductor.tables.statistics
    min_count = table.min_count if table else 1
    if statistics is not None and statistics.document is not None:
        return max(min_count, statistics.document.min_count)
    return min_count


def _totals_with(versions: VersionTotals, metric: str) -> Iterator[tuple[MetricSource, int, Total]]:
    """Yield the source, the version and the total, for each source that has this pooled metric."""
    for source, (version, totals) in versions.items():
        if metric in totals:
            yield source, version, totals[metric]


def _confusion_matrices(versions: VersionTotals) -> list[ConfusionMatrix]:
    """Return the learners' noisy confusion matrix if it can be shown, or else that of each source."""
    version, totals = versions.get(MetricSource.LEARNERS, (0, {}))
    if (noisy := noisy_counts(totals)) and (accuracy := noisy.estimates().get("accuracy")) and accuracy.is_shown:
        counts, error = noisy.confusion_matrix()
        return [ConfusionMatrix(version=version, source=MetricSource.LEARNERS, counts=counts, error=error)]

    matrices = []
    for source, version, total in _totals_with(versions, CONFUSION_MATRIX):
        rounded = [list(map(round, row)) for row in total.sums.tolist()]
        matrices.append(ConfusionMatrix(version=version, source=source, counts=rounded))
    return matrices


def _with_classes[Matrix: (ConfusionMatrix, PartialConfusionMatrix)](matrix: Matrix, names: tuple[str, ...]) -> Matrix:
    """Add the names of the classes to a matrix. A model can have other outputs than its data has classes. The names are
    then left out."""
    return matrix.model_copy(update={"classes": list(names)}) if len(names) == len(matrix.counts) else matrix


def _without_small_cells(
    matrices: list[ConfusionMatrix], min_count: int
) -> tuple[list[ConfusionMatrix], list[PartialConfusionMatrix]]:
    """Divide the matrices into whole ones and those with hidden cells. The document has separate fields for them,
    because clients may require a number in each cell of a whole one."""
    whole = []
    partial = []
    for matrix in matrices:
        if matrix.error is None and (hidden := hidden_cells(np.array(matrix.counts), min_count)).any():
            counts = np.where(hidden, np.array(None), matrix.counts).tolist()
            partial.append(
                PartialConfusionMatrix(
                    version=matrix.version, source=matrix.source, counts=counts, classes=matrix.classes
                )
            )
        else:
            whole.append(matrix)
    return whole, partial


def _roc_curves(versions: VersionTotals, min_count: int) -> list[RocCurve]:
    totals = _totals_with(versions, AUC)
    return [curve for source, version, total in totals if (curve := roc_curve(version, source, total.sums, min_count))]


def _calibration_curves(versions: VersionTotals, warnings: WarningList, min_count: int) -> list[CalibrationCurve]:
    """Return a calibration curve for each source of metrics and each label that has examples."""
    # A site's policy may have its own minCount, of which only the warning tells.
    merged = min_count > 1 or any(warning.reason == WarningReason.CALIBRATION_MERGED for warning in warnings)

    curves = []
    for source, version, total in _totals_with(versions, CALIBRATION):
        has_several_labels = total.sums.shape[1] > 1
        for label, sums in enumerate(total.sums.T[:_MAX_CURVES]):
            if not sums[: calibration.BINS].any():
                continue
            curve = CalibrationCurve(
                version=version,
                source=source,
                label=label if has_several_labels else None,
                error=calibration.error(sums),
                merged=merged,
                bins=_calibration_bins(sums),
            )
            curves.append(curve)
    return curves


def _calibration_bins(sums: Sums) -> list[CalibrationBin]:
    """Return the bins of one label that have examples."""
    return [
        CalibrationBin(examples=round(examples), events=round(events), risk=risks / examples)
        for examples, risks, events in sums.reshape(3, -1).T
        if examples >= 1
    ]
