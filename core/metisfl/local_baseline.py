"""Decides with which round of a site's local baseline the run's result is compared. Pure.

The result's own round would flatter the federation, because a small site's model overfits earlier.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class Criterion(NamedTuple):
    """What makes one model better than another. The default applies to a run without `evaluation.best`."""

    metric: str = "loss"
    maximise: bool = False

    def cost(self, metrics: Mapping[str, float]) -> float:
        return -metrics[self.metric] if self.maximise else metrics[self.metric]


class BaselineRound(NamedTuple):
    number: int
    metrics: Mapping[str, float]


def best_round(rounds: Sequence[BaselineRound], criterion: Criterion) -> BaselineRound:
    """Return the earliest of the best rounds, or the last round if none has the metric.

    There must be a round, and all must be measured on the same examples.
    """
    judged = [each for each in rounds if criterion.metric in each.metrics]
    if not judged:
        return max(rounds, key=lambda each: each.number)
    return min(judged, key=lambda each: (criterion.cost(each.metrics), each.number))
