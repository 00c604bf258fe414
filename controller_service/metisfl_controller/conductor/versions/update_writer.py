"""Stores learners' updates on disk after they were folded, without delaying rounds.

Until it is written, an update stays in its staging slot. If other uploads need the slot, it is moved to a file like
other waiting uploads. If the disk is full, or so slow that too many updates wait, updates are not stored. This is
logged, and has no other effect.
"""

import asyncio
from collections import deque
from concurrent.futures import ThreadPoolExecutor

from metisfl.logs import ContextLogger
from metisfl_controller.state.kept_updates import KeptUpdate, KeptUpdates
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.uploads import Upload

MAX_WAITING = 1000


class UpdateWriter:
    """Writes updates to disk in a thread of its own. Its methods are called on the event loop."""

    def __init__(self, updates: KeptUpdates, log: ContextLogger) -> None:
        self._updates = updates
        self._log = log
        self._waiting: deque[Upload] = deque()
        self._writing_task: asyncio.Task[None] | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="lineage")

    def take(self, upload: Upload) -> None:
        """Store an update that is no longer in use, then free its slot."""
        if len(self._waiting) >= MAX_WAITING:
            self._log.warning(
                "an update was not kept: %d are already waiting to be written", MAX_WAITING, extra=_log_fields(upload)
            )
            upload.slot.leave()
            return
        upload.slot.set_use(Use.PARKED)
        self._waiting.append(upload)
        if self._writing_task is None or self._writing_task.done():
            self._writing_task = asyncio.ensure_future(self._write_waiting())

    async def kept(self) -> list[KeptUpdate]:
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._updates.updates)

    async def close(self, seconds: float) -> None:
        """Write the remaining updates, but not for longer than `seconds`."""
        if self._writing_task is not None:
            await asyncio.wait({self._writing_task}, timeout=seconds)
            self._writing_task.cancel()
        self._thread.shutdown()

    async def _write_waiting(self) -> None:
        while self._waiting:
            upload = self._waiting.popleft()
            try:
                await self._write(upload)
            except (OSError, MemoryError, ValueError) as error:
                self._log.warning("an update was not kept: %s", error, extra=_log_fields(upload))
            finally:
                upload.slot.leave()

    async def _write(self, upload: Upload) -> None:
        slot = upload.slot
        encoding = upload.sections.model
        slot.set_use(Use.IN_USE)
        await slot.settled()
        content = slot.buffer[: encoding.nbytes]
        await asyncio.get_running_loop().run_in_executor(
            self._thread, lambda: self._updates.write(upload.task, encoding, content)
        )


def _log_fields(upload: Upload) -> dict[str, object]:
    return {"learner": upload.task.learner, "version": upload.task.base_version}
