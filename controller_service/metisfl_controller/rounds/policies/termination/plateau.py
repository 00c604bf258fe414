"""Ends a federation when a metric stops improving.

best ← v_t when v_t is better than best by more than minDelta. The plateau is reached when this has not happened for
`rounds` consecutive evaluated versions (early stopping, Prechelt 1998).
"""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.spec.termination import Goal, MetricSource
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion, metric_name


@dataclass(frozen=True)
class Plateau:
    """The settings of `termination.plateau`. `rounds` counts evaluated versions."""

    metric: str
    rounds: int
    goal: Goal
    min_delta: float = 0.0
    source: MetricSource = MetricSource.LEARNERS


class PlateauWatch:
    """Keeps the best value so far, and how many versions ago it was reached."""

    def __init__(self, plateau: Plateau) -> None:
        self.metric = plateau.metric
        self.source = plateau.source
        self._plateau = plateau
        self._best: tuple[int, float] | None = None
        self._since = 0

    def observe(self, version: int, value: float) -> Conclusion | None:
        """Add the metric of an evaluated version, which must be newer than the previous ones."""
        if self._best is None or self._gain(value, self._best[1]) > self._plateau.min_delta:
            self._best = (version, value)
            self._since = 0
            return None
        self._since += 1
        if self._since < self._plateau.rounds:
            return None
        best_version, best = self._best
        by = f" by more than {self._plateau.min_delta:g}" if self._plateau.min_delta else ""
        return Conclusion(
            RunReason.PLATEAU,
            f"{metric_name(self.metric, self.source)} has not improved{by} in {self._since} evaluated versions: "
            f"{best:.6g} at version {best_version}, {value:.6g} at version {version}",
        )

    def _gain(self, value: float, best: float) -> float:
        return value - best if self._plateau.goal is Goal.MAXIMISE else best - value
