"""The interface of selection policies."""

from collections.abc import Sequence
from typing import Protocol

from metisfl.extensions import Candidate as Candidate


class Selection(Protocol):
    """A selection policy. It has no state, so a restarted controller with the same information selects the same
    learners."""

    @property
    def metric(self) -> str | None:
        """The metric that it uses, if any."""

    def select(self, ready: Sequence[Candidate], round: int, extra: int = 0) -> list[str]:
        """Choose the learners for a round from `ready`, which is in natural order. Rounds count from 1.

        `extra` more are selected if there are enough, to make up for some that will not deliver.
        """

    def replacements(
        self, idle: Sequence[Candidate], round: int, count: int, staying: Sequence[Candidate]
    ) -> list[str]:
        """Choose `count` of the `idle` learners, or all if there are fewer, to replace missing participants.

        `staying` are the participants that need no replacement.
        """
