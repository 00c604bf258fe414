"""Memory for uploads: reusable slots, and mapped files for uploads that are moved to a file.

`admission` decides which uploads are received and moved; this module handles their data. Use it from the event loop.
Everything that may wait for a disk, including creating files, runs in the executor's threads.
"""

import asyncio
import math
import shutil
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from pathlib import Path
from typing import Protocol

from metisfl.logs import ContextLogger
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation.mapped import PREFIX, WRITTEN_BACK_BYTES, MappedFile
from metisfl_controller.aggregation.memory import MemoryPlan
from metisfl_controller.transfers.admission import Admission, Admit, Decision, MoveToFile, Use
from metisfl_controller.transfers.copier import Copier
from metisfl_controller.transfers.load import LoadMeter
from metisfl_controller.transfers.shared_memory import OtherProcesses

POLL_SECONDS = 0.02
"""Interval for checking the queue and the controller's load while uploads are waiting."""

FILE_SECONDS = 0.1
"""How long the disk must have kept up before more uploads are received in files. It takes a round trip until the last
ones that were admitted write anything."""

WRITERS = 4
"""Number of threads that write uploads to disk, which is the number of slots for large models."""

UNSYNCED_BYTES = 8 * WRITTEN_BACK_BYTES
"""How much all files together may have in memory that is not on the disk yet."""

_NOTHING = aligned_zeros(0)


class Writer(Protocol):
    """Another process that writes to the memory of a slot.

    To *fence* the slot is to stop that process and wait for it. Until then, the memory must not be freed, moved, read
    or given to another stream, because a late chunk would silently change an update.
    """

    def stop(self) -> asyncio.Future[None]:
        """Ask it to stop. The future, which must not be cancelled, is done when it certainly writes no more."""


class Slot:
    """Where one upload is received: a buffer in memory, or a mapped file.

    `admitted`: done when data can be received. It fails with OSError if that will never be possible. `buffer` is
    replaced when the upload is moved, so do not keep references to it.
    """

    buffer: Buffer
    copier: Copier | None = None
    """The copier, while a large upload is in memory. It does all writes then, instead of `write`."""
    writer: Writer | None = None
    """The process that may write to `buffer`. It removes itself when it has stopped."""

    def __init__(self, pool: StagingPool, received: Callable[[], int]) -> None:
        self.admitted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.received = received
        self.file: MappedFile | None = None
        self.has_left = False
        self.is_borrowed = False
        self._pool = pool
        self._pending: asyncio.Future[None] | None = None

    @property
    def in_memory(self) -> bool:
        return self.admitted.done() and self.file is None

    def write(self, offset: int, data: memoryview) -> Awaitable[None] | None:
        """Write data at an offset: immediately if the upload is in memory. Otherwise, await the result before the next
        write. It raises OSError if the disk fails. The data are written even if the awaiting task is cancelled."""
        if self.file is None:
            self.buffer.data[offset : offset + len(data)] = data
            return None
        file = self.file
        self.begin(lambda: file.write(offset, data))
        return self.settled()

    def borrow(self, buffer: Buffer) -> None:
        """Replace the memory of this slot, which is still empty, by a buffer that the pool must not use again."""
        self._pool.take_back(self.buffer)
        self.buffer = buffer
        self.is_borrowed = True
        self.copier = None

    def begin(self, writing: Callable[[], None]) -> asyncio.Future[None]:
        """Write in a thread, after earlier writes, and only if those succeeded."""
        self._pending = asyncio.ensure_future(self._write_after(self._pending, writing))
        return self._pending

    async def fence(self) -> None:
        """Stop the process that writes to this slot, if there is one, and wait until it has stopped."""
        if self.writer is not None:
            await asyncio.shield(self.writer.stop())

    def stop_copying(self) -> None:
        """Stop using the copier. Later writes wait until it has written its pending chunks."""
        if self.copier is not None:
            self._pending = asyncio.ensure_future(self.copier.caught_up())
            self.copier = None

    async def _write_after(self, before: asyncio.Future[None] | None, writing: Callable[[], None]) -> None:
        if before is not None:
            await before
        if self.file is not None:
            self.file.max_unsynced = self._pool.max_unsynced
        await self._pool.on_disk(writing)

    async def settled(self) -> None:
        """Wait until everything has been written. Raises OSError."""
        if self._pending is not None:
            pending = self._pending
            await asyncio.wait({pending})
            if self._pending is pending:
                self._pending = None
            pending.result()

    def set_use(self, use: Use) -> None:
        """Set what happens with the upload from now on."""
        self._pool.set_use(self, use)

    def leave(self) -> None:
        """Free the memory, or stop waiting for it. Can be called repeatedly."""
        self._pool.leave(self)

    def keep(self) -> Buffer:
        """Free the slot and take ownership of its buffer, to which all data must have been written."""
        assert self.writer is None
        buffer = self.buffer
        self._pool.leave(self, reuse=False)
        return buffer

    def close_file(self) -> None:
        """Close the file after all writes have ended."""
        if self.file is None:
            return
        file = self.file
        if self._pending is None or self._pending.done():
            file.close()
        else:
            self._pending.add_done_callback(lambda _: file.close())


class StagingPool:
    """Provides the slots for uploads of one size, according to the memory plan. Create it on the event loop."""

    def __init__(
        self,
        directory: Path,
        plan: MemoryPlan,
        executor: Executor,
        log: ContextLogger,
        others: OtherProcesses | None = None,
    ) -> None:
        self.plan = plan
        # The copier relies on being the only one that writes late, so it cannot be used beside other processes.
        self._copier = Copier() if plan.slot_bytes > CHUNK_BYTES and others is None else None
        self._others = others
        self._loop = asyncio.get_running_loop()
        self._executor = executor
        self._directory = directory
        self._log = log
        self._admission: Admission[Slot] = Admission(
            plan.slots, plan.slot_bytes, lambda slot: slot.received(), plan.spare_slots, plan.streams
        )
        self._load = LoadMeter(others)
        self._disk_calls = 0
        """Calls that the executor is running or has queued."""
        self._files_at = 0.0
        """When more uploads may be received in files."""
        self._unused: list[Buffer] = []
        self._timer: asyncio.TimerHandle | None = None
        self._blocked = 0
        """Number of consecutive attempts for which there was not enough disk space while the slots were blocked."""
        self.failure: OSError | None = None
        """Why no further uploads can be received."""

    def request(self, received: Callable[[], int]) -> Slot:
        """Request a slot for one upload. It can be used once its `admitted` is done.

        `received` returns how many bytes of the upload have arrived.
        """
        slot = Slot(self, received)
        self._admission.request(slot, self._loop.time())
        self._decide()
        return slot

    def take_back(self, memory: Buffer) -> None:
        self._unused.append(memory)

    def set_use(self, slot: Slot, use: Use) -> None:
        self._admission.set_use(slot, use, self._loop.time())
        self._decide()

    def leave(self, slot: Slot, *, reuse: bool = True) -> None:
        if slot.has_left:
            return
        slot.has_left = True
        if slot.writer is None:
            self._free(slot, reuse)
        else:
            slot.writer.stop().add_done_callback(lambda _: self._free(slot, reuse))

    def _free(self, slot: Slot, reuse: bool) -> None:
        self._blocked = 0
        self._admission.leave(slot)
        if slot.file is not None:
            slot.close_file()
        elif slot.is_borrowed:
            slot.buffer = _NOTHING  # Its owner waits for the last reference to go.
        elif slot.admitted.done() and reuse:
            self._unused.append(slot.buffer)
        slot.admitted.cancel()
        self._decide()

    @property
    def max_unsynced(self) -> int:
        """Each file's part of UNSYNCED_BYTES."""
        return min(WRITTEN_BACK_BYTES, UNSYNCED_BYTES // max(1, self._admission.in_files))

    def on_disk[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Run a function that waits for the disk."""

        def ended(_: object) -> None:
            self._disk_calls -= 1

        self._disk_calls += 1
        running = self._loop.run_in_executor(self._executor, call)
        running.add_done_callback(ended)
        return running

    def _decide(self) -> None:
        while self._admission.waiting and (decisions := self._admission.decide(self._loop.time())):
            self._carry_out(decisions)
        if self._timer is None and self._admission.waiting:
            self._load.restart()
            self._timer = self._loop.call_later(POLL_SECONDS, self._on_timer)

    def _carry_out(self, decisions: list[Decision[Slot]]) -> None:
        for decision in decisions:
            match decision:
                case Admit(slot, to_file):
                    self._admit(slot, to_file)
                case MoveToFile(slot):
                    self._start_moving(slot)

    def _on_timer(self) -> None:
        """Admit more of the waiting uploads if the controller has time left, also to files if the disk keeps up."""
        self._timer = None
        now = self._loop.time()
        if self._disk_calls > WRITERS:
            self._files_at = max(self._files_at, now + FILE_SECONDS)
        if self._load.has_time_left():
            self._carry_out(self._admission.widen(now))
            if self._admission.wants_files(now) and now >= self._files_at:
                self._files_at = math.inf
                self.on_disk(self._files_that_fit).add_done_callback(lambda room: self._widen_in_files(room.result()))
        self._decide()

    def _widen_in_files(self, room: int) -> None:
        self._files_at = self._loop.time() + FILE_SECONDS
        self._carry_out(self._admission.widen_in_files(self._loop.time(), room - self._disk_calls))

    def _files_that_fit(self) -> int:
        """Return how many more uploads fit on the disk, without using the space that the round's commit needs."""
        try:
            free = shutil.disk_usage(self._directory).free
        except OSError:
            return 0
        return (free - self.plan.commit_bytes) // max(1, self.plan.slot_bytes)

    def _admit(self, slot: Slot, to_file: bool) -> None:
        memory = None if to_file or self.plan.on_disk else self._memory()
        if memory is None:
            self._make_file(slot, self._admit_to_file, self._reject)
        else:
            slot.buffer = memory
            slot.copier = self._copier
            slot.admitted.set_result(None)

    def _admit_to_file(self, slot: Slot, file: MappedFile) -> None:
        if slot.has_left:
            file.close()
            return
        slot.file = file
        slot.buffer = file.buffer
        slot.admitted.set_result(None)

    def _make_file(
        self, slot: Slot, use: Callable[[Slot, MappedFile], None], fail: Callable[[Slot, OSError], None]
    ) -> None:
        """Create a slot's file in a thread, because some file systems cannot reserve space, so that all bytes have to
        be written."""

        def made(making: asyncio.Future[MappedFile]) -> None:
            try:
                use(slot, making.result())
            except OSError as error:
                fail(slot, error)
            self._decide()

        self.on_disk(lambda: MappedFile(self._directory, self.plan.slot_bytes)).add_done_callback(made)

    def _reject(self, slot: Slot, error: OSError) -> None:
        if slot.has_left:
            return
        self._admission.not_admitted(slot, self._loop.time())
        if self._admission.in_slots or self._admission.in_files:
            self._log.warning("an upload is waiting for memory: %s", error)
            return
        # None of the current uploads will ever free enough space.
        self._admission.leave(slot)
        slot.has_left = True
        slot.admitted.set_exception(error)

    def _memory(self) -> Buffer | None:
        # Reuse the buffer that was freed last, because its pages are mapped and may be in the processor's cache.
        if self._unused:
            return self._unused.pop()
        allocate = aligned_zeros if self._others is None else self._others.memory.buffer
        try:
            return allocate(self.plan.slot_bytes)
        except MemoryError:
            return None

    def _start_moving(self, slot: Slot) -> None:
        if slot.in_memory:
            self._make_file(slot, self._copy_to_file, self._keep_in_memory)
        else:
            # It is already in a file, or will be.
            self._admission.moved(slot)

    def _keep_in_memory(self, slot: Slot, error: OSError) -> None:
        self._log.warning("an upload stays in memory although others are waiting: %s", error)
        self._admission.not_moved(slot, self._loop.time())
        self._blocked = self._blocked + 1 if self._admission.blocked else 0
        if self._blocked > 1:
            self.failure = error

    def _copy_to_file(self, slot: Slot, file: MappedFile) -> None:
        """Begin to move an upload from memory to `file`, or close the file if the upload may no longer move."""
        if slot.has_left or not self._admission.may_move(slot):
            file.close()
            self._admission.stays(slot)
            return
        if slot.writer is not None:
            # Only when it has stopped is it known how much has arrived.
            stopped = slot.writer.stop()
            stopped.add_done_callback(lambda _: self._copy_to_file(slot, file))
            stopped.add_done_callback(lambda _: self._decide())
            return

        slot.stop_copying()
        memory = slot.buffer
        arrived = slot.received()
        slot.file = file
        slot.buffer = file.buffer
        copied = slot.begin(lambda: file.write(0, memory.data[:arrived]))
        copied.add_done_callback(lambda _: self._moved(slot, memory, copied))

    def _moved(self, slot: Slot, memory: Buffer, copied: asyncio.Future[None]) -> None:
        if not copied.cancelled() and (error := copied.exception()):
            # The code that receives or reads the upload gets the error, too.
            self._log.error("an upload could not be copied to disk: %s", error)
        if not slot.is_borrowed:
            self._unused.append(memory)
        self._admission.moved(slot)
        self._decide()


def remove_left_overs(directory: Path) -> None:
    """Create the directory, and remove files of a controller that was killed."""
    directory.mkdir(parents=True, exist_ok=True)
    for left_over in directory.glob(f"{PREFIX}*"):
        left_over.unlink()
