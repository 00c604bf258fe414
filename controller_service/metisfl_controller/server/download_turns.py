"""Limits the number of downloads that have a chunk in gRPC's buffers.

Downloads take turns for each chunk, not for a whole model, so that no learner waits long enough to give up.
"""

import asyncio
from typing import Any, Protocol

TURN_SECONDS = 10.0
"""A turn ends after this time even if the chunk is still unsent, so that sites that stop reading block nobody."""


class Stream(Protocol):
    """The call of one download."""

    async def write(self, message: Any) -> None: ...


class DownloadTurns:
    """Shared by all downloads of a controller. `streams` is the number of chunks that may be on their way."""

    def __init__(self, streams: int) -> None:
        self.streams = streams
        self._turns = asyncio.Semaphore(streams)

    async def write(self, stream: Stream, message: Any) -> None:
        """Wait for a turn, and send the message. Raises what `stream.write` raises."""
        await self._turns.acquire()
        has_turn = True

        def end_turn() -> None:
            nonlocal has_turn
            if has_turn:
                has_turn = False
                self._turns.release()

        timer = asyncio.get_running_loop().call_later(TURN_SECONDS, end_turn)
        try:
            await stream.write(message)
        finally:
            timer.cancel()
            end_turn()
