"""Creates the parts of the operator at startup."""

import asyncio
import logging
import os
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from http.server import HTTPServer
from typing import Any

from prometheus_client import CollectorRegistry

from metisfl.spec import KIND
from metisfl_operator.api_server.kube import KubeClient
from metisfl_operator.controller_api import HttpControllerApi
from metisfl_operator.election.leadership import Leadership
from metisfl_operator.election.lease import Lease
from metisfl_operator.metrics import OperatorMetrics
from metisfl_operator.reconcile.reconciler import InvalidFederationError, Reconciler
from metisfl_operator.reconcile.schedule import QUIET_SECONDS
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.settings import Settings
from metisfl_operator.watching.object_cache import ObjectCache
from metisfl_operator.watching.object_store import name_of
from metisfl_operator.watching.queue import Key, ReconcileQueue
from metisfl_operator.watching.resync import RETRY_SECONDS, Resync, WatchedFederation, watched
from metisfl_operator.watching.triggers import affected

log = logging.getLogger(__name__)


@dataclass
class Runtime:
    """The running operator. The handlers pass it the events of watches."""

    queue: ReconcileQueue
    cache: ObjectCache
    index: dict[Key, WatchedFederation]
    """The federations as their watch has reported them."""
    resync: Resync
    metrics: OperatorMetrics
    metrics_port: int
    leads: Callable[[], bool]
    leadership: Leadership | None
    """None without an election."""
    _server: HTTPServer | None = field(default=None, init=False)
    _tasks: list[asyncio.Task[None]] = field(default_factory=list, init=False)

    @classmethod
    def create(cls, settings: Settings) -> Runtime:
        """Connect to the API server, and build the cache, reconciler, queue, metrics and election.

        Nothing runs until `start`.
        """
        client = KubeClient.connect()
        loop = asyncio.get_running_loop()
        lease = _lease(client, settings)
        leads = lease.is_held if lease else lambda: True
        cache = ObjectCache(replace(client, may_write=leads), settings.namespaces)
        index: dict[Key, WatchedFederation] = {}
        metrics = OperatorMetrics(CollectorRegistry())
        reconciler = Reconciler(
            cache, HttpControllerApi.create(), settings, on_refused_status=metrics.refused_statuses.inc
        )

        async def reconcile(key: Key) -> float | None:
            if not resync.serves(key):
                return RETRY_SECONDS
            try:
                # The client is synchronous. Each of its calls has a time limit, so the thread always returns.
                with metrics.reconciling():
                    return await asyncio.to_thread(reconciler.reconcile, *key)
            except InvalidFederationError:
                return QUIET_SECONDS

        def follow_change(before: Manifest | None, after: Manifest | None) -> None:
            if before and not after and before["kind"] == KIND:
                index.pop(name_of(before), None)
            for key in affected(cache, before, after):
                loop.call_soon_threadsafe(queue.request, key)

        def reported() -> dict[Key, WatchedFederation]:
            # Only the leader reports federations, so that sums over all replicas count each of them once.
            if not leads():
                return {}
            return {key: entry for key, entry in index.copy().items() if resync.serves(key)}

        queue = ReconcileQueue(reconcile, can_wait=lambda key: key not in index or index[key].is_at_rest)
        resync = Resync(index.copy, cache)
        cache.on_change = follow_change
        metrics.follow(reported, resync.lag_seconds)
        metrics.follow_namespaces(settings.namespaces, lambda namespace: namespace in resync.refused)
        metrics.leader.set_function(leads)
        leadership = Leadership(lease, queue, cache) if lease else None
        return cls(
            queue=queue,
            cache=cache,
            index=index,
            resync=resync,
            metrics=metrics,
            metrics_port=settings.metrics_port,
            leads=leads,
            leadership=leadership,
        )

    def receive(self, event: Mapping[str, Any]) -> None:
        self.cache.receive(event)
        if event["object"]["kind"] == KIND and event["type"] != "DELETED":
            self.index[name_of(event["object"])] = watched(event["object"])

    def start(self) -> None:
        if self.metrics_port:
            self._server = self.metrics.serve(self.metrics_port)
        background_jobs = {"resync": self.resync.run(), "check of namespaces": self.resync.check_namespaces()}
        if self.leadership:
            background_jobs["election"] = self.leadership.run()
        for name, coroutine in background_jobs.items():
            task = asyncio.create_task(coroutine, name=name)
            task.add_done_callback(_log_failure)
            self._tasks.append(task)

    def ended_tasks(self) -> list[str]:
        """The names of the tasks that should run as long as the process, and have ended."""
        return [task.get_name() for task in self._tasks if task.done()]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._server is not None:
            await asyncio.to_thread(self._server.shutdown)
        await self.queue.close()
        if self.leadership:
            await self.leadership.resign()


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled():
        log.error("the %s has ended, so the liveness probe fails", task.get_name(), exc_info=task.exception())


def _lease(client: KubeClient, settings: Settings) -> Lease | None:
    if settings.lease is None:
        return None
    namespace, name = settings.lease
    common = {"labels": settings.metadata.labels, "annotations": settings.metadata.annotations}
    # A container that restarts has the same identity, so it does not wait for its own Lease to expire.
    return Lease(client, {"namespace": namespace, "name": name, **common}, f"{socket.gethostname()}_{os.getpid()}")
