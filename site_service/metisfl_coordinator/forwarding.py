"""Passes bytes between two sockets on an event loop. Linux only.

The bytes go through a pipe, so that the kernel passes their pages on without copying them. A connection holds a pipe
only while bytes are in it, because the kernel allows a user only 64 large pipes.
"""

import asyncio
import fcntl
import os
import socket
import sys
from contextlib import closing, suppress

_PIPE_BYTES = 1 << 20
_SPARE_PIPES = 8
_CLOSING_SECONDS = 5


class _Pipe:
    def __init__(self) -> None:
        self.output, self.input = os.pipe()
        self.buffered_bytes = 0
        self.is_large = False
        if sys.platform == "linux":
            with suppress(OSError):
                self.is_large = fcntl.fcntl(self.input, fcntl.F_SETPIPE_SZ, _PIPE_BYTES) > 0

    def close(self) -> None:
        os.close(self.output)
        os.close(self.input)


class Forwarder:
    """Forwards any number of connections. Its sockets must not block."""

    def __init__(self) -> None:
        self._spare: list[_Pipe] = []

    def close(self) -> None:
        while self._spare:
            self._spare.pop().close()

    async def connect(self, one: socket.socket, other: socket.socket) -> None:
        """Pass bytes on in both directions, and return when they have ended."""
        with (
            closing(_Direction(one, other, self._spare)) as there,
            closing(_Direction(other, one, self._spare)) as back,
        ):
            await asyncio.wait([there.ended, back.ended], return_when=asyncio.FIRST_COMPLETED)
            # The other direction may still have an answer, such as the reason for a refusal.
            await asyncio.wait([there.ended, back.ended], timeout=_CLOSING_SECONDS)


class _Direction:
    """Carries bytes from `source` to `target`. It watches the source while it has no pipe, and otherwise the target.

    It uses callbacks, because a coroutine would have to register the socket again for each piece.
    """

    def __init__(self, source: socket.socket, target: socket.socket, spare: list[_Pipe]) -> None:
        self._source = source
        self._target = target
        self._spare = spare
        self._pipe: _Pipe | None = None
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self._loop.add_reader(source.fileno(), self._read)

    def close(self) -> None:
        if self.ended.done():
            return
        self.ended.set_result(None)
        self._loop.remove_reader(self._source.fileno())
        self._loop.remove_writer(self._target.fileno())
        if self._pipe is not None:
            self._pipe.close()
        with suppress(OSError):
            self._target.shutdown(socket.SHUT_WR)

    def _read(self) -> None:
        try:
            self._pipe = pipe = self._spare.pop() if self._spare else _Pipe()
            received = _splice(self._source.fileno(), pipe.input, _PIPE_BYTES)
            pipe.buffered_bytes = received or 0
            if not self._drain(pipe):
                self._loop.remove_reader(self._source.fileno())
                self._loop.add_writer(self._target.fileno(), self._write, pipe)
        except OSError:
            received = 0
        if received == 0:
            self.close()

    def _write(self, pipe: _Pipe) -> None:
        try:
            if self._drain(pipe):
                self._loop.remove_writer(self._target.fileno())
                self._loop.add_reader(self._source.fileno(), self._read)
        except OSError:
            self.close()

    def _drain(self, pipe: _Pipe) -> bool:
        """Send what the target takes, and give the pipe back if it is then empty. Returns whether it is."""
        if pipe.buffered_bytes:
            pipe.buffered_bytes -= _splice(pipe.output, self._target.fileno(), pipe.buffered_bytes) or 0
        if pipe.buffered_bytes:
            return False
        self._pipe = None
        if pipe.is_large and len(self._spare) < _SPARE_PIPES:
            self._spare.append(pipe)
        else:
            pipe.close()
        return True


def _splice(source: int, target: int, most: int) -> int | None:
    """Move bytes, and return their number. It is 0 at the end of `source`, and None if the call would have to wait."""
    if sys.platform == "linux":
        try:
            return os.splice(source, target, most, flags=os.SPLICE_F_NONBLOCK)
        except BlockingIOError:
            return None
    else:
        raise OSError("splice needs Linux")
