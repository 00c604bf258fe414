"""The handlers that kopf calls. They pass the events of its watches to the cache, whose changes cause passes.

kopf run -m metisfl_operator.main --standalone --all-namespaces --liveness=http://0.0.0.0:8080/healthz
"""

from __future__ import annotations

import logging
import os
from typing import Any

import kopf

from metisfl.spec import API_GROUP, API_VERSION, KIND, PLURAL
from metisfl_operator.api_server.kube import PAGE_SIZE
from metisfl_operator.reconcile.kueue.workload import KUEUE, WORKLOAD
from metisfl_operator.runtime import Runtime
from metisfl_operator.settings import Settings
from metisfl_operator.watching.object_cache import SELECTORS
from metisfl_operator.watching.resync import STALE_SECONDS

WATCHED = {
    KIND: (API_GROUP, API_VERSION, PLURAL),
    "StatefulSet": ("apps", "v1", "statefulsets"),
    "Service": ("", "v1", "services"),
    "ConfigMap": ("", "v1", "configmaps"),
    "Secret": ("", "v1", "secrets"),
    "PersistentVolumeClaim": ("", "v1", "persistentvolumeclaims"),
    "Pod": ("", "v1", "pods"),
    "NetworkPolicy": ("networking.k8s.io", "v1", "networkpolicies"),
    "Ingress": ("networking.k8s.io", "v1", "ingresses"),
    WORKLOAD: (KUEUE, "v1beta2", "workloads"),
}
"""The kinds whose API version depends on the cluster are listed instead (`resync`)."""


@kopf.on.login()
def login(**kwargs: Any) -> kopf.ConnectionInfo | None:
    """Use the pod's service account, or the kubeconfig if there is none, regardless of which client libraries are
    installed."""
    return kopf.login_with_service_account(**kwargs) or kopf.login_with_kubeconfig(**kwargs)


# These log every event and request, which would hide the reconciler's messages about changes.
CHATTY_LOGGERS = ("kopf.objects", "kopf.activities.probe", "aiohttp.access", "httpx")


def _is_needed(record: logging.LogRecord) -> bool:
    """kopf warns of a kind that the cluster does not have, but Kueue is optional."""
    message = record.getMessage()
    return not message.startswith("Unresolved resources") or PLURAL in message


@kopf.on.startup(errors=kopf.ErrorsMode.PERMANENT)
async def start(settings: kopf.OperatorSettings, memo: kopf.Memo, **_: Any) -> None:
    for name in CHATTY_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    logging.getLogger("kopf._core.reactor.observation").addFilter(_is_needed)
    chosen = Settings.from_environment(os.environ)
    settings.watching.chunk_size = PAGE_SIZE
    # kopf holds each object in memory for this long after its event, and at the start, all objects have one.
    settings.queueing.idle_timeout = 0.1
    settings.watching.server_timeout = 240
    settings.watching.client_timeout = 300
    settings.watching.connect_timeout = 10
    settings.networking.connect_timeout = 10
    settings.networking.request_timeout = 30
    settings.posting.enabled = False  # the reconciler tells what happened, once, in words of its own
    settings.scanning.disabled = bool(chosen.namespaces)  # only the whole cluster lets itself be looked over
    for kind, resource in WATCHED.items():
        if SELECTORS[kind]:
            settings.watching.label_selectors[resource] = SELECTORS[kind]
    memo.runtime = Runtime.create(chosen)
    memo.runtime.start()


@kopf.on.cleanup()
async def stop(memo: kopf.Memo, **_: Any) -> None:
    if "runtime" in memo:
        await memo.runtime.stop()


@kopf.on.probe(id="watchLagSeconds")
def watch_lag(memo: kopf.Memo, **_: Any) -> float:
    """Fails the liveness probe if the operator no longer receives events, which is otherwise not noticeable."""
    lag: float = memo.runtime.resync.lag_seconds()
    if lag > STALE_SECONDS:
        raise kopf.PermanentError(f"the watch has been behind the API server for {lag:.0f} seconds")
    return lag


@kopf.on.probe(id="leader")
def leader(memo: kopf.Memo, **_: Any) -> bool:
    """Fails the probes if this replica can never become the leader."""
    runtime: Runtime = memo.runtime
    if runtime.leadership and runtime.leadership.refusal:
        raise kopf.PermanentError(runtime.leadership.refusal)
    return runtime.leads()


async def object_changed(event: kopf.RawEvent, memo: kopf.Memo, **_: Any) -> None:
    """Asynchronous, because kopf would run another function in a thread."""
    memo.runtime.receive(event)


for _resource in WATCHED.values():
    kopf.on.event(*_resource)(object_changed)
