"""Sites' lines on loopback: a TCP relay that limits and delays what passes. `python -m metisfl_bench.relay` with a JSON
argument. It prints the ports of the lines, and runs until it is ended.

Each line has a port, and all connections to that port share its rate, in each direction. Nothing is lost, and TCP's
windows are those of loopback. So the relay shows the cost of a protocol's round trips and queues, but not of TCP's.
"""

import asyncio
import json
import sys
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

import uvloop

HOST = "127.0.0.1"

QUEUE_SECONDS = 0.05
"""How much a line takes from the sender before it can pass it on, like a router's queue."""


@dataclass(frozen=True)
class Line:
    """A site's line, with `mbit` megabits per second each way and round trips of `rtt_ms`. Port 0 is any free one."""

    mbit: float
    rtt_ms: float
    port: int = 0

    def limit_seconds(self, nbytes: int) -> float:
        """The time for one download and one upload of this size, and two round trips."""
        return 2 * 8 * nbytes / (self.mbit * 1e6) + 2 * self.rtt_ms / 1000


def arguments(target: int, lines: Sequence[Line]) -> list[str]:
    """Python's arguments for a relay to a port of loopback."""
    return ["-m", "metisfl_bench.relay", json.dumps({"target": target, "lines": [asdict(line) for line in lines]})]


class Direction:
    """One direction of a line. Times are in seconds."""

    def __init__(self, line: Line) -> None:
        self.delay = line.rtt_ms / 2000
        self._bytes_per_second = line.mbit * 1e6 / 8
        self._free_at = 0.0

    def send(self, nbytes: int, now: float) -> float:
        """When the last of these bytes will have left, after all earlier ones. They arrive `delay` later."""
        self._free_at = max(self._free_at, now) + nbytes / self._bytes_per_second
        return self._free_at


class _End(asyncio.Protocol):
    """One of the two sockets of a relayed connection. What it receives passes through `direction` to its `peer`."""

    peer: _End
    transport: asyncio.Transport

    def __init__(self, direction: Direction) -> None:
        self._direction = direction
        self._loop = asyncio.get_running_loop()
        self._under_way: deque[bytes | None] = deque()
        """The data that is on its way to the peer. None ends the connection."""
        self._arrived = 0
        """How many of them are due. They wait if the peer is not connected yet."""
        self.connected = False
        self._holds = 0
        """Number of reasons not to read."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.connected = True
        self.peer.flush()

    def data_received(self, data: bytes) -> None:
        if (queued := self._send(data)) > QUEUE_SECONDS:
            self.hold()
            self._loop.call_later(queued - QUEUE_SECONDS, self.release)

    def connection_lost(self, exc: Exception | None) -> None:
        self._send(None)

    def pause_writing(self) -> None:
        self.peer.hold()

    def resume_writing(self) -> None:
        self.peer.release()

    def hold(self) -> None:
        self._holds += 1
        if self._holds == 1 and not self.transport.is_closing():
            self.transport.pause_reading()

    def release(self) -> None:
        self._holds -= 1
        if self._holds == 0 and not self.transport.is_closing():
            self.transport.resume_reading()

    def _send(self, data: bytes | None) -> float:
        """Send data through the line, and return the time until it will have left."""
        now = time.monotonic()
        queued = self._direction.send(len(data or b""), now) - now
        # Timers with nearly the same time may run in any order, so each one delivers the oldest data.
        self._under_way.append(data)
        self._loop.call_later(queued + self._direction.delay, self._deliver)
        return queued

    def _deliver(self) -> None:
        self._arrived += 1
        self.flush()

    def flush(self) -> None:
        while self._arrived and self.peer.connected:
            self._arrived -= 1
            data = self._under_way.popleft()
            transport = self.peer.transport
            if data is None:
                transport.close()
            elif not transport.is_closing():
                transport.write(data)


class _SiteEnd(_End):
    """The socket that a site has connected to. It opens the one to the target."""

    def __init__(self, up: Direction, down: Direction, target: int) -> None:
        super().__init__(up)
        self._target = target
        self.peer = _End(down)
        self.peer.peer = self

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self._connecting = self._loop.create_task(self._connect())

    async def _connect(self) -> None:
        try:
            await self._loop.create_connection(lambda: self.peer, HOST, self._target)
        except OSError:
            self.transport.abort()


async def listen(line: Line, target: int) -> asyncio.Server:
    """Relay the connections to a line's port to the port `target`."""
    up = Direction(line)
    down = Direction(line)
    loop = asyncio.get_running_loop()
    return await loop.create_server(lambda: _SiteEnd(up, down, target), HOST, line.port)


async def _serve(target: int, lines: Sequence[Line]) -> None:
    servers = [await listen(line, target) for line in lines]
    print(json.dumps([server.sockets[0].getsockname()[1] for server in servers]), flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    given = json.loads(sys.argv[1])
    uvloop.run(_serve(given["target"], [Line(**line) for line in given["lines"]]))
