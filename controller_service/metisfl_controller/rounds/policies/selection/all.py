"""Selects all ready learners."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from metisfl_controller.rounds.policies.selection.policy import Candidate


@dataclass(frozen=True)
class All:
    """Selects every ready learner. This is the default policy."""

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        return [candidate.learner for candidate in ready]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        return self.select(idle[:count], round)
