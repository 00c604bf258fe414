"""Decides whose turn it is to merge."""

from collections import Counter
from collections.abc import Collection

from metisfl_controller.rounds.bookkeeping.learners import by_number


class Turns:
    """Chooses the learner that merges a swarm's updates. The turn moves on by one learner with each round.

    Contributors come before other learners, because they have just shown that they work, and need not download their
    own update.
    """

    def __init__(self, max_attempts: int) -> None:
        """Start without missed turns. `max_attempts` is the number of turns that a learner gets in one round."""
        self._max_attempts = max_attempts
        self._missed: Counter[str] = Counter()
        """Turns without a result in this round."""
        self._unreliable: set[str] = set()
        """Learners whose last turn had no result. They come last, so that a slow line does not delay further rounds."""

    def begin_round(self) -> None:
        self._missed.clear()

    def next(self, round: int, candidates: Collection[str], contributors: Collection[str]) -> str | None:
        """Return the learner whose turn it is, or None if all candidates have used their attempts."""
        eligible = by_number(name for name in candidates if self._missed[name] < self._max_attempts)
        if not eligible:
            return None

        def rank(name: str) -> tuple[int, bool, bool]:
            """Return a key that is lowest for reliable contributors with the fewest missed turns in this round."""
            return self._missed[name], name in self._unreliable, name not in contributors

        best_rank = min(map(rank, eligible))
        best_learners = [name for name in eligible if rank(name) == best_rank]
        # Among equally good learners, the turn rotates with the round.
        return best_learners[(round - 1) % len(best_learners)]

    def missed(self, learner: str) -> None:
        self._missed[learner] += 1
        self._unreliable.add(learner)

    def merged(self, learner: str) -> None:
        self._unreliable.discard(learner)
