"""The tasks that wait to be written to a learner's stream.

A task's deadline is shortened by the time that it has waited here, which exceeds a second with a thousand learners. The
learner also reserves time for its upload, from the speed of its last download. A fixed safety margin could not replace
this: at 1 Mbit/s, a model of 1 MiB takes 17 s down and up, which would waste much of a short round for fast learners.
"""

import asyncio
from collections import deque

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.clock import Clock


class Outbox(asyncio.Queue[pb.Task | Exception]):
    """A queue that measures how long each task waits. A task can wait for seconds behind those of other learners, and
    its learner counts the deadline from its arrival."""

    def __init__(self, clock: Clock) -> None:
        super().__init__()
        self._clock = clock
        self._put_at: deque[float] = deque()

    def put_nowait(self, item: pb.Task | Exception) -> None:
        self._put_at.append(self._clock())
        super().put_nowait(item)

    def deduct_wait(self, task: pb.Task) -> None:
        """Shorten the deadline by the time since the task was put. Call it for each task, just before it is sent."""
        waited = self._clock() - self._put_at.popleft()
        if task.deadline_seconds:  # 0 means no limit.
            task.deadline_seconds = max(0.001, task.deadline_seconds - waited)
