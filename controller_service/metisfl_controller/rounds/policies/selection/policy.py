"""The interface of selection policies."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol


@dataclass(frozen=True)
class Candidate:
    """A learner that could take part now."""

    learner: str
    examples: int = 0
    """Size of its training data."""

    last_round: int = 0
    """The last round in which it took part; 0 if there is none."""

    rounds: int = 0
    """Number of rounds in which it took part."""

    metrics: Mapping[str, float] = field(default_factory=dict)
    """The last value that it reported for each metric, from training or evaluation."""

    @property
    def group(self) -> str:
        """The learner group, from `<group>-<ordinal>`."""
        return self.learner.rpartition("-")[0]


class Selection(Protocol):
    """A selection policy. It has no state, so a restarted controller with the same information selects the same
    learners."""

    @property
    def metric(self) -> str | None:
        """The metric that it uses, if any."""

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        """The learners for this round (from 1), chosen from `ready`, which is in natural order. `extra`: how many to
        select in addition, if there are enough, to replace some that will not deliver."""

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """`count` learners of `idle`, or all if there are fewer, that complete a round. `staying`: its participants
        that need no replacement."""
