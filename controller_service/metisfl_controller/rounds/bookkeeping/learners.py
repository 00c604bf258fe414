"""The learners that are ready for work, and the commands that are sent to them."""

from collections.abc import Callable, Set

from metisfl.api.documents import LearnerActivity
from metisfl.faults import Fault, Stop, check
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.bookkeeping.selector import Selector
from metisfl_controller.rounds.bookkeeping.sites import Sites
from metisfl_controller.rounds.values.names import by_number as by_number
from metisfl_controller.rounds.values.tasks import Kind, TaskId


class SelectionFaultError(Exception):
    """A fault keeps the participants of a round from being selected."""

    def __init__(self, stop: Stop) -> None:
        super().__init__(stop.message)
        self.stop = stop


class Learners:
    """Keeps the learners that are ready, selects among them, and creates their task ids.

    `incarnation` identifies this start of the controller, and `inherited` is the newest version at that start. `emit`
    receives the commands for learners.
    """

    def __init__(
        self,
        federation: str,
        incarnation: int,
        inherited: int | None,
        emit: Callable[[m.Command], None],
        selector: Selector,
        sites: Sites,
        progress: Progress,
    ) -> None:
        self.accept: Set[Fault] = frozenset()
        self.selector = selector
        self.sites = sites
        self.progress = progress
        self.ready: dict[str, m.LearnerReady] = {}
        """The state that each learner reported when it became ready, until it gets a task."""
        self._not_dismissed: set[str] = set()
        """Learners that have connected or got a task since they were last told that they are not selected."""
        self._federation = federation
        self._incarnation = incarnation
        self._inherited_version = -1 if inherited is None else inherited
        self.emit = emit

    def appeared(self, event: m.LearnerReady) -> None:
        self.ready[event.learner] = event
        self._not_dismissed.add(event.learner)

    def choose(self, round: int, extra: int, also: Set[str], at_least: int) -> list[str]:
        """Select the participants of a round from the ready learners, and tell the others to wait.

        The policy selects `extra` learners more than it needs. The ready learners in `also` are added, and then further
        ones until there are `at_least`. Returns them in natural order. Raises ExtensionError and SelectionFaultError.
        """
        # Before the first round, learners have reported no metrics of training.
        if round > 1 and (problem := self.selector.remark(self.ready)):
            if stop := check(Fault.SELECTION_METRIC_MISSING, problem, self.accept):
                raise SelectionFaultError(stop)
            self.emit(m.Warn(Fault.SELECTION_METRIC_MISSING, problem))

        chosen = {*self.selector.choose(self.ready, round, extra), *(also & self.ready.keys())}
        missing_count = at_least - len(chosen)
        if missing_count > 0:
            idle = self.ready.keys() - chosen
            chosen.update(self.selector.replacements(idle, round, count=missing_count, staying=chosen))

        self.dismiss_others(chosen, round)
        return by_number(chosen)

    def dismiss_others(self, chosen: Set[str], round: int) -> None:
        """Tell the ready learners that take no part in this round to wait, and to discard their earlier results.
        Learners that are waiting since an earlier round are not told again, because there may be very many."""
        for learner in by_number(name for name in self._not_dismissed - chosen if name in self.ready):
            self.discard_others(None, self.take_reported(learner))
            self.emit(m.Wait(learner, f"not selected for round {round}"))
        self._not_dismissed = set(chosen)

    def task(self, kind: Kind, version: int, learner: str, attempt: int) -> TaskId:
        return TaskId(self._federation, self._incarnation, kind, version, learner, attempt)

    def trains_from(self, task: TaskId, version: int | None) -> bool:
        """Return whether this is a training task of this federation that starts from `version`.

        An earlier controller may have created versions that were lost, for example when a backup was restored. Versions
        of this controller with the same numbers are different ones.
        """
        return self._is_about(task, Kind.TRAIN, version)

    def running_evaluation(self, learner: str, version: int) -> TaskId | None:
        """Return the task in which a ready learner already evaluates `version`, also for an earlier controller."""
        try:
            task = TaskId.parse(self.ready[learner].running)
        except ValueError:
            return None
        return task if task.learner == learner and self._is_about(task, Kind.EVALUATE, version) else None

    def _is_about(self, task: TaskId, kind: Kind, version: int | None) -> bool:
        if task.incarnation != self._incarnation and task.base_version > self._inherited_version:
            return False
        return (task.federation, task.kind, task.base_version) == (self._federation, kind, version)

    def take_reported(self, learner: str) -> m.LearnerReady:
        """Return what a learner reported when it became ready. It can only be retrieved once."""
        reported = self.ready[learner]
        self.ready[learner] = m.LearnerReady(learner, opened=reported.opened)
        self._not_dismissed.add(learner)
        return reported

    def discard_others(self, kept: str | None, reported: m.LearnerReady) -> None:
        """Tell a learner to discard its earlier tasks and results, except the task with the id `kept`."""
        for task_id in reported.tasks:
            if task_id != kept:
                self.emit(m.Discard(reported.learner, task_id, "its round is over"))

    def discard(self, task: TaskId, reason: str) -> None:
        """Tell the task's learner, if it is connected, that the result is not needed any more."""
        # An unresponsive learner counts as lost, but would begin this task as soon as its code returns.
        if task.learner in self.ready or self.progress.is_doing(task.learner, LearnerActivity.UNRESPONSIVE):
            self.emit(m.Discard(task.learner, str(task), reason))
