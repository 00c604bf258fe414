"""The interface of protocols with rounds. They read the open round, but do not change it."""

from collections.abc import Set
from dataclasses import dataclass
from typing import Protocol

from metisfl_controller.rounds.bookkeeping.participation import OpenRound
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.interface import Step
from metisfl_controller.rounds.values.training_report import TrainingReport


@dataclass(frozen=True)
class AskAgain:
    """Give the round another attempt, with a new deadline and replacements for the missing participants."""


class RoundProtocol(Protocol):
    """Decides when a round opens and closes. `ready` are the learners that could start a task now. Times are on the
    clock of the machine's `now`. The `plan` may be replaced between rounds."""

    plan: Plan

    def open(self, version: int, ready: Set[str], now: float) -> OpenRound:
        """Create the round that starts from this version. It has no participants yet."""

    def admits(self, open_round: OpenRound, learner: str) -> bool:
        """Whether a learner that connects during a round takes part in it immediately."""

    def steps(self, learner: str) -> int | None:
        """Return how many batches a learner trains in the open round, or None to follow `spec.training`."""

    def delivered(self, learner: str, report: TrainingReport) -> None:
        """Take note of a learner's report about an update that counts."""

    def next_step(self, open_round: OpenRound, ready: Set[str], now: float) -> Step | AskAgain | None:
        """Decide whether to close the round, try it again or give up. Returns None to keep waiting."""
