"""A learner's way to the controller: a TCP proxy on loopback that counts bytes, and can cut or stall connections."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

_BLOCK = 1 << 16


@dataclass
class Link:
    """`target` is asked for each connection, as a restarted controller has another port."""

    target: Callable[[], tuple[str, int]]
    address: str = ""
    up: int = 0
    down: int = 0
    """Bytes that have passed, to the controller and to the learner."""
    _open: asyncio.Event = field(default_factory=asyncio.Event)
    _writers: set[asyncio.StreamWriter] = field(default_factory=set)
    _serving: set[asyncio.Task[None]] = field(default_factory=set)
    _server: asyncio.Server | None = None

    async def start(self) -> None:
        self._open.set()
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    def cut(self) -> None:
        """End all connections without a word; new ones are let through."""
        for writer in self._writers:
            writer.transport.abort()

    def stall(self) -> None:
        """Nothing passes any more, and nothing is closed; new connections are taken and stay silent."""
        self._open.clear()

    def resume(self) -> None:
        self._open.set()

    async def close(self) -> None:
        assert self._server is not None
        self._server.close()
        self.resume()
        self.cut()
        await asyncio.gather(*self._serving)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        self._serving.add(task := asyncio.current_task())
        task.add_done_callback(self._serving.discard)
        with suppress(OSError):
            await self._connect(reader, writer)
        self._writers.discard(writer)
        writer.transport.abort()

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await self._open.wait()
        far_reader, far_writer = await asyncio.open_connection(*self.target())
        self._writers.add(far_writer)
        ways = [
            asyncio.create_task(self._copy(reader, far_writer, "up")),
            asyncio.create_task(self._copy(far_reader, writer, "down")),
        ]
        try:
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for way in ways:
                way.cancel()
            await asyncio.gather(*ways, return_exceptions=True)
            self._writers.discard(far_writer)
            far_writer.transport.abort()

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: str) -> None:
        while block := await reader.read(_BLOCK):
            await self._open.wait()
            setattr(self, way, getattr(self, way) + len(block))
            writer.write(block)
            await writer.drain()
