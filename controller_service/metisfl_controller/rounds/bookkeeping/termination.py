"""All criteria for the end of one federation, and the metrics that they have received."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion, metric_name
from metisfl_controller.rounds.policies.termination.max_active_time import MaxActiveTime
from metisfl_controller.rounds.policies.termination.max_duration import MaxDuration
from metisfl_controller.rounds.policies.termination.max_rounds import MaxRounds
from metisfl_controller.rounds.policies.termination.plateau import PlateauWatch
from metisfl_controller.rounds.policies.termination.target import TargetMetric
from metisfl_controller.rounds.policies.termination.too_few_learners import TooFewLearners


@dataclass(frozen=True)
class Observed:
    """Final metrics of one version."""

    source: MetricSource
    version: int
    values: Mapping[str, float]


class Termination:
    """Applies the criteria for the end of a federation. `observed` are the metrics that earlier controllers recorded,
    oldest first. They do not include the version with which this controller started, because it is evaluated again."""

    def __init__(self, plan: Plan, observed: Iterable[Observed] = ()) -> None:
        self._seen: list[Observed] = []
        self._newest_versions: dict[MetricSource, int] = {}
        self._metric_names: dict[MetricSource, set[str]] = {}
        self.adopt(plan)
        for version_metrics in observed:
            self.observe(version_metrics)

    def adopt(self, plan: Plan) -> None:
        """Apply a changed plan, also to all earlier metrics."""
        self._rounds = MaxRounds(plan.max_rounds, "round" if plan.buffering is None else "version")
        self._duration = MaxDuration(plan.max_duration)
        self._active = MaxActiveTime(plan.max_active)
        self._too_few = TooFewLearners(plan.min_learners, plan.too_few_learners)
        self._watches: list[TargetMetric | PlateauWatch] = []
        if plan.target is not None:
            self._watches.append(TargetMetric(plan.target))
        if plan.plateau is not None:
            self._watches.append(PlateauWatch(plan.plateau))
        for observed in self._seen:
            self._pass_to_watches(observed)

    def by_rounds(self, version: int) -> Conclusion | None:
        """Return a conclusion if the newest version is the last one."""
        return self._rounds.judge(version)

    def by_time(self, started_at: float | None, now: float, active_seconds: float = 0.0) -> Conclusion | None:
        """Return a conclusion if a time limit has been reached."""
        return self._duration.judge(started_at, now) or self._active.judge(active_seconds)

    def by_ready_learners(self, ready: Collection[str], now: float, awaited: Collection[str] = ()) -> Conclusion | None:
        """Return a conclusion if there have been too few learners for too long. Call this at every step."""
        return self._too_few.judge(ready, now, awaited)

    def observe(self, observed: Observed) -> Conclusion | None:
        """Return a conclusion if the metrics end the federation. For each source, each version counts once, and only if
        it is newer than the previous ones."""
        if observed.version <= self._newest_versions.get(observed.source, -1):
            return None
        self._newest_versions[observed.source] = observed.version
        self._seen.append(observed)
        self._metric_names.setdefault(observed.source, set()).update(observed.values)
        return self._pass_to_watches(observed)

    @property
    def remark(self) -> str:
        """A warning if a metric that a criterion needs is missing in all reports so far; empty otherwise."""
        for watch in self._watches:
            reported = self._metric_names.get(watch.source)
            if reported is not None and watch.metric not in reported:
                names = ", ".join(metric_name(name, watch.source) for name in sorted(reported)) or "none"
                return (
                    f"termination depends on {metric_name(watch.metric, watch.source)}, which has not been "
                    f"reported; reported metrics: {names}"
                )
        return ""

    def _pass_to_watches(self, observed: Observed) -> Conclusion | None:
        """Pass a version's metrics to every criterion that watches one of them, and return the first conclusion."""
        conclusions = [
            watch.observe(observed.version, observed.values[watch.metric])
            for watch in self._watches
            if watch.source is observed.source and watch.metric in observed.values
        ]
        return next(filter(None, conclusions), None)
