"""Workers that are processes on this machine."""

import asyncio
import os
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

from metisfl.launcher.parent import Child, Launcher, end_child
from metisfl_simulation.workers.jobs import Answer, Job, Setup, Version
from metisfl_simulation.workers.pool import WorkerLostError
from metisfl_simulation.workers.processes import WorkerProcesses
from metisfl_simulation.workers.shared_memory import SharingConnection

_EXIT_SECONDS = 1.0
_STOP_SECONDS = 5.0


def when_readable(connection: Connection, callback: Callable[[], None]) -> None:
    """Call `callback` whenever the connection has data, like `add_reader` of the running loop.

    uvloop makes the socket non-blocking, which is undone here: a Connection would fail with large messages.
    """
    asyncio.get_running_loop().add_reader(connection.fileno(), callback)
    os.set_blocking(connection.fileno(), True)


class LocalWorker:
    """A `Worker` that is a child process.

    It takes no job before its `leader` does. The leader therefore creates the first learner, and no other worker runs
    the user's code until that has fetched its data.
    """

    is_queued = False

    def __init__(
        self, setup: Setup, launcher: Launcher, processes: WorkerProcesses, leader: LocalWorker | None = None
    ) -> None:
        self._leader = leader
        self._has_started = asyncio.Event()
        self._setup = setup
        self._launcher = launcher
        self._processes = processes
        self._running: tuple[Child, SharingConnection] | None = None
        self._stopped: Child | None = None

    async def start(self) -> None:
        process, connection = self._processes.next(self._launcher)
        self._running = process, SharingConnection(connection)
        await self._exchange((self._setup, self._launcher.temporary_folder("metisfl-worker-")))
        self._has_started.set()
        if self._leader is not None:
            await self._leader._has_started.wait()

    async def run(self, job: Job, version: Version | None) -> Answer:
        answer: Answer = await self._exchange((job, version and version.received))
        return answer

    def stop(self) -> None:
        if self._running is not None:
            process, messages = self._running
            self._running = None
            self._stopped = process
            process.terminate()  # It completes its files. The launcher waits for that at the end.
            messages.connection.close()

    async def wait_until_ended(self) -> None:
        if self._stopped is not None:
            await asyncio.to_thread(end_child, self._stopped, _STOP_SECONDS)

    async def _exchange(self, message: object) -> Any:
        """Send a message and return the answer. Only the wait between them is asynchronous, as both are sent whole."""
        assert self._running is not None
        process, messages = self._running
        loop = asyncio.get_running_loop()
        readable = asyncio.Event()
        when_readable(messages.connection, readable.set)
        try:
            messages.send(message)
            await readable.wait()
            return messages.receive()
        except (EOFError, OSError) as error:
            status = end_child(process, _EXIT_SECONDS)
            raise WorkerLostError(f"its exit status is {status}; see {self._processes.log}") from error
        finally:
            loop.remove_reader(messages.connection.fileno())
