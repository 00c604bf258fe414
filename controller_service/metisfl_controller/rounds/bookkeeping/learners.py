"""The learners that are ready for work, and the commands that are sent to them."""

from __future__ import annotations

from collections.abc import Callable, Set

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.selector import Selector
from metisfl_controller.rounds.values.names import by_number as by_number
from metisfl_controller.rounds.values.tasks import Kind, TaskId


class Learners:
    """Creates the task ids of one federation for one start of the controller. `inherited`: the newest version at that
    time. `emit`: receives the commands."""

    def __init__(
        self,
        federation: str,
        incarnation: int,
        inherited: int | None,
        emit: Callable[[m.Command], None],
        selector: Selector,
    ) -> None:
        self.selector = selector
        self.ready: dict[str, m.LearnerReady] = {}
        """The state that each learner reported when it became ready, until it gets a task."""
        self._federation = federation
        self._incarnation = incarnation
        self._inherited = -1 if inherited is None else inherited
        self.emit = emit

    def choose(self, round: int, extra: int = 0, also: Set[str] = frozenset()) -> list[str]:
        """Select the participants of this round from the ready learners, in natural order: those of the selection
        policy, `extra` more than needed, and those in `also`. The others are told to wait, and to discard their earlier
        results."""
        if remark := self.selector.remark(self.ready):
            self.emit(m.LogWarning(remark))
        chosen = by_number({*self.selector.choose(self.ready, round, extra), *(also & self.ready.keys())})
        self.dismiss_others(set(chosen), round)
        return chosen

    def dismiss_others(self, chosen: Set[str], round: int) -> None:
        """Tell the ready learners that take no part in this round to wait, and to discard their earlier results."""
        for learner in by_number(self.ready.keys() - chosen):
            self.discard_others(None, self.take_reported(learner))
            self.emit(m.Wait(learner, f"not selected for round {round}"))

    def task(self, kind: Kind, version: int, learner: str, attempt: int) -> TaskId:
        return TaskId(self._federation, self._incarnation, kind, version, learner, attempt)

    def trains_from(self, task: TaskId, version: int | None) -> bool:
        """Whether the task, possibly from an earlier controller, creates the next version from this one.

        An earlier controller may have created versions that were lost, for example when a backup was restored. Versions
        of this controller with the same numbers are different ones.
        """
        if task.incarnation != self._incarnation and task.base_version > self._inherited:
            return False
        return (task.federation, task.kind, task.base_version) == (self._federation, Kind.TRAIN, version)

    def take_reported(self, learner: str) -> m.LearnerReady:
        """What a learner reported when it became ready. It can only be retrieved once."""
        brought, self.ready[learner] = self.ready[learner], m.LearnerReady(learner)
        return brought

    def discard_others(self, kept: str | None, brought: m.LearnerReady) -> None:
        """Tell a learner to discard its earlier tasks and results, except one task."""
        for text in brought.tasks:
            if text != kept:
                self.emit(m.Discard(brought.learner, text, "its round is over"))

    def discard(self, task: TaskId, reason: str) -> None:
        """Tell the task's learner, if it is connected, that the result is not needed any more."""
        if task.learner in self.ready:
            self.emit(m.Discard(task.learner, str(task), reason))
