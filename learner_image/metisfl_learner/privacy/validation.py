"""What leaves a site for the validation of a version: its sums, and the site's own intervals.

Nothing of its own may give the site's exact events, because the total would then show those of a site that has few.
"""

import json
from collections.abc import Callable, Iterator
from functools import cache

from metisfl import logs
from metisfl.disclosure.counts import rounded_count
from metisfl.display.intervals import supported_fields
from metisfl.metrics.intervals import OBSERVED_EXPECTED, OF_CELLS, OF_COUNTS, SLOPE, Estimator, extreme_interval
from metisfl.metrics.pooled import AUC, CALIBRATION, CONFUSION_MATRIX
from metisfl.metrics.validation import FINE, Outcomes, packed, shapes_of, validation_sums
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.text import listed

_PERMITTED_AS = {SLOPE: CALIBRATION, OBSERVED_EXPECTED: CALIBRATION, "log_loss": "loss", "specificity": "recall"}
"""The names by which a policy's `metrics` allows the metrics that only a validation has."""


def validation_message(
    outcomes: Outcomes,
    min_count: int,
    *,
    allows_cells: bool,
    allows_sums: Callable[[str], bool],
    allows_own: Callable[[str], bool],
    offers_fine_scores: bool = True,
) -> pb.Validation:
    """Return all that the site's limits let leave, with masks or without.

    The functions say whether the policy allows the sums behind a metric, and the site's own value of it.
    """
    message = pb.Validation(min_count=min_count, has_persons=outcomes.persons is not None)
    sums = validation_sums(outcomes)
    if not sums:
        return message
    needed = metrics_behind(bool(outcomes.classes), has_scores=outcomes.logits is not None)
    if withheld := [metric for metric in needed if not allows_sums(metric)]:
        _log_withheld(listed(withheld))
    else:
        offered = {name: each for name, each in sums.items() if offers_fine_scores or not name.endswith(FINE)}
        message.shapes = json.dumps(shapes_of(offered))
        message.sums = packed(offered)

    estimator = Estimator(sums)
    hidden = estimator.revealing(min_count) & OF_CELLS if allows_cells else OF_COUNTS
    for name, interval in estimator.intervals(min_count).items():
        metric = name.partition("/")[0]
        if metric == AUC and not interval.error:  # Its limit would depend only on the size of the smaller class.
            interval = extreme_interval(interval.value, min_count)
        if allows_own(_PERMITTED_AS.get(metric, metric)) and metric not in hidden:
            message.own.add(name=name, **supported_fields(*interval))
    if message.own and estimator.events and allows_own(CALIBRATION):
        message.events = rounded_count(estimator.events)
    return message


@cache  # Every evaluation would repeat it.
def _log_withheld(metrics: str) -> None:
    logs.logger(__name__).info(
        "the metrics of all sites get no intervals, because this site withholds the sums behind %s; unless it shares "
        "no sums at all, its policy's maskedMetrics can allow them in masked totals",
        metrics,
    )


def metrics_behind(has_classes: bool, *, has_scores: bool) -> Iterator[str]:
    """Yield the metrics that the sums of a validation reveal. A policy must allow them all."""
    yield from ("accuracy", "recall", "precision", CONFUSION_MATRIX) if has_classes else ("rmse", "r2")
    if has_scores:
        yield from (AUC, CALIBRATION)
