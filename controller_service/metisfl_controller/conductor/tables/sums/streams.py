"""The learners' open Sums calls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from dataclasses import dataclass, field

from metisfl.proto.v1 import controller_pb2 as pb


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

    def __init__(self) -> None:
        self.open: dict[str, SumStream] = {}
        self._step: _Step | None = None
        self._changed = asyncio.Event()

    def add(self, learner: str) -> SumStream:
        """Open a stream for a learner, in place of an earlier one."""
        stream = self.open[learner] = SumStream(learner)
        self._changed.set()
        return stream

    def remove(self, stream: SumStream) -> None:
        if self.is_open(stream):
            del self.open[stream.learner]
            self._changed.set()

    def is_open(self, stream: SumStream) -> bool:
        return self.open.get(stream.learner) is stream

    def receive(self, stream: SumStream, message: pb.SumMessage) -> None:
        """Take a learner's reply to the current step. Replies to earlier steps are ignored."""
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
        self, tasks: Mapping[SumStream, pb.SumTask], seconds: float, accept: Callable[[str, pb.SumMessage], None]
    ) -> tuple[Set[str], Mapping[str, str]]:
        """Send one task to each stream, and wait up to `seconds` for the replies. All tasks must have the same id.

        Each reply is passed to `accept`, which raises ValueError if it is invalid. Returns the learners whose replies
        were accepted, and the problem of each other learner.
        """
        task_id = next((task.task_id for task in tasks.values()), "")
        step = self._step = _Step(task_id, set(tasks), accept)
        for stream, task in tasks.items():
            stream.outbox.put_nowait(task)

        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while any(map(self.is_open, step.awaited)):
                    await self.changed()
        self._step = None

        for stream in step.awaited:
            is_connected = self.is_open(stream)
            step.problems[stream.learner] = (
                f"no reply within {seconds:g} s" if is_connected else "left or lost its connection"
            )
        return step.accepted, step.problems

    async def changed(self) -> None:
        """Wait until a stream opens, closes or has a reply."""
        self._changed.clear()
        await self._changed.wait()
