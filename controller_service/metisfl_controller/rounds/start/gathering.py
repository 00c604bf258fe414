"""Waits for learners before the work begins, so that it does not depend on which pod starts first."""

from dataclasses import dataclass

from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.plan import Plan


@dataclass
class Gathering:
    """Waits until enough learners are ready, and then some time for the others."""

    learners: Learners
    plan: Plan
    _enough_since: float | None = None

    @property
    def enough(self) -> bool:
        return len(self.learners.ready) >= self.plan.min_learners

    def done(self, now: float) -> bool:
        """Return whether the wait is over. Call this at every step, because the time for the others starts again if
        there were too few learners in between."""
        if not self.enough:
            self._enough_since = None
            return False
        if self._enough_since is None:
            self._enough_since = now
        all_are_ready = len(self.learners.ready) >= self.plan.expected_learners
        if all_are_ready:
            return True
        return now - self._enough_since >= self.plan.gather_grace and not self._waits_for_loading(now)

    def _waits_for_loading(self, now: float) -> bool:
        """Return whether a learner is loading its data, while the others would create all versions without it."""
        if not (self.plan.starts_with_all_sites and self.plan.waits_for_work):
            return False
        return any(map(self.plan.is_member, self.learners.progress.loading(now)))
