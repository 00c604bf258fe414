"""The Synchronous protocol: all learners train from the same version, and the round closes with a quorum of them.

    needed = max(m, participants − overSelect)        quorum = max(m, ⌈quorumPercent/100 · needed⌉)

where m is the minimum number of updates for the aggregation rule, such as 2f + 3 for Krum, else 1. Learners
that replace missing participants in a later attempt do not count as further participants.

The round closes when the needed number of updates has arrived (Bonawitz et al. 2019, arXiv 1902.01046, section 2.2,
also selects more devices than needed), when there is a quorum and no participant is left to wait for, or when there is
a quorum at the deadline.
"""

from collections.abc import Set

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.interface import Close, GiveUp, Step
from metisfl_controller.rounds.training.synchronous.protocol import AskAgain
from metisfl_controller.rounds.values.training_report import TrainingReport


class Synchronous:
    """Waits for the needed number of updates until the deadline, then for a quorum, for up to `max_attempts`
    deadlines."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan

    def open(self, version: int, ready: Set[str], now: float) -> OpenRound:
        return OpenRound(
            number=version + 1,
            base_version=version,
            quorum_percent=self.plan.quorum_percent,
            started_at=now,
            deadline=self.plan.deadline(now),
            over_select=self.plan.over_select,
            min_updates=self.plan.min_updates,
        )

    def admits(self, open_round: OpenRound, learner: str) -> bool:
        """Return whether a learner that connects takes part at once. Participants that have not delivered can continue.
        New learners wait for the next round or attempt."""
        participant = open_round.participants.get(learner)
        return participant is not None and participant.standing in (Standing.LOST, Standing.PENDING)

    def steps(self, learner: str) -> int | None:
        return None

    def delivered(self, learner: str, report: TrainingReport) -> None:
        pass

    def next_step(self, open_round: OpenRound, ready: Set[str], now: float) -> Step | AskAgain | None:
        """Close the round if it has enough updates, or a quorum with no reason to wait longer.

        Otherwise, return None to keep waiting, AskAgain for another attempt, or GiveUp.
        """
        is_late = now >= open_round.deadline.at
        settles_for_quorum = open_round.all_reported or is_late or now >= open_round.settles_at
        if open_round.has_enough or (settles_for_quorum and open_round.has_quorum):
            return Close()

        is_overdue = is_late and now >= self.plan.overtime_until
        if open_round.waits and not is_overdue:
            return None
        return self._step_without_quorum(open_round, ready, is_overdue=is_overdue)

    def _step_without_quorum(
        self, open_round: OpenRound, ready: Set[str], *, is_overdue: bool
    ) -> GiveUp | AskAgain | None:
        """Decide on a round whose deadline has passed, or that has no participant left to wait for. New learners, and
        those that have failed, may still complete it."""
        has_newcomers = any(learner not in open_round.participants for learner in ready)
        is_last_attempt = open_round.attempt >= self.plan.max_attempts
        if open_round.never_worked and (is_last_attempt or not has_newcomers):
            return GiveUp(
                RunReason.LEARNERS_FAILED, f"every learner failed before any update had arrived: {open_round.failures}"
            )

        retryable_learners = frozenset() if is_last_attempt else frozenset(open_round.having(Standing.FAILED))
        no_more_updates = open_round.no_more_updates and not retryable_learners
        can_retry_now = bool(retryable_learners & ready)
        needs_more_time = is_overdue and not no_more_updates
        if not is_last_attempt and (has_newcomers or can_retry_now or needs_more_time):
            return AskAgain()
        if is_overdue or no_more_updates:
            message = open_round.without_quorum(open_round.having(Standing.DONE), "delivered", self.plan.round_deadline)
            return GiveUp(RunReason.QUORUM_NOT_REACHED, message)
        return None
