"""Decides when a round is due: a federation runs its own rounds, and a group runs those that its parent requests.

An aggregator sends its group's controller (`spec.parent`) a model with `POST /v1/rounds`. That model is stored as the
next version, and one round is trained from it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum, auto

from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.requests import Request


class Due(Enum):
    """What the state machine has to do between two rounds."""

    NOTHING = auto()
    ROUND = auto()
    EVALUATION = auto()
    """Evaluate the newest version without training from it."""

    COMMIT = auto()
    """Wait until the model that the source has supplied is committed."""

    TIMEOUT = auto()
    """Fail the round: its deadline passed before it could begin."""


class RoundSource:
    """Decides what is due between two rounds. Times are on the clock of the machine's `now`.

    In this class, each round follows the previous one, and a failed round or the final evaluation ends the federation.
    """

    @property
    def why_idle(self) -> str:
        """What the source is waiting for; empty if it has work."""
        return ""

    def accept(self, request: Request) -> bool:
        """Take a request for a round. Returns whether it replaces the current work."""
        return False

    def next(self, version: int, now: float) -> Due:
        """Return what the state machine has to do now. `version` is the newest version."""
        return Due.ROUND

    def plan(self, plan: Plan, now: float) -> Plan:
        """The federation's plan, with the settings for the work that is due."""
        return plan

    def extend(self, now: float) -> None:
        """Give the work that is due more time to begin, if its time is over."""

    def ended(self) -> bool:
        """Note that an evaluation without training has ended, and return whether the federation continues."""
        return False

    def failed(self, message: str) -> bool:
        """Note that a round has created no version, and return whether the federation continues."""
        return False


@dataclass
class RequestedRounds(RoundSource):
    """The model of each request is committed as a version, and then trained for one round or only evaluated. A failure
    ends only the request, because the parent decides whether to repeat it."""

    emit: Callable[[m.Command], None]
    request: Request | None
    """The request in progress."""

    @property
    def why_idle(self) -> str:
        return "" if self.request else "waiting for the next model from the aggregator's parent"

    def accept(self, request: Request) -> bool:
        self.request = request
        return True

    def next(self, version: int, now: float) -> Due:
        """Return the request's next step: commit its model, then train or evaluate it, and then end the request."""
        if self.request is None:
            return Due.NOTHING
        if self.request.base_version is None:
            self.request = replace(self.request, base_version=version + 1)
            self.emit(m.TakeModel(self.request))
            return Due.COMMIT
        if self.request.base_version < version:
            self._end_request()
            return Due.NOTHING
        if now >= self.request.expires_at:
            return Due.TIMEOUT
        return Due.ROUND if self.request.train else Due.EVALUATION

    def plan(self, plan: Plan, now: float) -> Plan:
        return self.request.plan(plan, now) if self.request else plan

    def extend(self, now: float) -> None:
        if self.request is not None and now >= self.request.expires_at:
            self.request = replace(self.request, deadline_at=now + DEADLINE_SECONDS)

    def ended(self) -> bool:
        return self._end_request()

    def failed(self, message: str) -> bool:
        return self._end_request(message)

    def _end_request(self, failure: str = "") -> bool:
        """End the request in progress. Returns False if there is none, as when version 0 cannot be committed."""
        request = self.request
        if request is None:
            return False
        self.request = None
        self.emit(m.RequestEnded(request, failure))
        return True
