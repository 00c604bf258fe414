"""Lets a replica reconcile only while it holds the Lease. The other replicas only watch.

A leader that cannot renew the Lease does not exit, so it continues as soon as an outage of the API server has ended.
"""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from metisfl_operator.api_server.kube import KubeError
from metisfl_operator.election.lease import RENEW_SECONDS, Lease
from metisfl_operator.watching.object_cache import ObjectCache
from metisfl_operator.watching.queue import ReconcileQueue

log = logging.getLogger(__name__)


class Leadership:
    """Resumes `queue` while this replica holds the Lease, and pauses it otherwise."""

    def __init__(self, lease: Lease, queue: ReconcileQueue, cache: ObjectCache) -> None:
        self._lease = lease
        self._queue = queue
        self._cache = cache
        # A renewal must not wait for a thread that reconciles.
        self._thread = ThreadPoolExecutor(1, "lease")
        self.refusal = ""
        """The API server's message if this replica may not use the Lease."""
        queue.pause()

    async def run(self) -> None:
        """Take part in the election until the task is cancelled."""
        log.info("waiting for Lease %s as %s", self._lease.metadata["name"], self._lease.identity)
        is_leader = False
        while True:
            await self._call(self._lease.acquire_or_renew)
            was_leader = is_leader
            is_leader = self._lease.is_held()
            if is_leader and not was_leader:
                log.info("this replica is now the leader")
                # The watches may not have reported the last writes of the previous leader yet.
                self._cache.invalidate()
                self._queue.resume()
            elif was_leader and not is_leader:
                log.warning("this replica is no longer the leader")
                self._queue.pause()
            await asyncio.sleep(RENEW_SECONDS)

    async def resign(self) -> None:
        """Release the Lease. Call this after `run` and all passes have ended."""
        await self._call(self._lease.release)
        self._thread.shutdown()

    async def _call(self, step: Callable[[], None]) -> None:
        """Run an operation on the Lease in its own thread. Log errors, and store a permanent one in `refusal`."""
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, step)
        except KubeError as error:
            log.warning("Lease %s cannot be used: %s", self._lease.metadata["name"], error)
            self.refusal = str(error) if error.code in (403, 404, 422) else ""
        else:
            self.refusal = ""
