"""Creates the parts of the operator at startup."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from http.server import HTTPServer

from prometheus_client import CollectorRegistry

from metisfl_operator.controller_api import HttpControllerApi
from metisfl_operator.kube import KubeClient
from metisfl_operator.metrics import OperatorMetrics
from metisfl_operator.object_cache import ObjectCache
from metisfl_operator.queue import Key, ReconcileQueue
from metisfl_operator.reconcile.reconciler import Reconciler
from metisfl_operator.resync import Resync, WatchedFederation
from metisfl_operator.settings import Settings


@dataclass
class Runtime:
    """For handlers: `queue` reconciles federations, and `cache` receives events of watches."""

    queue: ReconcileQueue
    cache: ObjectCache
    resync: Resync
    metrics: OperatorMetrics
    metrics_port: int
    _server: HTTPServer | None = field(default=None, init=False)
    _task: asyncio.Task[None] | None = field(default=None, init=False)

    @classmethod
    def create(cls, settings: Settings, index: Callable[[], Mapping[Key, WatchedFederation]]) -> Runtime:
        cache = ObjectCache(KubeClient.connect(), settings.namespaces)
        metrics = OperatorMetrics(CollectorRegistry())
        reconciler = Reconciler(cache, HttpControllerApi.create(), settings, on_refused_status=metrics.status_refused)

        async def reconcile(key: Key) -> None:
            # The client is synchronous. Each of its calls has a time limit, so the thread always returns.
            with metrics.reconciling():
                await asyncio.to_thread(reconciler.reconcile, *key)

        queue = ReconcileQueue(reconcile)
        resync = Resync(index, queue.request, cache)
        metrics.follow(index, resync.lag_seconds)
        return cls(queue, cache, resync, metrics, settings.metrics_port)

    def start(self) -> None:
        if self.metrics_port:
            self._server = self.metrics.serve(self.metrics_port)
        self._task = asyncio.create_task(self.resync.run(), name="resync")

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        if self._server is not None:
            await asyncio.to_thread(self._server.shutdown)
        await self.queue.close()
