"""Passes the results of uploads to the encoder, which updates its state."""

import asyncio
from collections.abc import Callable

from metisfl_learner.updates.encoder import UpdateEncoder
from metisfl_learner.user_code.worker import Worker


class UploadOutcomes:
    """Calls the encoder in the worker's thread, so that calls are in order, and come before tasks that are started
    later."""

    def __init__(self, group: asyncio.TaskGroup, worker: Worker, encoder: UpdateEncoder) -> None:
        self._group = group
        self._worker = worker
        self._encoder = encoder
        self._waiting: set[asyncio.Task[None]] = set()

    def accepted(self, task_id: str) -> None:
        self._call(self._encoder.accepted, task_id)

    def forgotten(self, task_id: str) -> None:
        self._call(self._encoder.forget, task_id)

    def cancel(self) -> None:
        """Drop pending calls, because the worker may be blocked by code that never returns."""
        for call in self._waiting:
            call.cancel()

    def _call(self, method: Callable[[str], None], task_id: str) -> None:
        if self._encoder.stateful:
            call = self._group.create_task(self._worker.run(lambda: method(task_id)))
            self._waiting.add(call)
            call.add_done_callback(self._waiting.discard)
