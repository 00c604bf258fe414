"""Passes bytes between two sockets on an event loop. Linux only.

The bytes go through a pipe, so that the kernel passes their pages on without copying them. A connection holds a pipe
only while bytes are in it, because the kernel allows a user only 64 large pipes.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

_PIPE_BYTES = 1 << 20
_SPARE_PIPES = 8
_CLOSING_SECONDS = 5


class _Pipe:
    def __init__(self) -> None:
        self.output, self.input = os.pipe()
        self.held_bytes = 0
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
        directions = [asyncio.create_task(self._carry(one, other)), asyncio.create_task(self._carry(other, one))]
        try:
            await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
            # The other direction may still have an answer, such as the reason for a refusal.
            await asyncio.wait(directions, timeout=_CLOSING_SECONDS)
        finally:
            for direction in directions:
                direction.cancel()
            # The loop must have stopped watching the sockets before the caller closes them.
            await asyncio.gather(*directions, return_exceptions=True)

    async def _carry(self, source: socket.socket, target: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while True:
                await _until_ready(source.fileno(), loop.add_reader, loop.remove_reader)
                if not await self._carry_piece(source.fileno(), target.fileno()):
                    break
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)

    async def _carry_piece(self, source: int, target: int) -> bool:
        """Pass on what has arrived, and return whether more may follow. Raises OSError."""
        loop = asyncio.get_running_loop()
        pipe = self._spare.pop() if self._spare else _Pipe()
        try:
            received = _splice(source, pipe.input, _PIPE_BYTES)
            pipe.held_bytes = received or 0
            while pipe.held_bytes:
                pipe.held_bytes -= _splice(pipe.output, target, pipe.held_bytes) or 0
                if pipe.held_bytes:
                    await _until_ready(target, loop.add_writer, loop.remove_writer)
            return received != 0
        finally:
            # A pipe that is not empty would give its bytes to another connection.
            if pipe.is_large and not pipe.held_bytes and len(self._spare) < _SPARE_PIPES:
                self._spare.append(pipe)
            else:
                pipe.close()


def _splice(source: int, target: int, most: int) -> int | None:
    """Move bytes, and return their number. It is 0 at the end of `source`, and None if the call would have to wait."""
    if sys.platform != "linux":
        raise OSError("splice needs Linux")
    try:
        return os.splice(source, target, most, flags=os.SPLICE_F_NONBLOCK)
    except BlockingIOError:
        return None


async def _until_ready(descriptor: int, watch: Callable[..., Any], unwatch: Callable[[int], Any]) -> None:
    ready = asyncio.Event()
    watch(descriptor, ready.set)
    try:
        await ready.wait()
    finally:
        unwatch(descriptor)
