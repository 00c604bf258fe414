"""The queue of messages for the controller's Tasks stream."""

import asyncio

from metisfl.proto.v1 import controller_pb2 as pb


class Outbox:
    """The messages that wait to be sent on the Tasks stream.

    The queue outlives an interrupted stream. Its messages are then dropped, because the next stream begins with Ready,
    which contains the current state.
    """

    def __init__(self) -> None:
        self._messages: asyncio.Queue[pb.LearnerMessage] = asyncio.Queue()

    def put(self, message: pb.LearnerMessage) -> None:
        self._messages.put_nowait(message)

    async def get(self, seconds: float) -> pb.LearnerMessage | None:
        """Return the next message, or None if there is none within this time. Call `done` after sending it."""
        try:
            async with asyncio.timeout(seconds):
                return await self._messages.get()
        except TimeoutError:
            return None

    def done(self) -> None:
        self._messages.task_done()

    async def sent(self, seconds: float) -> bool:
        """Wait until everything has been sent. Returns False if that takes too long."""
        try:
            async with asyncio.timeout(seconds):
                await self._messages.join()
        except TimeoutError:
            return False
        return True

    def clear(self) -> None:
        while not self._messages.empty():
            self._messages.get_nowait()
            self._messages.task_done()
