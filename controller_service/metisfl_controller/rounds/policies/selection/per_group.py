"""Selects the same number of learners from each group, whatever its size."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from metisfl_controller.rounds.policies.selection.policy import Candidate
from metisfl_controller.rounds.policies.selection.round_robin import longest_waiting


@dataclass(frozen=True)
class PerGroup:
    """Selects `learners` from each group, in turn like RoundRobin, or all if the group is smaller. Extra learners are
    those that have waited longest among the others, from any group."""

    learners: int

    metric: ClassVar[str | None] = None

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        taken: dict[str, list[str]] = {}
        others: list[str] = []
        for candidate in longest_waiting(ready):
            members = taken.setdefault(candidate.group, [])
            if len(members) < self.learners:
                members.append(candidate.learner)
            else:
                others.append(candidate.learner)
        return [learner for members in taken.values() for learner in members] + others[:extra]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """Choose `count` replacements. Groups with the fewest participants come first, so a learner is replaced from
        its own group if possible."""
        sizes = Counter(candidate.group for candidate in staying)
        rank_in_group: dict[str, int] = {}
        for candidate in longest_waiting(idle):
            sizes[candidate.group] += 1
            rank_in_group[candidate.learner] = sizes[candidate.group]
        return sorted(rank_in_group, key=rank_in_group.__getitem__)[:count]
