"""Determines when verified uploads are passed to the rule: on arrival, in the order of the learners, or all at the end.

Deterministic aggregation adds updates in the order of the learners, because floating-point sums depend on the order of
their terms. So an update waits until every learner before it has delivered or has left the round permanently. A lost
learner may return, so updates wait for it until the round closes. There is one exception: if a learner joins a running
round or becomes a member again, updates of learners after it may already have been added.

The sums of a mean are twice as large as an upload. So if a large model's round has a slot for each participant, its
uploads stay there, and the mean is computed from them in one pass.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping

from metisfl_controller.aggregation.rule import Rule
from metisfl_controller.aggregation.rules.mean import WeightedMean
from metisfl_controller.rounds.bookkeeping.learners import by_number
from metisfl_controller.rounds.bookkeeping.participation import Participant, Standing
from metisfl_controller.rounds.messages import Fold
from metisfl_controller.rounds.values.tasks import TaskId

_WITHOUT_UPDATE = (Standing.EXCLUDED, Standing.RELEASED)


class FoldOrder(ABC):
    """The verified uploads of one round that have not been folded yet."""

    def __init__(self) -> None:
        self.has_slots_for_all: Callable[[], bool] = lambda: False
        """Returns whether the round's uploads should wait in their slots until it closes."""
        self._waiting_folds: dict[TaskId, Fold] = {}

    def arrived(self, fold: Fold) -> None:
        self._waiting_folds[fold.task] = fold

    def holds(self, fold: Fold) -> bool:
        return fold.task in self._waiting_folds

    def due(self) -> Iterator[Fold]:
        """Remove and yield the uploads that can be folded now."""
        while not self.has_slots_for_all() and (fold := self.next()):
            yield fold

    @abstractmethod
    def next(self) -> Fold | None:
        """Remove and return the next upload to fold; None if it has not arrived yet."""

    def rest(self) -> list[Fold]:
        """Remove and return all remaining uploads when the round closes, in the order of the learners."""
        learners = by_number({task.learner for task in self._waiting_folds})
        ranks = {learner: rank for rank, learner in enumerate(learners)}
        remaining_folds = sorted(self._waiting_folds.values(), key=lambda fold: ranks[fold.task.learner])
        self._waiting_folds.clear()
        return remaining_folds

    def reset(self) -> list[Fold]:
        """Begin a round. Returns uploads that are left from an abandoned round."""
        return self.rest()


class ArrivalOrder(FoldOrder):
    """Uploads are folded on arrival."""

    def next(self) -> Fold | None:
        if not self._waiting_folds:
            return None
        oldest_task = next(iter(self._waiting_folds))
        return self._waiting_folds.pop(oldest_task)


class AtRoundEnd(FoldOrder):
    """Folds nothing until the round closes, for rules that need all uploads at once."""

    def next(self) -> Fold | None:
        return None


class LearnerOrder(FoldOrder):
    """Folds one upload of each learner, in the order of the learners, so that the result is deterministic."""

    def __init__(self, participants: Callable[[], Mapping[str, Participant]]) -> None:
        """Create the order for the round whose participants the function `participants` returns, by learner.

        Participants may be added during a round, but not removed.
        """
        super().__init__()
        self._participants = participants
        self._task_of: dict[str, TaskId] = {}
        self._folded_learners: set[str] = set()
        self._learners: list[str] = []
        self._position = 0

    def arrived(self, fold: Fold) -> None:
        super().arrived(fold)
        self._task_of[fold.task.learner] = fold.task

    def next(self) -> Fold | None:
        learner = self._next_learner()
        if learner is None or learner not in self._task_of:
            return None
        self._folded_learners.add(learner)
        return self._waiting_folds.pop(self._task_of.pop(learner))

    def rest(self) -> list[Fold]:
        self._task_of.clear()
        return super().rest()

    def reset(self) -> list[Fold]:
        self._folded_learners.clear()
        self._learners = []
        self._position = 0
        return super().reset()

    def _next_learner(self) -> str | None:
        """Return the first learner whose update may still come and has not been folded."""
        participants = self._participants()
        if len(participants) != len(self._learners):
            self._learners = by_number(participants)
            self._position = 0

        while self._position < len(self._learners):
            learner = self._learners[self._position]
            if learner not in participants:
                return None  # The round has begun again with other learners, and `reset` is about to follow.
            if learner not in self._folded_learners and participants[learner].standing not in _WITHOUT_UPDATE:
                return learner
            self._position += 1
        return None


def order_of(
    rule: Rule, participants: Callable[[], Mapping[str, Participant]], *, deterministic: bool, slots: int = 0
) -> FoldOrder:
    """Choose the order in which a rule gets the uploads. `participants` returns those of the open round. Up to `slots`
    uploads may wait for the end of their round, if that saves the sums."""
    if rule.gathers:
        return AtRoundEnd()
    order = LearnerOrder(participants) if deterministic else ArrivalOrder()
    if slots and isinstance(rule, WeightedMean):
        order.has_slots_for_all = lambda: len(participants()) <= slots
    return order
