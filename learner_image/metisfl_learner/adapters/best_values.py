"""Detects a "best so far" metric whose value was reached by the site's own model and by no global model.

Lightning also validates during local training, before the sites' models are averaged. A module that logs its best
accuracy then keeps reporting the local model's value for all later versions of the global model.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate, permutations
from typing import Any

_Metrics = dict[str, float]


class BestValues:
    """Records the metrics of every validation of one module, and warns of a best value that only the local model
    reached.
    """

    def __init__(self) -> None:
        self._sanity_checks: list[_Metrics] = []
        self._all_validations: list[_Metrics] = []
        self._global_validations: list[_Metrics] = []

    def add_local(self, metrics: Mapping[str, Any], *, sanity_check: bool = False) -> None:
        """Record a validation of the site's own model."""
        (self._sanity_checks if sanity_check else self._all_validations).append(_numbers(metrics))

    def add_global(self, metrics: Mapping[str, Any], warn: Callable[[str, str], object]) -> None:
        """Record a validation of the global model, and warn if it repeats the best value of the site's own model."""
        latest = _numbers(metrics)
        self._all_validations.append(latest)
        self._global_validations.append(latest)

        # Look for a metric `name` that is the running best of another metric, `source`.
        for name, source in permutations(latest, 2):
            # Some modules forget the result of the sanity check, and others do not.
            histories = (self._all_validations, self._sanity_checks + self._all_validations)
            if not any(_is_best_so_far(name, source, history) for history in histories):
                continue
            if not any(_has_value(version, source, latest[name]) for version in self._global_validations):
                warn(
                    "MetricOfLocalModel",
                    f"the metric '{name}' is the best '{source}' of the site's own model, before the mean, and no "
                    "version has reached it; to find the best version, set evaluation.best",
                )
                return


def _is_best_so_far(name: str, source: str, history: Sequence[_Metrics]) -> bool:
    """Return whether the metric `name` always equals the running minimum or maximum of the metric `source`."""
    for better in (min, max):
        running_best = accumulate((metrics.get(source, math.nan) for metrics in history), better)
        if all(_has_value(metrics, name, value) for metrics, value in zip(history, running_best, strict=True)):
            return True
    return False


def _has_value(metrics: _Metrics, name: str, value: float) -> bool:
    return math.isclose(metrics.get(name, math.nan), value, rel_tol=1e-6)


def _numbers(metrics: Mapping[str, Any]) -> _Metrics:
    """Convert the tensors that Lightning logs to numbers. Those with several values are left out."""
    return {name: float(value) for name, value in metrics.items() if math.prod(getattr(value, "shape", ())) == 1}
