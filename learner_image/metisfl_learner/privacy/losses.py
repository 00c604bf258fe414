"""Takes a classifier's losses out of what a site sends, where they would give a small count (`metisfl.metrics.events`).

With masks, they leave in a total of each version instead. All other sites then keep theirs back too, because their
values could be subtracted from that total.
"""

from collections.abc import Callable, MutableSequence

from metisfl.metrics import calibration
from metisfl.metrics.events import events_of, is_loss
from metisfl.metrics.pooled import CALIBRATION, sums_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl_learner.privacy.metric_details import take_named

WITHHELD = (
    "the loss is not sent, because it would give a small number of events; it needs a study with masks, whose "
    "controller has release 0.12.0 or later, or metricDetails in the site's policy"
)


def held_out_events(evaluation: pb.Evaluation, count: Callable[[], float | None] | None) -> float | None:
    """Return `events_of` an evaluation that still has all of its sums, or else the learner's own `count`."""
    events = events_of({sums.name: sums_of(sums.name, sums.values) for sums in evaluation.sums}, evaluation.examples)
    return count() if events is None and count else events


def names_in(evaluation: pb.Evaluation) -> list[str]:
    """Return the losses of an evaluation that are means over examples."""
    return [
        metric.name for metric in evaluation.metrics if is_loss(metric.name) and metric.name not in evaluation.tokens
    ]


def take(evaluation: pb.Evaluation) -> pb.Evaluation:
    """Remove the losses and the calibration error from an evaluation, and return the losses as one of their own."""
    names = names_in(evaluation)
    losses = pb.Evaluation(model_version=evaluation.model_version, examples=evaluation.examples)
    losses.metrics.extend(take_named(evaluation.metrics, names))
    take_named(evaluation.metrics, (CALIBRATION, calibration.AT_MOST))
    drop(evaluation.local_baseline)
    return losses


def drop(metrics: MutableSequence[model_pb2.Metric]) -> None:
    """Remove the losses and the calibration error of a training, or of a local baseline."""
    take_named(
        metrics, {CALIBRATION, calibration.AT_MOST, *(metric.name for metric in metrics if is_loss(metric.name))}
    )
