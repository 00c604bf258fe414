"""Rounds on request: an aggregator's controller only trains when its parent has sent a model."""

import sys
from dataclasses import dataclass, replace

from metisfl_controller.rounds.plan import Plan


@dataclass(frozen=True)
class Request:
    """One round for a given model. Times are on the clock of the machine's `now`."""

    deadline_at: float
    train: bool = True
    """If False, the model is only evaluated."""

    evaluate: bool = True
    """Whether learners evaluate the model before training."""

    base_version: int | None = None
    """The version number of the model in this controller; None until it is being committed."""

    overtime: float = 0.0
    """How long the round waits for a quorum after its deadline."""

    parent_waits: bool = False
    """Whether the parent has given no deadline, so that no learner's work has to be cut off for it."""

    @property
    def expires_at(self) -> float:
        """When a round without a quorum fails."""
        return self.deadline_at + self.overtime

    def plan(self, plan: Plan, now: float) -> Plan:
        """Return `plan` with the deadline and the evaluation that this request asks for."""
        # A version is evaluated if it is a multiple of this number. The model in a request is never version 0.
        evaluate_every = 1 if self.evaluate else sys.maxsize
        remaining_seconds = max(0.0, self.deadline_at - now)
        return replace(
            plan,
            round_deadline=remaining_seconds,
            overtime_until=self.expires_at,
            evaluate_every=evaluate_every,
            needs_all_work=self.parent_waits,
        )
