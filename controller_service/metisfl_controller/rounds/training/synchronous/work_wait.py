"""Says whose work the default `Deadline` of a round waits for."""

from dataclasses import dataclass

from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.plan import Plan


@dataclass
class WorkWait:
    """Tracks the extensions of one round. Times are on the clock of the machine's `now`."""

    progress: Progress
    until: float = 0.0
    """The last time at which the round was extended for work that had not stalled."""

    def working(self, open_round: OpenRound, plan: Plan, now: float) -> list[str]:
        """Return the participants that have not delivered, but need no replacement."""
        if not plan.waits_for_work:
            return []
        return [name for name in _unfinished(open_round) if self.progress.is_working(name, now)]

    def extend(self, open_round: OpenRound, plan: Plan, now: float) -> bool:
        """Extend the round's deadline if it is due while a needed participant works. Returns whether it did."""
        # The duration of a round with a secret sample must not depend on who was drawn.
        if plan.sampling_rate is not None:
            return False
        is_extended = open_round.deadline.extend(now, lambda: self._needs_work(open_round, plan, now))
        if is_extended and self.working(open_round, plan, now):
            self.until = now
        return is_extended

    def _needs_work(self, open_round: OpenRound, plan: Plan, now: float) -> bool:
        if plan.needs_all_work and self.working(open_round, plan, now):
            return True
        if open_round.has_quorum or now < plan.overtime_until:
            return False
        return any(self.progress.may_finish(name, now) for name in _unfinished(open_round))

    def delivered(self, open_round: OpenRound, now: float) -> None:
        """Give the other participants a whole deadline once an extended round has its quorum."""
        if self.until and open_round.done == open_round.quorum:
            self.until = now
            open_round.deadline.at = now + DEADLINE_SECONDS


def _unfinished(open_round: OpenRound) -> tuple[str, ...]:
    """A lost participant may be loading its data again."""
    return open_round.having(Standing.PENDING, Standing.LOST)
