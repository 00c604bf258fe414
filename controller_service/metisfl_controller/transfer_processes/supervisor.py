"""Starts the transfer processes of a controller, replaces those that end, and stops them."""

import asyncio
import math
import os
import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from metisfl.api.warnings import WarningReason
from metisfl.logs import ContextLogger
from metisfl.settings import SettingsError
from metisfl_controller.cgroups import available_memory
from metisfl_controller.open_files import max_connections
from metisfl_controller.server.call_limits import StreamHandler
from metisfl_controller.settings import Address, Settings
from metisfl_controller.transfer_processes.child import Child, Service
from metisfl_controller.transfer_processes.link import Arguments
from metisfl_controller.transfer_processes.port import reserve_port
from metisfl_controller.transfers.shared_memory import SharedMemory

RETRY_SECONDS = 1.0
"""The pause after a replacement could not be started."""

STOP_SECONDS = 5.0
"""The time that the processes have to exit before they are killed."""

TRIM_SECONDS = 10.0
"""The interval at which unused shared memory is returned to the system."""


class TransferProcesses:
    """`count` transfer processes and their shared memory. Call `start`, and in any case `stop`."""

    def __init__(self, count: int, settings: Settings, log: ContextLogger) -> None:
        """Create the shared memory. Raises SettingsError."""
        self.count = count
        try:
            self.memory = SharedMemory(available_memory())
        except OSError as error:
            raise SettingsError(
                f"spec.controller.transferProcesses: cannot create shared memory: {error}; lift the limits of "
                "`ulimit -v` and `ulimit -f`, or remove the field"
            ) from error
        self._settings = settings
        self._log = log
        self._children: dict[int, Child] = {}
        self._keepers: list[asyncio.Task[None]] = []
        self._trimming: asyncio.Task[None] | None = None
        self._reservation: socket.socket | None = None
        self._stopping = asyncio.Event()
        self._replaced = 0

    def cpu_seconds(self) -> float:
        """Return the CPU time of the current processes together."""
        return sum(child.cpu_seconds() for child in self._children.values())

    def reserve(self, address: Address) -> Address:
        """Reserve the port, and return the address with its number. Raises OSError if it is not available."""
        self._reservation = reserve_port(address.host, address.port)
        return Address(address.host, self._reservation.getsockname()[1])

    async def start(
        self,
        address: Address,
        handlers: Mapping[str, StreamHandler],
        count_cpu: Callable[[str, float], None],
        warn: Callable[[WarningReason, str], None],
        *,
        tls: bool,
    ) -> None:
        """Start the processes on the reserved address, and wait until all of them serve. Raises OSError.

        `count_cpu` gets the name of a process, and further CPU seconds of its event loop. `warn` is called for each
        process that is replaced.
        """
        arguments = Arguments(
            parent=os.getpid(),
            address=str(address),
            max_connections=math.ceil(max_connections() / self.count),
            tls_dir=str(self._settings.tls_dir) if tls else None,
            log_format=self._settings.log_format,
            log_level=self._settings.log_level,
        )
        service = Service(handlers, arguments, self.memory, self.count, self._log)
        serving = []
        for number in range(self.count):
            new_child = partial(Child, service, partial(count_cpu, f"transfers-{number}"))
            child = self._children[number] = new_child()
            self._keepers.append(asyncio.create_task(self._keep(number, new_child, warn)))
            serving.append(child.is_serving.wait())
        self._trimming = asyncio.create_task(self._trim())

        all_serving = asyncio.gather(*serving)
        awaited: list[asyncio.Future[Any]] = [all_serving, *self._keepers]
        try:
            await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
            if not all_serving.done():
                raise OSError("a transfer process could not start; its error precedes this one in the log")
        finally:
            all_serving.cancel()
            await asyncio.gather(all_serving, return_exceptions=True)
        self._log.info("transfer processes serve", extra={"pids": [child.pid for child in self._children.values()]})

    async def stop(self) -> None:
        """End all processes and their calls, and release the port. This can be called repeatedly."""
        self._stopping.set()
        if self._trimming is not None:
            self._trimming.cancel()
        for child in self._children.values():
            child.stop()
        if self._keepers:
            await asyncio.wait(self._keepers, timeout=STOP_SECONDS)
            for child in self._children.values():
                child.kill()
            await asyncio.wait(self._keepers)
        if self._reservation is not None:
            self._reservation.close()

    async def _keep(
        self, number: int, new_child: Callable[[], Child], warn: Callable[[WarningReason, str], None]
    ) -> None:
        """Run one process and its replacements until `stop`. Returns earlier if the first one cannot start."""
        child = first = self._children[number]
        while True:
            try:
                ending = await child.run()
            finally:
                status = await child.reap()
                del self._children[number]
            if self._stopping.is_set() or not first.is_serving.is_set():
                return
            self._log.warning(
                "transfer process %d %s (exit status %d) and is replaced; its learners reconnect",
                number,
                ending,
                status,
            )
            self._replaced += 1
            warn(
                WarningReason.TRANSFER_PROCESS_REPLACED,
                f"a transfer process of the controller {ending} (exit status {status}), so its learners had to "
                f"reconnect; replacements so far: {self._replaced}; check the controller's log and its memory limit",
            )

            must_pause = not child.is_serving.is_set()
            while number not in self._children:
                await asyncio.sleep(RETRY_SECONDS if must_pause else 0)
                if self._stopping.is_set():
                    return
                try:
                    child = self._children[number] = new_child()
                except OSError as error:
                    self._log.error("transfer process %d cannot be started: %s", number, error)
                    must_pause = True

    async def _trim(self) -> None:
        while True:
            await asyncio.sleep(TRIM_SECONDS)
            await asyncio.to_thread(self.memory.trim)
