"""Selects a random fraction of the ready learners. Every set of that size has the same probability (FedAvg's fraction
C, arXiv 1602.05629)."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import ClassVar

from metisfl_controller.rounds.policies.selection.chance import in_random_order
from metisfl_controller.rounds.policies.selection.policy import Candidate


@dataclass(frozen=True)
class Random:
    """Selects ⌈fraction · n⌉ of n learners, at least one: those with the smallest random numbers in this round."""

    fraction: Fraction
    """The fraction to select, above 0 and at most 1. It is exact, so that 0.1 of 10 is one learner, not two."""

    seed: int

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        learners = in_random_order(self.seed, round, [candidate.learner for candidate in ready])
        return learners[: math.ceil(self.fraction * len(learners)) + extra]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        return self.select(idle, round, extra=count)[:count]
