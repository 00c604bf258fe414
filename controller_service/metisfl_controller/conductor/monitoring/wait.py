"""Describes a run's wait for absent learners: for whom, why, since when, and what ends it. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from metisfl.text import listed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import group_of

_MAX_NAMES = 5


def quorum_advice(present: int, *, quorum: int, least: int) -> str:
    """Return a remark to append to a message, if only the quorum keeps a round on hold.

    `least` is the number of learners that a round needs with any quorum.
    """
    return "; a lower quorumPercent in spec.protocol lets the others continue" if least <= present < quorum else ""


@dataclass
class Wait:
    """The current wait. Times are seconds since the epoch."""

    reasons: Mapping[str, str] = field(default_factory=dict)
    """Why pods do not run, by learner or by group. Only an operator knows that."""

    _since: float | None = None
    _may_be_older: bool = True
    """Whether the run has not trained since this controller started, and so may have waited before."""

    def update(self, now: float, *, is_waiting: bool, has_round: bool) -> None:
        """Note whether the run waits for absent learners. Call this at every tick."""
        if not is_waiting:
            self._since = None
            self._may_be_older = self._may_be_older and not has_round
        elif self._since is None:
            self._since = now

    def seconds(self, now: float) -> float:
        return 0.0 if self._since is None else now - self._since

    def text(self, learners: Sequence[str], plan: Plan, now: float, *, is_restarted: bool) -> str:
        """Return a remark on the wait for these learners, to append to a message. It is empty without learners."""
        if not learners:
            return ""
        names = listed([self._with_reason(learner) for learner in learners], _MAX_NAMES)
        since = f"{datetime.fromtimestamp(now - self.seconds(now), UTC):%Y-%m-%d %H:%M} UTC"
        if is_restarted and self._may_be_older:
            since += " or earlier"

        limits = {
            "tooFewLearnersSeconds": plan.too_few_learners,
            "maxDurationSeconds": plan.max_duration,
            "maxActiveSeconds": plan.max_active,
        }
        chosen = [f"termination.{name} ({seconds:g} s)" for name, seconds in limits.items() if seconds is not None]
        end = f"unless {' or '.join(chosen)} ends it first" if chosen else "however long that takes"
        return f"; waiting for {names} since {since}; the run goes on when enough learners are there, {end}"

    def _with_reason(self, learner: str) -> str:
        reason = self.reasons.get(learner) or self.reasons.get(group_of(learner))
        return f"{learner} ({reason})" if reason else learner
