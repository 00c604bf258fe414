"""The handlers that kopf calls. They pass the events of its watches to the cache, whose changes cause passes.

python -m metisfl_operator --all-namespaces --liveness=http://0.0.0.0:8080/healthz
"""

import itertools
import logging
import os
from collections.abc import Iterator
from functools import partial
from typing import Any

import kopf

from metisfl.spec import PLURAL
from metisfl_operator.api_server.kinds import WATCHED
from metisfl_operator.api_server.kube import PAGE_SIZE
from metisfl_operator.api_server.tls import Connection
from metisfl_operator.runtime import Runtime
from metisfl_operator.settings import Settings
from metisfl_operator.watching.resync import RETRY_SECONDS, STALE_SECONDS


@kopf.on.login()
def login(**kwargs: Any) -> Connection | None:
    """Use the pod's service account, or the kubeconfig if there is none, regardless of which client libraries are
    installed."""
    found = kopf.login_with_service_account(**kwargs) or kopf.login_with_kubeconfig(**kwargs)
    return Connection(**vars(found)) if found else None


# These log every event and request, which would hide the reconciler's messages about changes.
CHATTY_LOGGERS = ("kopf.objects", "kopf.activities.probe", "aiohttp.access", "httpx")


def _is_needed(record: logging.LogRecord) -> bool:
    """Filter out kopf's warning that the cluster lacks a kind other than Federation, because Kueue is optional."""
    message = record.getMessage()
    return not message.startswith("Unresolved resources") or PLURAL in message


def _is_not_reported_yet(runtime: Runtime, record: logging.LogRecord) -> bool:
    """Filter out kopf's message about each attempt of a watch in a namespace whose refusal is already reported."""
    message = record.getMessage()
    return not any(f"/namespaces/{namespace}/" in message for namespace in runtime.resync.refused)


class _EndlessBackoffs:
    """The seconds between the attempts of a request. kopf iterates over them anew for each request."""

    def __iter__(self) -> Iterator[float]:
        return itertools.chain((1, 2, 4, 8), itertools.repeat(RETRY_SECONDS))


@kopf.on.startup(errors=kopf.ErrorsMode.PERMANENT)
async def start(settings: kopf.OperatorSettings, memo: kopf.Memo, **_: Any) -> None:
    """Configure kopf's logs, time limits and watches, and start the operator's runtime."""
    for name in CHATTY_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    logging.getLogger("kopf._core.reactor.observation").addFilter(_is_needed)

    operator_settings = Settings.from_environment(os.environ)
    settings.watching.chunk_size = PAGE_SIZE
    # kopf holds each object in memory for this long after its event, and at the start, all objects have one.
    settings.queueing.idle_timeout = 0.1
    settings.watching.server_timeout = 240
    settings.watching.client_timeout = 300
    settings.watching.connect_timeout = 10
    settings.networking.connect_timeout = 10
    settings.networking.request_timeout = 30
    settings.posting.enabled = False  # The reconciler creates its own events.
    settings.scanning.disabled = bool(operator_settings.namespaces)  # Scanning needs permissions in the whole cluster.
    if operator_settings.namespaces:
        # Each namespace has its own watches. kopf would end the process if one of them gave up.
        settings.networking.error_backoffs = _EndlessBackoffs()
    for kind in WATCHED:
        if kind.selector:
            settings.watching.label_selectors[kind.group, kind.version, kind.plural] = kind.selector

    memo.runtime = Runtime.create(operator_settings)
    logging.getLogger("kopf._cogs.clients.watching").addFilter(partial(_is_not_reported_yet, memo.runtime))
    memo.runtime.start()


@kopf.on.cleanup()
async def stop(memo: kopf.Memo, **_: Any) -> None:
    if "runtime" in memo:
        await memo.runtime.stop()


@kopf.on.probe(id="watchLagSeconds")
def watch_lag(memo: kopf.Memo, **_: Any) -> float:
    """Return how many seconds the watch is behind the API server.

    Fails the liveness probe if that exceeds STALE_SECONDS, because nothing else shows that the operator no longer
    receives events.
    """
    lag: float = memo.runtime.resync.lag_seconds()
    if lag > STALE_SECONDS:
        raise kopf.PermanentError(f"the watch has been behind the API server for {lag:.0f} seconds")
    return lag


@kopf.on.probe(id="leader")
def leader(memo: kopf.Memo, **_: Any) -> bool:
    """Return whether this replica is the leader.

    Fails the probes if it can never become the leader, or if one of its background tasks has ended.
    """
    runtime: Runtime = memo.runtime
    if ended := runtime.ended_tasks():
        raise kopf.PermanentError(f"these tasks of the operator have ended: {', '.join(ended)}")
    if runtime.leadership and runtime.leadership.refusal:
        raise kopf.PermanentError(runtime.leadership.refusal)
    return runtime.leads()


async def object_changed(event: kopf.RawEvent, memo: kopf.Memo, **_: Any) -> None:
    """Pass an event of a watch to the runtime. This is asynchronous, because kopf would otherwise use a thread."""
    memo.runtime.receive(event)


for _kind in WATCHED:
    kopf.on.event(_kind.group, _kind.version, _kind.plural)(object_changed)
