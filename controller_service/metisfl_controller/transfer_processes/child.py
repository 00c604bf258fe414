"""One transfer process as the main process sees it: its life, and the handlers of its calls."""

import asyncio
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

import grpc

from metisfl.logs import ContextLogger
from metisfl.wire import rpc
from metisfl_controller.server.call_limits import StreamHandler
from metisfl_controller.server.calls import Received
from metisfl_controller.transfer_processes.link import ALIVE_SECONDS, Arguments, Link, Record
from metisfl_controller.transfer_processes.proxy import ProxyContext, Remote
from metisfl_controller.transfers.shared_memory import SharedMemory

SILENT_SECONDS = 10
"""A process that sends nothing for this long is killed, so that its learners reconnect before their leases end."""

START_SECONDS = 120
"""The time that a process has to open the port."""

_METHODS = {method.name: method for method in rpc.METHODS}


@dataclass(frozen=True)
class Service:
    """What all transfer processes of a controller serve. `processes` is their number."""

    handlers: Mapping[str, StreamHandler]
    arguments: Arguments
    memory: SharedMemory
    processes: int
    log: ContextLogger


class Child:
    """A transfer process. Call `run`, and in any case `reap`."""

    def __init__(self, service: Service, count_cpu: Callable[[float], None]) -> None:
        """Start the process. `count_cpu` gets the CPU seconds of its event loop. Raises OSError."""
        self._service = service
        self._count_cpu = count_cpu
        self._link = Link(self._handle)
        self._remote = Remote(self._link, service.memory, service.processes)
        self._calls: dict[int, tuple[ProxyContext, asyncio.Task[None]]] = {}
        self._handlers: set[asyncio.Task[None]] = set()
        self._silent_seconds = 0.0
        self._is_connected = False
        self.is_serving = asyncio.Event()

        self._socket, theirs = socket.socketpair()
        descriptors = (theirs.fileno(), service.memory.descriptor)
        program = [sys.executable, "-P", "-m", "metisfl_controller.transfer_processes"]
        with theirs:
            try:
                self._process = subprocess.Popen(
                    [*program, *map(str, descriptors), service.arguments.to_json()],
                    stdin=subprocess.DEVNULL,
                    pass_fds=descriptors,
                )
            except OSError:
                self._socket.close()
                raise
        self.pid = self._process.pid

    async def run(self) -> str:
        """Handle the calls of the process until it ends or stops answering, and return which of these it did."""
        await asyncio.get_running_loop().create_unix_connection(lambda: self._link, sock=self._socket)
        self._is_connected = True
        # Intervals are counted instead of reading a clock, because this process may have been paused or busy itself.
        while self._silent_seconds < (SILENT_SECONDS if self.is_serving.is_set() else START_SECONDS):
            with suppress(TimeoutError):
                async with asyncio.timeout(ALIVE_SECONDS):
                    await self._link.lost.wait()
                return "has ended"
            self._silent_seconds += ALIVE_SECONDS
        return f"has not answered for {self._silent_seconds:g} s"

    def stop(self) -> None:
        """Ask the process to end its calls and to exit."""
        if self._is_connected:
            self._link.send("stop", 0)

    def kill(self) -> None:
        self._process.kill()

    async def reap(self) -> int:
        """Kill the process, end its calls, and return its exit status."""
        self.kill()
        if self._is_connected:
            self._link.close()
        else:
            self._socket.close()
        for handler in self._handlers:
            handler.cancel()

        # A thread of a killed process can go on writing for a moment, so its slots stay fenced until it is gone.
        status = await asyncio.to_thread(self._process.wait)
        for context, _ in self._calls.values():
            context.release()
        self._calls.clear()
        await asyncio.gather(*self._handlers, return_exceptions=True)
        return status

    def cpu_seconds(self) -> float:
        """Return the CPU time of all threads of the process, or 0 if it has ended."""
        # This is how clock_getcpuclockid(3), which Python lacks, derives the clock from the process id.
        clock = (~self.pid << 3) | 2
        try:
            return time.clock_gettime(clock)
        except OSError:
            return 0.0

    def _handle(self, record: Record) -> None:
        self._silent_seconds = 0.0
        kind, number, *values = record
        if kind == "open":
            self._open(number, *values)
        elif kind == "closed":
            context, handler = self._calls.pop(number)
            handler.cancel()
            context.release()
        elif kind == "alive":
            self.is_serving.set()
            self._count_cpu(*values)
        elif call := self._calls.get(number):
            call[0].handle(kind, values)

    def _open(self, number: int, method: str, peer: str, certificate: bytes, request: bytes | None) -> None:
        context = ProxyContext(self._remote, number, _METHODS[method], peer, certificate, request)
        handler = asyncio.create_task(self._serve(method, context))
        self._calls[number] = (context, handler)
        self._handlers.add(handler)
        handler.add_done_callback(self._handlers.discard)

    async def _serve(self, method: str, context: ProxyContext) -> None:
        """Run a handler, and end its call as gRPC would."""
        try:
            await self._service.handlers[method](Received(context), context)
            context.end(grpc.StatusCode.OK)
        except grpc.aio.AbortError:
            pass
        except Exception as error:
            self._service.log.exception("unexpected error in the call %s", method)
            context.end(grpc.StatusCode.UNKNOWN, f"Unexpected {type(error)}: {error}")
        finally:
            context.end(grpc.StatusCode.CANCELLED)
