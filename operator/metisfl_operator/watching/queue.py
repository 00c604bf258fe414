"""Queues federations for reconciling. Each has at most one entry, and is never reconciled twice at the same time."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import nullcontext

log = logging.getLogger(__name__)

Key = tuple[str, str]
"""Namespace and name of a Federation."""


class ReconcileQueue:
    """Calls `reconcile(key)` for requested keys, in the order of their requests. Not thread-safe.

    `reconcile` returns the seconds until the next pass, or None if only a request should cause one. If it raises, the
    error is logged, and the pass is repeated after `retry_seconds`.

    Keys for which `can_wait` is true use at most half of the `at_once` passes. All federations need a pass when a
    replica becomes the leader, and those that run must not wait for thousands that do not.
    """

    def __init__(
        self,
        reconcile: Callable[[Key], Awaitable[float | None]],
        *,
        can_wait: Callable[[Key], bool] = lambda _: False,
        settle_seconds: float = 0.1,
        retry_seconds: float = 5.0,
        at_once: int = 4,
    ) -> None:
        self._reconcile = reconcile
        self._settle_seconds = settle_seconds
        self._retry_seconds = retry_seconds
        self._at_once = asyncio.Semaphore(at_once)
        self._can_wait = can_wait
        self._low_priority = asyncio.Semaphore(max(1, at_once // 2))
        self._resumed = asyncio.Event()
        self._resumed.set()
        self._requested: set[Key] = set()
        self._entries: dict[Key, asyncio.Task[None]] = {}
        self._timers: dict[Key, asyncio.TimerHandle] = {}
        self._running: set[Key] = set()

    def request(self, key: Key) -> None:
        """Reconcile soon. All requests until the pass begins are combined. Those during it cause one more pass."""
        if timer := self._timers.pop(key, None):
            timer.cancel()
        self._requested.add(key)
        if key not in self._entries:
            self._entries[key] = asyncio.create_task(self._serve(key), name=f"reconcile {'/'.join(key)}")

    def pause(self) -> None:
        """Begin no pass until `resume`. Requests are kept."""
        self._resumed.clear()

    def resume(self) -> None:
        self._resumed.set()

    async def close(self) -> None:
        """Wait for the passes that have begun, and drop all requests."""
        self.pause()
        await asyncio.gather(*(self._entries[key] for key in self._running))
        for timer in self._timers.values():
            timer.cancel()
        for task in self._entries.values():
            task.cancel()
        await asyncio.gather(*self._entries.values(), return_exceptions=True)

    async def _serve(self, key: Key) -> None:
        """Wait for a free slot, make one pass for this key, and schedule the next one."""
        await asyncio.sleep(self._settle_seconds)
        # The priority is decided when passes can begin, which may be days after the request.
        await self._resumed.wait()
        async with self._low_priority if self._can_wait(key) else nullcontext(), self._at_once:
            await self._resumed.wait()
            # This pass may miss changes from here on, so they need another one.
            self._requested.remove(key)
            seconds = await self._pass(key)
        del self._entries[key]
        if key in self._requested:
            self.request(key)
        elif seconds is not None:
            self._timers[key] = asyncio.get_running_loop().call_later(seconds, self.request, key)

    async def _pass(self, key: Key) -> float | None:
        """Call `reconcile`, and return the seconds until the next pass. An error is logged, and causes a retry."""
        self._running.add(key)
        try:
            return await self._reconcile(key)
        except Exception as error:  # noqa: BLE001 - one federation's error must not stop the others
            log.warning("%s: will be tried again: %s", "/".join(key), error)
            return self._retry_seconds
        finally:
            self._running.remove(key)
