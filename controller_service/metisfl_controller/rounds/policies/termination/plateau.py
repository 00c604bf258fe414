"""Ends a federation when a metric stops improving.

best ← v_t when v_t is better than best by more than minDelta. The plateau is reached when this has not happened for
`rounds` consecutive evaluated versions (early stopping, Prechelt 1998), and for as many rounds of training. The second
condition only matters with protocol Asynchronous, where a version is worth a part of a round.
"""

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.local_baseline import Criterion
from metisfl.metrics.bounds import Reading
from metisfl.spec.termination import Goal, MetricSource
from metisfl.text import plural
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion, metric_name
from metisfl_controller.rounds.policies.termination.work import Work, one_round_each
from metisfl_controller.rounds.values.votes import Lead


@dataclass(frozen=True)
class Plateau:
    """The settings of `termination.plateau`. `rounds` counts evaluated versions, and rounds of training."""

    metric: str
    rounds: int
    goal: Goal
    min_delta: float = 0.0
    source: MetricSource = MetricSource.LEARNERS
    first_version: int = 0
    """Earlier versions do not count, because another method of training begins with this one."""

    earliest_end: int = 0
    """No earlier version ends the federation, so that this method has time to catch up."""

    def by_votes(self, lead: Lead, criterion: Criterion | None, work: Work) -> Conclusion | None:
        """Return a conclusion if the best version by `criterion` has won too many comparisons in a row.

        `min_delta` does not apply, because a vote with a margin would tell by how much a site's metric has changed.
        """
        if self.source is not MetricSource.LEARNERS or criterion != (self.metric, self.goal is Goal.MAXIMISE):
            return None
        rounds_since_best = work(lead.version) - work(max(lead.best, self.first_version))
        if min(lead.later_versions, rounds_since_best) < self.rounds or lead.version < self.earliest_end:
            return None
        return Conclusion(
            RunReason.PLATEAU,
            f"by the sites' votes, {self.metric} has not improved on version {lead.best} in {lead.later_versions} "
            "evaluated versions",
        )


class PlateauWatch:
    """Keeps the best value so far, and how many versions ago it was reached."""

    def __init__(self, plateau: Plateau, work: Work = one_round_each) -> None:
        self.metric = plateau.metric
        self.source = plateau.source
        self._plateau = plateau
        self._work = work
        self._best: tuple[int, Reading] | None = None
        self._versions_since_best = 0

    def observe(self, version: int, reading: Reading) -> Conclusion | None:
        """Record the metric of a version, and return a conclusion if it has not improved for too many versions.

        The version must be newer than the previous ones.
        """
        if version < self._plateau.first_version:
            return None
        if self._best is None or self._improves(reading, self._best[1]):
            self._best = (version, reading)
            self._versions_since_best = 0
            return None

        self._versions_since_best += 1
        best_version, _ = self._best
        rounds_since_best = self._work(version) - self._work(best_version)
        if (
            min(self._versions_since_best, rounds_since_best) < self._plateau.rounds
            or version < self._plateau.earliest_end
        ):
            return None

        # The message names no version. The run's best one differs from `best_version` if it is before `first_version`,
        # is better by less than `min_delta`, or is chosen by another metric.
        margin_in_words = f" by more than {self._plateau.min_delta:g}" if self._plateau.min_delta else ""
        return Conclusion(
            RunReason.PLATEAU,
            f"{metric_name(self.metric, self.source)} has not improved{margin_in_words} for "
            f"{plural(self._versions_since_best, 'evaluated version')}",
        )

    def _improves(self, reading: Reading, best: Reading) -> bool:
        """Return whether a version is better by more than `min_delta`. If bounds hide that, their tie break decides."""
        least, maximise = self._plateau.min_delta, self._plateau.goal is Goal.MAXIMISE
        if (reading.middle - best.middle if maximise else best.middle - reading.middle) > least:
            return True
        largest = reading.upper - best.lower if maximise else best.upper - reading.lower
        return largest > least and reading.cost(maximise=maximise) < best.cost(maximise=maximise)
