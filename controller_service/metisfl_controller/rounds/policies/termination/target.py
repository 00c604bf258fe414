"""Ends a federation when a metric reaches a target."""

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.metrics.bounds import Reading
from metisfl.spec.termination import MetricSource
from metisfl.text import number
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion, metric_name
from metisfl_controller.rounds.policies.termination.work import Work, one_round_each


@dataclass(frozen=True)
class Target:
    """A limit for one metric, which `patience` consecutive evaluated versions must reach. Exactly one limit is set."""

    metric: str
    at_least: float | None = None
    at_most: float | None = None
    patience: int = 1
    source: MetricSource = MetricSource.LEARNERS
    counts_version_0: bool = True
    """False if version 0 has a learner's initial weights, which are no result."""

    def met_by(self, value: float) -> bool:
        if self.at_least is not None:
            return value >= self.at_least
        return self.at_most is not None and value <= self.at_most

    def worst(self, reading: Reading) -> float:
        """Return the bound that decides, so that a target only counts as met if that is certain."""
        return reading.upper if self.at_least is None else reading.lower

    def may_be_met_by(self, reading: Reading) -> bool:
        return self.met_by(reading.lower) or self.met_by(reading.upper)

    def __str__(self) -> str:
        name = metric_name(self.metric, self.source)
        return f"{name} ≥ {self.at_least}" if self.at_least is not None else f"{name} ≤ {self.at_most}"


class TargetMetric:
    """Counts the consecutive versions that have reached a target, and the rounds of training between them."""

    def __init__(self, target: Target, work: Work = one_round_each) -> None:
        self.metric = target.metric
        self.source = target.source
        self._target = target
        self._work = work
        self._streak: list[int] = []
        self._was_met_untrained = False

    def observe(self, version: int, reading: Reading) -> Conclusion | None:
        """Record the metric of a version, and return a conclusion if enough versions in a row have met the target.

        The version must be newer than the previous ones.
        """
        value = self._target.worst(reading)
        if not self._target.met_by(value):
            self._streak.clear()
            return None
        if version == 0 and not self._target.counts_version_0:
            self._was_met_untrained = True
            return None
        self._streak.append(version)
        rounds = 1 + (self._work(version) - self._work(self._streak[0]))
        if min(len(self._streak), rounds) < self._target.patience:
            return None
        streak_in_words = f", in {len(self._streak)} evaluated versions in a row" if self._target.patience > 1 else ""
        or_better = " or better" if reading.lower < reading.upper else ""
        message = f"version {version} reached {self._target}: {number(value, 6)}{or_better}{streak_in_words}"
        if self._was_met_untrained:
            message += "; so did the untrained version 0"
        return Conclusion(RunReason.TARGET_METRIC_REACHED, message)
