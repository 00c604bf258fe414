"""Rounds with a secret Poisson sample, for differential privacy with unit Learner.

A round closes with whatever its sample delivers, also with nothing. A quorum, a replacement or a second draw would make
the result depend on a learner by more than its clipped update.
"""

from collections.abc import Mapping, Set
from dataclasses import replace

from metisfl.api.warnings import WarningReason
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.participation import OpenRound
from metisfl_controller.rounds.training.interface import Close, RoundStatus, Step
from metisfl_controller.rounds.training.synchronous.quorum import Synchronous
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.values.evaluation import EvaluationReport


class Sampled(Synchronous):
    def next_step(self, open_round: OpenRound, ready: Set[str], now: float) -> Step | None:
        waits = open_round.waits or self.plan.waits_for_deadline
        return None if waits and now < open_round.deadline.at else Close()


class SampledTraining(RoundTraining):
    """Trains in rounds whose status and records reveal neither the participants nor their number."""

    _empty_rounds = 0

    @property
    def status(self) -> RoundStatus | None:
        status = super().status
        if status is None:
            return None
        return replace(status, participants=0, contributions=0, quorum=0)

    def _choose(self, number: int) -> list[str]:
        return self._learners.choose(number, 0, also=frozenset(), at_least=0)

    def _open_round(
        self, version: int, chosen: Set[str], reports: Mapping[str, EvaluationReport], now: float
    ) -> OpenRound:
        """Open a round without an evaluation, whose metrics would name the participants."""
        return self._protocol.open(version, chosen, now)

    def commit(self) -> None:
        """Close the round, and warn if the whole run has had no update.

        A warning about a single round, or about late learners, would reveal something about who was drawn.
        """
        assert self.round is not None
        if not self.round.done:
            self._empty_rounds += 1
        if self._empty_rounds == self._plan.max_rounds:
            message = (
                "no update has arrived in any round, so the run has added only noise; if learners need more than "
                f"{self._plan.round_deadline:g} s, raise roundDeadlineSeconds"
            )
            self._emit(m.Warn(WarningReason.NEVER_CONTRIBUTED, message))
        super().commit()

    def _closing_command(self, closed: OpenRound) -> m.Command:
        return replace(self._commit_round(closed), participants=(), contributors=(), lost=(), secret=True)
