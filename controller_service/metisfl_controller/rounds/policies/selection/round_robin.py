"""Selects learners in turn."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from metisfl_controller.rounds.policies.selection.policy import Candidate


def longest_waiting(ready: Sequence[Candidate]) -> list[Candidate]:
    """Order the learners by the last round in which they took part, with those that never did first. If that is equal,
    those with fewer rounds come first, and otherwise the order does not change."""
    return sorted(ready, key=lambda candidate: (candidate.last_round, candidate.rounds))


@dataclass(frozen=True)
class RoundRobin:
    """Selects the `learners` that have waited longest. If the same n learners stay ready, each is selected at least
    once in any ⌈n / learners⌉ consecutive rounds. A learner that returns comes first."""

    learners: int

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        return [candidate.learner for candidate in longest_waiting(ready)[: self.learners + extra]]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        return RoundRobin(count).select(idle, round)
