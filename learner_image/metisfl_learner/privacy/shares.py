"""Replaces a site's metrics that are shares of its examples, such as the accuracy, by what gives no small count.

A learner's code may give such a metric any name, so it is recognised by its value: a whole number of the examples.
"""

from collections.abc import Collection, MutableSequence

from metisfl.metrics.bounds import bound_names, bounded_names, range_of, share_metrics
from metisfl.metrics.events import is_loss
from metisfl.metrics.pooled import POOLED_METRICS
from metisfl.proto.v1 import model_pb2

_FLOAT32_ERROR = 3e-7


def take_shares(
    metrics: MutableSequence[model_pb2.Metric],
    rows: int,
    min_count: int,
    *,
    rounds: bool,
    of_tokens: Collection[str] = (),
    with_bounds: bool = True,
) -> list[model_pb2.Metric]:
    """Round or remove the shares of `rows` examples, add their bounds, and return them with their exact values.

    For `rounds`, see `range_of`. The metrics `of_tokens` are no shares of examples.
    """
    # An aggregator's learners may have done this already.
    bounded = bounded_names({metric.name for metric in metrics})
    others = {*POOLED_METRICS, *of_tokens, *bounded, *bound_names(bounded)}
    shares = []
    for metric in list(metrics):
        total = metric.examples or rows
        count = None if metric.name in others or is_loss(metric.name) else _count(metric.value, total)
        if count is None:
            continue
        shares.append(model_pb2.Metric(name=metric.name, value=metric.value, examples=metric.examples))
        shown = share_metrics(metric.name, range_of(count, total, min_count, rounds=rounds), total)
        metrics.extend(
            model_pb2.Metric(name=name, value=value, examples=metric.examples)
            for name, value in shown.items()
            if with_bounds or name == metric.name
        )
        metrics.remove(metric)
    return shares


def _count(value: float, total: int) -> int | None:
    """Return the number of examples of which a value is the share, or None if it is no such share."""
    if not (total and 0 <= value <= 1):
        return None
    count = round(value * total)
    return count if abs(value - count / total) <= _FLOAT32_ERROR else None
