"""The thread that copies the chunks of uploads into their slots, and searches them for flaws in the same pass.

Handing work to a thread costs the event loop nearly as much as that work does for one chunk. So chunks are handed over
in batches, and the loop itself stores an upload that has only one. There is only one thread, which keeps their order: a
chunk of an upload that was dropped or has started again cannot overwrite what was received later.

With TLS, the thread also verifies the checksums, which saves a tenth of the event loop's time. In clear text, that
makes rounds on two cores slower, so the loop verifies each chunk while it is in the cache of its core.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

BATCH = 4
"""Number of chunks that are handed over at a time. They may belong to different uploads."""

Job = Callable[[], None]


class Copier:
    """Runs jobs in batches on one thread. Use it from the event loop. Its thread starts and ends with this object."""

    def __init__(self) -> None:
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="copier")
        # If the thread failed to start with the first batch, those chunks would already count as received.
        self._executor.submit(_run, [])
        self._batch: list[Job] = []
        self._last: asyncio.Future[None] | None = None
        self._before_last: asyncio.Future[None] | None = None

    async def add(self, job: Job) -> None:
        """Run a job, which must not raise, after all earlier ones, also if the caller is cancelled.

        The caller waits if the thread is behind, so memory holds one chunk for each caller, and three batches.
        """
        self._batch.append(job)
        if len(self._batch) >= BATCH:
            self.flush()
        await _end_of(self._before_last)

    def flush(self) -> None:
        """Hand over the jobs that are waiting for a full batch."""
        if self._batch:
            batch = self._batch
            self._batch = []
            self._before_last = self._last
            self._last = asyncio.get_running_loop().run_in_executor(self._executor, _run, batch)

    async def caught_up(self) -> None:
        """Wait until all jobs that were added so far have run."""
        self.flush()
        await _end_of(self._last)


def _run(batch: list[Job]) -> None:
    for job in batch:
        job()


async def _end_of(batch: asyncio.Future[None] | None) -> None:
    if batch is not None and not batch.done():
        await asyncio.shield(batch)
