"""Ends a federation after a number of committed rounds."""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion


@dataclass(frozen=True)
class MaxRounds:
    rounds: int
    unit: str = "round"
    """What the protocol calls a round."""

    def judge(self, version: int) -> Conclusion | None:
        """Return a conclusion if `version`, the newest one, is the last. Round r creates version r."""
        if version < self.rounds:
            return None
        return Conclusion(RunReason.MAX_ROUNDS_REACHED, f"all {self.rounds} {self.unit}s are done")
