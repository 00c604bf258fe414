"""Keeps a swarm's encrypted updates, passes them to the learner that merges, and commits what it returns."""

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from metisfl.api.warnings import WarningReason
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.rule import Rule, RuleContext, Staged
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.training.swarm import messages as swarm
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.downloads import Download, update_download


class _Merged(Rule):
    """A rule that computes nothing: it returns the model that the merging learner has uploaded."""

    version: Buffer | None = None

    def reset(self) -> None:
        self.version = None

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        version = self.version
        self.version = None
        assert version is not None
        return version


class SwarmSummation(Summation):
    """The summation for `SwarmTraining`. Updates stay in their staging slots, or in files if the memory budget
    is too small, until their round ends."""

    def __init__(self, versions: Versions, connections: Connections) -> None:
        self._versions = versions
        self._uploads = versions.uploads
        self._model_format = versions.model_format
        self._warnings = versions.warnings
        self._connections = connections
        self._rule = _Merged()
        self._merger = ""
        self._updates: dict[str, TaskId] = {}
        """The updates that the merging learner may download, by task id."""
        self._readers: Counter[TaskId] = Counter()
        """Open downloads of each update. One whose connection broke can still be open when the next begins."""

    def rule_of(self, context: RuleContext) -> Rule:
        return self._rule

    async def begin(self) -> None:
        # Updates of an abandoned round are not in any version.
        for task in self._versions.accepted:
            self._uploads.drop(self._uploads.of(task))
        self._versions.accepted.clear()
        self._merger = ""

    def execute(self, command: m.SummationCommand) -> None:
        match command:
            case swarm.KeepUpdate(task):
                self._uploads.of(task).slot.set_use(Use.PARKED)
            case swarm.AskToMerge():
                self._ask_to_merge(command)
            case swarm.MergeFailed(task, why):
                self._end_turn(WarningReason.MERGE_FAILED, task, why)
            case swarm.UpdateRefused(task, why):
                self._end_turn(WarningReason.UPDATE_REFUSED, task, why)
            case _:
                raise TypeError(f"{type(command).__name__} is not a command for a swarm")

    def _ask_to_merge(self, command: swarm.AskToMerge) -> None:
        """Send a MERGE task to a learner, and allow it to download the round's updates."""
        task = command.task
        round_number = task.base_version + 1
        self._merger = task.learner
        self._updates = {str(update): update for update in command.weights}
        message = pb.Task(
            task_id=str(task),
            kind=pb.TASK_KIND_MERGE,
            round=round_number,
            model_version=task.base_version,
            deadline_seconds=max(0.001, command.seconds),
            updates=[pb.StoredUpdate(task_id=str(update), weight=weight) for update, weight in command.weights.items()],
        )
        self._model_format.tell(message)
        self._versions.log.info("asked to merge", extra={"learner": task.learner, "round": round_number})
        self._connections.send(task.learner, message)

    def _end_turn(self, reason: WarningReason, task: TaskId, why: str) -> None:
        """End the merging learner's access to the updates, and add a warning about `task`."""
        self._merger = ""
        self._warnings.add(reason, why, learner=task.learner, round=task.base_version + 1)

    @asynccontextmanager
    async def update(self, learner: str, task_id: str) -> AsyncIterator[Download | None]:
        """Yield the download of a round's update, or None unless `learner` is the one that merges it."""
        task = self._updates.get(task_id)
        if learner != self._merger or task is None:
            yield None
            return

        upload = self._uploads.of(task)
        # Unless the slot is marked as in use, the update could be moved to a file, and its memory be given away.
        upload.slot.set_use(Use.IN_USE)
        self._readers[task] += 1
        try:
            await upload.slot.settled()
            yield update_download(task.base_version, upload.sections, upload.slot.buffer)
        finally:
            self._readers[task] -= 1
            if not self._readers[task]:
                del self._readers[task]
                upload.slot.set_use(Use.PARKED)

    async def before_finish(self, commit: m.CommitRound) -> None:
        """Take the merger's upload as the new version. The updates are freed with the next phase, when they are no
        longer accepted results."""
        assert isinstance(commit.before_finish, swarm.TakeMerged)
        self._merger = ""
        upload = self._uploads.of(commit.before_finish.task)
        await upload.slot.settled()
        self._rule.version = self._uploads.keep(upload)
        del self._versions.accepted[upload.task]
