"""Waiting for a condition that has no event, such as a file, a log line or a REST document."""

import asyncio
import inspect
import time
from collections.abc import Callable, Collection
from typing import Any

HANG_SECONDS = 300
"""The limit of every wait that is expected to succeed. Only a hang reaches it, even on a busy machine. It is half of
pytest's timeout, so that the wait fails first and says what it has waited for."""


def eventually(
    condition: Callable[[], Any],
    what: str,
    seconds: float = HANG_SECONDS,
    *,
    pause: float = 0.05,
    state: Callable[[], str] | None = None,
    needs: Collection[Any] = (),
) -> Any:
    """The first true value of `condition`. Fails after `seconds`, or as soon as one of the processes in `needs` has
    ended. The failure shows what `state` returns then, such as a log."""
    deadline = time.monotonic() + seconds
    while True:
        # The processes come first, because one of them may fulfil the condition just before it ends.
        ended = [process for process in needs if process.poll() is not None]
        if value := condition():
            return value
        if ended or time.monotonic() > deadline:
            why = f"a process ended with status {ended[0].poll()} before" if ended else f"not within {seconds:g} s"
            raise AssertionError(f"{why}: {what}\n{state() if state else f'last value: {value!r}'}")
        time.sleep(pause)


def all_succeed(processes: Collection[Any], state: Callable[[], str] = str) -> None:
    """Wait until all have ended with status 0. Fails as soon as one fails, because the others may wait for it."""

    def statuses() -> list[int | None]:
        return [process.poll() for process in processes]

    eventually(lambda: any(statuses()) or None not in statuses(), "the processes end", state=state)
    assert not any(statuses()), f"exit statuses: {statuses()}\n{state()}"


async def until(probe: Callable[[], Any], seconds: float = HANG_SECONDS, *, accept: Callable[[Any], Any] = bool) -> Any:
    """`eventually` on an event loop: the first accepted value of `probe`, which may be async. Raises TimeoutError."""
    async with asyncio.timeout(seconds):
        while True:
            value = probe()
            if inspect.iscoroutine(value):
                value = await value
            if accept(value):
                return value
            await asyncio.sleep(0.01)
