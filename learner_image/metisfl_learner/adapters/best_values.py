"""Notices a metric that is the best value so far of another one, and that only a site's own model has reached.

Lightning also validates during training, before the mean. A module that logs its best accuracy then reports that of
the site's own model for all later versions.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate, permutations
from typing import Any

_Metrics = dict[str, float]


class BestValues:
    """The metrics of all validations of one module."""

    def __init__(self) -> None:
        self._sanity_checks: list[_Metrics] = []
        self._all: list[_Metrics] = []
        self._global: list[_Metrics] = []

    def add_local(self, metrics: Mapping[str, Any], *, sanity_check: bool = False) -> None:
        """Record a validation of the site's own model."""
        (self._sanity_checks if sanity_check else self._all).append(_numbers(metrics))

    def add_global(self, metrics: Mapping[str, Any], warn: Callable[[str, str], object]) -> None:
        """Record the validation of a version, and warn if it repeats the best value of the site's own model."""
        latest = _numbers(metrics)
        self._all.append(latest)
        self._global.append(latest)
        for name, source in permutations(latest, 2):
            # Some modules forget the result of the sanity check, and others do not.
            histories = (self._all, self._sanity_checks + self._all)
            if not any(_is_best_so_far(name, source, history) for history in histories):
                continue
            if not any(_has_value(version, source, latest[name]) for version in self._global):
                warn(
                    "MetricOfLocalModel",
                    f"the metric '{name}' is the best '{source}' of the site's own model, before the mean, and no "
                    "version has reached it; to find the best version, set evaluation.best",
                )
                return


def _is_best_so_far(name: str, source: str, history: Sequence[_Metrics]) -> bool:
    for better in (min, max):
        best = accumulate((metrics.get(source, math.nan) for metrics in history), better)
        if all(_has_value(metrics, name, value) for metrics, value in zip(history, best, strict=True)):
            return True
    return False


def _has_value(metrics: _Metrics, name: str, value: float) -> bool:
    return math.isclose(metrics.get(name, math.nan), value, rel_tol=1e-6)


def _numbers(metrics: Mapping[str, Any]) -> _Metrics:
    """Convert the tensors that Lightning logs to numbers. Those with several values are left out."""
    return {name: float(value) for name, value in metrics.items() if math.prod(getattr(value, "shape", ())) == 1}
