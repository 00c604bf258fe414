"""Selects the same number of learners from each group, whatever its size."""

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
        chosen_by_group: dict[str, list[str]] = {}
        others: list[str] = []
        for candidate in longest_waiting(ready):
            members = chosen_by_group.setdefault(candidate.group, [])
            if len(members) < self.learners:
                members.append(candidate.learner)
            else:
                others.append(candidate.learner)
        return [learner for members in chosen_by_group.values() for learner in members] + others[:extra]

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """Choose `count` replacements. Groups with the fewest participants come first, so a learner is replaced from
        its own group if possible."""
        # A candidate's rank is the number of participants that its group would have with it.
        participants_by_group = Counter(candidate.group for candidate in staying)
        rank_in_group: dict[str, int] = {}
        for candidate in longest_waiting(idle):
            participants_by_group[candidate.group] += 1
            rank_in_group[candidate.learner] = participants_by_group[candidate.group]
        return sorted(rank_in_group, key=rank_in_group.__getitem__)[:count]
