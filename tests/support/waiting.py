"""Waiting for a condition that has no event, such as a file, a log line or a REST document."""

import asyncio
import inspect
import time
from collections.abc import Callable
from typing import Any


def eventually(
    condition: Callable[[], Any],
    what: str,
    seconds: float = 30.0,
    *,
    pause: float = 0.05,
    state: Callable[[], str] | None = None,
) -> Any:
    """The first true value of `condition`. Fails after `seconds`, with what `state` returns then."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds:g} s: {what}\n{state() if state else f'last value: {value!r}'}")
        time.sleep(pause)
    return value


async def until(probe: Callable[[], Any], seconds: float = 30.0, *, accept: Callable[[Any], Any] = bool) -> Any:
    """`eventually` on an event loop: the first accepted value of `probe`, which may be async. Raises TimeoutError."""
    async with asyncio.timeout(seconds):
        while True:
            value = probe()
            if inspect.iscoroutine(value):
                value = await value
            if accept(value):
                return value
            await asyncio.sleep(0.01)
