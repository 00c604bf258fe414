"""The learners' open Sums calls."""

import asyncio
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from dataclasses import dataclass, field

from metisfl.api.documents import LearnerActivity
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.clock import Clock
from metisfl_controller.rounds.bookkeeping.progress import Progress


@dataclass(eq=False)
class SumStream:
    """A learner's open Sums call. Tasks in `outbox` are sent to the learner."""

    learner: str
    outbox: asyncio.Queue[pb.SumTask] = field(default_factory=asyncio.Queue)


@dataclass(eq=False)
class _Step:
    task_id: str
    awaited: set[SumStream]
    accept: Callable[[str, pb.SumMessage], None]
    accepted: set[str] = field(default_factory=set)
    problems: dict[str, str] = field(default_factory=dict)


class SumStreams:
    """Sends one step at a time to learners, and waits for their replies."""

    def __init__(self, progress: Progress, clock: Clock) -> None:
        self._progress = progress
        self._clock = clock
        self.open: dict[str, SumStream] = {}
        self._step: _Step | None = None
        self._changed = asyncio.Event()

    def add(self, learner: str) -> SumStream:
        """Open a stream for a learner, in place of an earlier one."""
        stream = self.open[learner] = SumStream(learner)
        self._progress.ready(learner, self._clock())
        self._changed.set()
        return stream

    def remove(self, stream: SumStream) -> None:
        if self.is_open(stream):
            del self.open[stream.learner]
            self._changed.set()

    def is_open(self, stream: SumStream) -> bool:
        return self.open.get(stream.learner) is stream

    def is_anybody_loading(self, learners: Set[str]) -> bool:
        return not learners.isdisjoint(self._progress.loading(self._clock()))

    def receive(self, stream: SumStream, message: pb.SumMessage) -> None:
        """Take a learner's reply to the current step. Replies to earlier steps are ignored."""
        self._progress.note(stream.learner, LearnerActivity.IDLE, self._clock())
        step = self._step
        if step is None or stream not in step.awaited or message.task_id != step.task_id:
            return
        step.awaited.remove(stream)
        self._changed.set()
        try:
            if message.failure:
                raise ValueError(message.failure)
            step.accept(stream.learner, message)
            step.accepted.add(stream.learner)
        except ValueError as error:
            step.problems[stream.learner] = str(error)

    async def ask(
        self,
        tasks: Mapping[SumStream, pb.SumTask],
        seconds: float,
        accept: Callable[[str, pb.SumMessage], None],
        needed: int = 0,
    ) -> tuple[Set[str], Mapping[str, str]]:
        """Send one task to each stream, and wait up to `seconds` for the replies. All tasks must have the same id.

        While fewer than `needed` replies were accepted, the wait goes on for learners that compute an answer.

        Each reply is passed to `accept`, which raises ValueError if it is invalid. Returns the learners whose replies
        were accepted, and the problem of each other learner.
        """
        task_id = next((task.task_id for task in tasks.values()), "")
        step = self._step = _Step(task_id, set(tasks), accept)
        for stream, task in tasks.items():
            self._send(stream, task)
            if task.question and self.is_open(stream):
                self._progress.note(stream.learner, LearnerActivity.ANALYSING, self._clock())

        await self._wait_for_replies(step, seconds)
        while len(step.accepted) < needed and any(
            self._may_answer(stream) for stream in tasks if stream in step.awaited
        ):
            await self._wait_for_replies(step, seconds)
        self._step = None

        for stream in step.awaited:
            problem = "left or lost its connection"
            if self.is_open(stream):
                setting = " (roundDeadlineSeconds)" if tasks[stream].question else ""
                problem = f"no reply within {seconds:g} s{setting}"
            step.problems[stream.learner] = problem
        return step.accepted, step.problems

    def _send(self, stream: SumStream, task: pb.SumTask) -> None:
        stream.outbox.put_nowait(task)

    async def _wait_for_replies(self, step: _Step, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while any(map(self.is_open, step.awaited)):
                    await self.changed()

    def _may_answer(self, stream: SumStream) -> bool:
        is_computing = self.is_open(stream) and self._progress.is_doing(stream.learner, LearnerActivity.ANALYSING)
        return is_computing and self._progress.may_finish(stream.learner, self._clock())

    async def changed(self) -> None:
        """Wait until a stream opens, closes or has a reply."""
        self._changed.clear()
        await self._changed.wait()
