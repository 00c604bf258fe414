"""Selects each ready learner by itself with one probability, in secret (McMahan et al. 2018, arXiv 1710.06963)."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from metisfl.differential_privacy.randomness import PrivateRng
from metisfl_controller.rounds.policies.selection.policy import Candidate


@dataclass(frozen=True)
class Poisson:
    """Selects each learner with the same probability. Unlike with other policies, nobody can compute a round's
    participants, not even a restarted controller."""

    probability: float

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        draws = PrivateRng().random(len(ready))
        return [candidate.learner for candidate, draw in zip(ready, draws, strict=True) if draw < self.probability]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """Return no replacements, because they would take part with a higher probability than the accountant
        assumes."""
        return []
