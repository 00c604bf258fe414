"""How a run has ended, according to its controller or to its last status. Pure."""

from dataclasses import dataclass
from datetime import datetime

from metisfl.api import FederationDocument, FederationState
from metisfl.spec.status import Condition, ConditionStatus, ConditionType, FederationStatus

OUTCOMES = (ConditionType.COMPLETE, ConditionType.FAILED)


@dataclass(frozen=True)
class Ending:
    complete: bool
    reason: str
    rounds: int
    time: datetime

    @classmethod
    def of(cls, document: FederationDocument | None, status: FederationStatus) -> Ending | None:
        """Return the end that the controller or else the status reports, or None if the run has not ended."""
        if document is not None:
            if not document.state.final or document.completion_time is None:
                return None
            complete = document.state is FederationState.COMPLETE
            return cls(complete, document.reason, document.committed_rounds, document.completion_time)
        if (outcome := outcome_of(status)) is None:
            return None
        time = status.completion_time or outcome.last_transition_time
        return cls(outcome.type == ConditionType.COMPLETE, outcome.reason, status.current_round or 0, time)

    def is_before(self, seconds: int | None) -> bool:
        """Return whether the run has ended before this time, in seconds since the epoch."""
        return seconds is not None and self.time.timestamp() < seconds

    @property
    def next_second(self) -> int:
        """The first whole second after the end. A status has no fractions of seconds."""
        return int(self.time.timestamp()) + 1


def outcome_of(status: FederationStatus) -> Condition | None:
    """Return the condition that reports the end of the run, if there is one."""
    true = (condition for condition in status.conditions if condition.status == ConditionStatus.TRUE)
    return next((condition for condition in true if condition.type in OUTCOMES), None)


def without_ending(status: FederationStatus) -> FederationStatus:
    conditions = [condition for condition in status.conditions if condition.type not in OUTCOMES]
    return status.model_copy(update={"conditions": conditions, "completion_time": None})
