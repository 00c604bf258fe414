"""Stops the deadline of a round that cannot reach its quorum without sites that are absent."""

from dataclasses import dataclass

from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.plan import Plan


@dataclass
class SiteWait:
    """Tracks whether one round is waiting for absent sites. Times are on the clock of the machine's `now`."""

    learners: Learners
    awaited: tuple[str, ...] = ()
    """The absent sites among the participants, while the round needs at least one of them."""

    until: float = 0.0
    """The last time at which the round was waiting."""

    _replace_at: float = 0.0
    """The deadline that was running when the wait began."""

    def update(self, open_round: OpenRound, plan: Plan, now: float) -> None:
        """Find out whether the round has to wait for sites. Call this at every step. The round gets a whole deadline
        when its wait ends, because a site that returns has to train from the start."""
        was_waiting = bool(self.awaited)
        self.awaited = self._needed_sites(open_round, plan)
        if self.awaited and not was_waiting:
            self._replace_at = open_round.deadline.at
        if self.awaited or was_waiting:
            self.until = now
            open_round.deadline.at = now + plan.round_deadline

    def may_replace(self, open_round: OpenRound, now: float) -> bool:
        """Whether other learners may take the place of the awaited ones now, as they would of any participant."""
        return now >= self._replace_at or not open_round.waits

    def _needed_sites(self, open_round: OpenRound, plan: Plan) -> tuple[str, ...]:
        """Return the absent sites among the participants, or nothing if the round can reach its quorum without them."""
        sites = self.learners.sites
        # A secret sample has no quorum.
        if not sites.exist or plan.sampling_rate is not None:
            return ()

        # A quick check first: the quorum may be within reach even if every disconnected site is a participant.
        delivered_or_working = open_round.count(Standing.DONE, Standing.PENDING)
        if delivered_or_working - len(sites.disconnected) >= open_round.quorum:
            return ()

        # Count the updates that can arrive without the absent sites, including those of failed learners that may retry.
        absent = sites.absent_of(open_round.having(Standing.PENDING, Standing.LOST))
        possible_updates = open_round.count(Standing.DONE, Standing.PENDING, Standing.LOST) - len(absent)
        if open_round.attempt < plan.max_attempts:
            possible_updates += sum(name in self.learners.ready for name in open_round.having(Standing.FAILED))
        if possible_updates >= open_round.quorum:
            return ()

        # Masks and some rules need a number of updates that does not fall when a site leaves for good.
        return (*absent, *sites.absent_of(open_round.having(Standing.RELEASED)))
