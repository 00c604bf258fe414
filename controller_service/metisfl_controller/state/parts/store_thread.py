"""The thread through which a running controller uses its store."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from metisfl.host.disks import disk_errors
from metisfl_controller.open_files import wait_for_free_files
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.records import DiskFailedError
from metisfl_controller.state.store import Store


class StoreThread:
    """Runs the store's blocking methods one after the other, in the order of the calls.

    Each call gets the store as its argument. Callers keep no store, so they cannot use its database on the event loop.
    """

    def __init__(self, store: Store) -> None:
        self.directory = store.directory
        self._store = store
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="store")
        self._background_call: Future[None] | None = None
        """The outcome of the last `run_in_background`."""

    async def run[T](self, call: Callable[[Store], T], *, then: Callable[[Store], None] | None = None) -> T:
        """Run a blocking function after all earlier ones, and when enough files can be opened. Raises StateError if the
        disk fails. `then` runs in the background directly afterwards, before any other call."""
        background_call = self._background_call

        def run() -> T:
            if background_call is not None:
                background_call.result()  # Nothing may be recorded about a version that could not be stored.
            return self._call(call)

        running = asyncio.get_running_loop().run_in_executor(self._thread, run)
        if then is not None:
            self.run_in_background(then)
        with disk_errors(self.directory, DiskFailedError):
            return await running

    async def read[T](self, query: Callable[[HistoryReader], T]) -> T:
        """Run a query of the history, as `run` does."""
        return await self.run(lambda store: query(store.history))

    def run_in_background(self, call: Callable[[Store], None]) -> None:
        """Run a blocking function without waiting for it. If it fails, later calls of `run` raise its error."""
        self._background_call = self._thread.submit(self._call, call)

    async def wait_for_background(self) -> None:
        """Wait for the last `run_in_background`, if there was one. Raises StateError if the disk has failed."""
        if self._background_call is not None:
            await self.run(lambda _: None)

    async def close(self) -> None:
        """Close the store after all earlier calls, even if one in the background has failed."""
        self._background_call = None
        await self.run(lambda store: store.close())
        self._thread.shutdown()

    def _call[T](self, call: Callable[[Store], T]) -> T:
        wait_for_free_files()
        return call(self._store)
