"""Ends a federation that has been active for a maximum time."""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion


@dataclass(frozen=True)
class MaxActiveTime:
    seconds: float | None
    """The limit in seconds; None if there is no limit."""

    def judge(self, active_seconds: float) -> Conclusion | None:
        if self.seconds is None or active_seconds < self.seconds:
            return None
        return Conclusion(RunReason.MAX_ACTIVE_TIME_REACHED, f"the run has been active for {self.seconds:g} seconds")
