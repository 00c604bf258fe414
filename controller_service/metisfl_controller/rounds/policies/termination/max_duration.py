"""Ends a federation after a maximum duration."""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion


@dataclass(frozen=True)
class MaxDuration:
    seconds: float | None
    """The limit in seconds; None if there is no limit."""

    def judge(self, started_at: float | None, now: float) -> Conclusion | None:
        """Return a conclusion if the time is over. `started_at` is when the first round began, possibly with an earlier
        controller, or None before that."""
        if self.seconds is None or started_at is None or now - started_at < self.seconds:
            return None
        return Conclusion(RunReason.MAX_DURATION_REACHED, f"{self.seconds:g} seconds have passed")
