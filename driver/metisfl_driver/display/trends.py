"""Metrics over rounds as sparklines. Pure."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from metisfl.api import FederationDocument, RoundDocument
from metisfl.display.formatting import evaluators_name, training_name

_BARS = "▁▂▃▄▅▆▇█"


@dataclass
class Trend:
    """The values of a metric, oldest first, and the version that the newest belongs to."""

    version: int = 0
    values: list[float] = field(default_factory=list)

    def add(self, version: int, value: float) -> None:
        self.version = version
        self.values.append(value)


def trends(document: FederationDocument, rounds: Sequence[RoundDocument]) -> dict[str, Trend]:
    """Return the trend of each metric by its shown name.

    The means of the learners' training reports come first, then the metrics of evaluated versions, and then those of
    the evaluators.
    """
    by_name: dict[str, Trend] = {}
    for entry in rounds:
        for name, value in entry.train_metrics.items():
            by_name.setdefault(training_name(name), Trend()).add(entry.version, value)

    for entry in rounds:
        for metric in entry.metrics:
            by_name.setdefault(metric.name, Trend()).add(metric.version, metric.value)
    for metric in document.metrics:
        by_name.setdefault(metric.name, Trend(metric.version, [metric.value]))

    for entry in rounds:
        for metric in entry.evaluator_metrics:
            by_name.setdefault(evaluators_name(metric.name), Trend()).add(metric.version, metric.value)
    for metric in document.evaluator_metrics:
        by_name.setdefault(evaluators_name(metric.name), Trend(metric.version, [metric.value]))
    return by_name


def sparkline(values: Sequence[float], width: int) -> str:
    """The last `width` values as bars of eight heights. Values that are not finite leave a gap."""
    shown = list(values[-width:])
    finite = [value for value in shown if math.isfinite(value)]
    if not finite:
        return " " * len(shown)
    # Halved, because the difference of the largest floats would overflow.
    half_min = min(finite) / 2
    half_span = max(finite) / 2 - half_min

    def bar_of(value: float) -> str:
        if not math.isfinite(value):
            return " "
        return _bar((value / 2 - half_min) / half_span if half_span else 0.5)

    return "".join(map(bar_of, shown))


def _bar(share: float) -> str:
    """Return the block character for a height between 0 and 1."""
    return _BARS[min(int(share * len(_BARS)), len(_BARS) - 1)]
