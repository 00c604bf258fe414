"""Background tasks of the event loop, whose errors are not lost."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any


class Background:
    """Keeps the running tasks, and the first error that any of them raises."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()
        self._cancellable: set[asyncio.Task[Any]] = set()
        self._failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def run_now[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        """Call a function that needs no waiting. Its outcome is treated like that of a task, which would cost more."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - `watch` and `settle` raise it
            future.set_exception(error)
            self._keep_error(future)
        return future

    def start_cancellable[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that `finish` cancels instead of waiting for it."""
        task = self.start(work)
        self._cancellable.add(task)
        return task

    async def watch(self, seconds: float) -> None:
        """Wait for `seconds`, but raise the error of a background task as soon as one fails."""
        await asyncio.wait({self._failure}, timeout=seconds)
        if self._failure.done():
            self._failure.result()

    async def settle(self) -> None:
        """Wait for running tasks, and for those that they start. Raises the error of a task."""
        while self._tasks and not self._failure.done():
            await asyncio.wait(self._tasks, return_when=asyncio.FIRST_EXCEPTION)
        if self._failure.done():
            self._failure.result()

    async def finish(self, seconds: float) -> None:
        """Wait for running tasks, but not longer than `seconds`."""
        for task in self._cancellable:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=seconds)

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        self._cancellable.discard(task)
        self._keep_error(task)

    def _keep_error(self, task: asyncio.Future[Any]) -> None:
        """Keep the error of a task that has ended, if it is the first one."""
        has_failed = not task.cancelled() and task.exception() is not None
        if has_failed and not self._failure.done():
            self._failure.set_exception(task.exception() or RuntimeError())
