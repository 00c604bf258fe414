"""Decides what to do about each task from the controller. Pure, so that it can be tested without a connection.

The learner works on one task at a time, and a new task replaces the current one. It *holds* finished results until they
are known to be committed, because a restarted controller may request them again. So no training is lost.
"""

from dataclasses import dataclass, field, replace

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import MAX_KEPT_RESULTS
from metisfl_learner.privacy.protection import STEP_KINDS
from metisfl_learner.updates.results import Result

_WORK = frozenset({pb.TASK_KIND_INITIALISE, pb.TASK_KIND_TRAIN, pb.TASK_KIND_EVALUATE, pb.TASK_KIND_MERGE})


@dataclass(frozen=True)
class Start:
    """Start this task."""

    task: pb.Task


@dataclass(frozen=True)
class Continue:
    """Use the progress or the result of an earlier task for this one."""

    task_id: str


@dataclass(frozen=True)
class Extend:
    """The task in progress has a new deadline, this many seconds from now."""

    seconds: float


@dataclass(frozen=True)
class Cancel:
    """Cancel the task in progress."""

    task_id: str
    reason: str


@dataclass(frozen=True)
class Send:
    """Upload this result, unless its upload is already in progress."""

    result: Result


@dataclass(frozen=True)
class Accepted:
    """The controller has accepted this result, even if the receipt for its upload has not arrived."""

    task_id: str


@dataclass(frozen=True)
class Forget:
    """A result is not needed any more. Cancel its upload."""

    task_id: str
    reason: str


@dataclass(frozen=True)
class Answer:
    """Send this message."""

    message: pb.LearnerMessage


@dataclass(frozen=True)
class Log:
    """Write a message to the log."""

    text: str
    warning: bool = False


@dataclass(frozen=True)
class Stop:
    """The federation has ended."""

    reason: str


@dataclass(frozen=True)
class Respond:
    """Pass this step to the protection, and send its reply."""

    step: pb.Task


Action = Start | Continue | Extend | Cancel | Send | Accepted | Forget | Answer | Log | Stop | Respond


@dataclass
class TaskTracker:
    """The task in progress, and the results that the learner holds."""

    running: pb.Task | None = None
    kept: dict[str, Result] = field(default_factory=dict)
    evaluation: pb.Evaluation | None = None
    """The latest evaluation. Evaluations are not acknowledged, so it is sent again after a stream was interrupted."""

    def receive(self, task: pb.Task) -> list[Action]:
        """Return what to do about a task, in this order."""
        if task.kind in _WORK:
            return [*self._accepted(task), *self._forget_committed(task), *self._begin(task)]
        if task.kind == pb.TASK_KIND_WAIT:
            return [Log(task.reason or "nothing to do yet")]
        if task.kind == pb.TASK_KIND_RESEND:
            return self._resend(task.task_id)
        if task.kind == pb.TASK_KIND_DISCARD:
            reason = task.reason or "the controller no longer needs it"
            return [*self._accepted(task), *self._discard(task.task_id, reason)]
        if task.kind in STEP_KINDS:
            return [Respond(task)]
        if task.kind == pb.TASK_KIND_STOP:
            return [Stop(task.reason or "the federation has ended")]
        return [Log(f"a task of unknown kind {task.kind} was ignored; this learner may be too old", warning=True)]

    def trained(self, result: Result) -> list[Action]:
        """Keep the result of the running task, and return the actions that send it."""
        self.running = None
        self.kept[result.task_id] = result
        surplus_ids = list(self.kept)[:-MAX_KEPT_RESULTS]
        forgotten = [self._forget(task_id, "too many results are held") for task_id in surplus_ids]
        return [*forgotten, Send(result)]

    def evaluated(self, evaluation: pb.Evaluation) -> list[Action]:
        """Keep an evaluation, and return the action that sends it."""
        self.evaluation = evaluation
        return [Answer(pb.LearnerMessage(evaluation=evaluation))]

    def ended(self, task_id: str) -> None:
        """Record that this task is no longer in progress."""
        if self._is_running(task_id):
            self.running = None

    def received(self, task_id: str, receipt: pb.Receipt) -> list[Action]:
        """Return what to do about the receipt of an upload. Accepted results are kept until they are committed."""
        if task_id not in self.kept or receipt.outcome in (pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE):
            return []
        if receipt.outcome == pb.OUTCOME_LATE:
            return [self._forget(task_id, receipt.message or "the round had closed")]
        return [
            self._forget(task_id, "the controller rejected it"),
            Log(f"the update was rejected: {receipt.message or 'no reason was given'}", warning=True),
        ]

    def opened(self, task_id: str) -> list[Action]:
        """Forget a result whose masked sum the controller is about to unmask, and return the actions for that.

        The result must not be part of another sum, because the difference of the two would reveal single updates.
        """
        return [self._forget(task_id, "its sum is opened")] if task_id in self.kept else []

    def ready(self) -> tuple[list[str], str]:
        """Return the ids of the results that the learner holds and of the task in progress, for the message Ready."""
        running = "" if self.running is None else self.running.task_id
        return list(self.kept), running

    def _is_running(self, task_id: str) -> bool:
        return self.running is not None and self.running.task_id == task_id

    def _begin(self, task: pb.Task) -> list[Action]:
        """Return the actions for a task that asks for work, reusing earlier work that it repeats or continues."""
        extend: list[Action] = [Extend(task.deadline_seconds)] if task.deadline_seconds else []

        # The controller may repeat a task that is running or finished.
        if self._is_running(task.task_id):
            return extend
        if task.task_id in self.kept:
            return [Send(self.kept[task.task_id])]
        if (
            task.kind == pb.TASK_KIND_EVALUATE
            and self.evaluation is not None
            and self.evaluation.task_id == task.task_id
        ):
            return [Answer(pb.LearnerMessage(evaluation=self.evaluation))]

        # The task may continue an earlier one under a new id.
        if task.continues in self.kept:
            return self._continue_result(task)
        if task.continues and self._is_running(task.continues):
            assert self.running is not None
            if self.running.privacy.shared == task.privacy.shared:
                self.running.task_id = task.task_id
                return [Continue(task.task_id), *extend]

        actions = self._cancel("another task replaces it")
        self.running = task
        return [*actions, Start(task)]

    def _continue_result(self, task: pb.Task) -> list[Action]:
        """Use the held result of the task that `task` continues, or begin `task` anew if that is not allowed."""
        if not self.kept[task.continues].can_continue_as(task):
            return [self._forget(task.continues, "the new sum needs new noise"), *self._begin(task)]
        result = replace(self.kept[task.continues], task_id=task.task_id)
        forget = self._forget(task.continues, "it goes on as another task")
        self.kept[task.task_id] = result
        return [forget, Continue(task.task_id), Send(result)]

    def _accepted(self, task: pb.Task) -> list[Action]:
        """Return an action for each held result that the task names as accepted. Its receipt may not have arrived."""
        return [Accepted(task_id) for task_id in self.kept if task_id in (task.counted, *task.uncommitted)]

    def _forget_committed(self, task: pb.Task) -> list[Action]:
        """Forget results for versions that already exist: they are part of the version or were too late. Results that
        the controller still expects are kept."""
        if task.kind == pb.TASK_KIND_INITIALISE:
            return []
        for_existing_versions = [
            task_id for task_id, result in self.kept.items() if result.produces <= task.model_version
        ]
        committed = [task_id for task_id in for_existing_versions if task_id not in task.uncommitted]
        return [self._forget(task_id, f"version {task.model_version} is committed") for task_id in committed]

    def _resend(self, task_id: str) -> list[Action]:
        """Return the actions for a request to send a result again. A running task sends its result when it ends."""
        if task_id in self.kept:
            return [Send(self.kept[task_id])]
        if self._is_running(task_id):
            return []
        failure = pb.TaskFailure(task_id=task_id, message="the result of this task is no longer available")
        return [Answer(pb.LearnerMessage(failure=failure))]

    def _discard(self, task_id: str, reason: str) -> list[Action]:
        if task_id in self.kept:
            return [self._forget(task_id, reason)]
        if self._is_running(task_id):
            return self._cancel(reason)
        return []

    def _cancel(self, reason: str) -> list[Action]:
        if self.running is None:
            return []
        task_id = self.running.task_id
        self.running = None
        return [Cancel(task_id, reason)]

    def _forget(self, task_id: str, reason: str) -> Forget:
        del self.kept[task_id]
        return Forget(task_id, reason)
