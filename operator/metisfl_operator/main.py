"""The handlers that kopf calls. Each only determines which federation to reconcile.

kopf run -m metisfl_operator.main --standalone --all-namespaces --liveness=http://0.0.0.0:8080/healthz
"""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from typing import Any

import kopf

from metisfl.spec import API_GROUP, API_VERSION, PLURAL
from metisfl_operator.names import FIELD_MANAGER, LABEL_FEDERATION, LABEL_MANAGED_BY
from metisfl_operator.queue import Key
from metisfl_operator.reconcile.reconciler import InvalidFederationError, is_ours
from metisfl_operator.resync import STALE_SECONDS, WatchedFederation, watched
from metisfl_operator.runtime import Runtime
from metisfl_operator.settings import Settings
from metisfl_operator.storage import SpecDigestStorage

FEDERATIONS = (API_GROUP, API_VERSION, PLURAL)
CHILDREN = (
    ("apps", "v1", "statefulsets"),
    ("", "v1", "services"),
    ("", "v1", "configmaps"),
    ("", "v1", "persistentvolumeclaims"),
    ("", "v1", "pods"),
)
OURS = {LABEL_MANAGED_BY: FIELD_MANAGER}
RETRY_SECONDS = 10.0


@kopf.on.login()
def login(**kwargs: Any) -> kopf.ConnectionInfo | None:
    """Use the pod's service account, or the kubeconfig if there is none, regardless of which client libraries are
    installed."""
    return kopf.login_with_service_account(**kwargs) or kopf.login_with_kubeconfig(**kwargs)


# These log every event and request, which would hide the reconciler's messages about changes.
CHATTY_LOGGERS = ("kopf.objects", "kopf.activities.probe", "aiohttp.access", "httpx")


@kopf.on.startup(errors=kopf.ErrorsMode.PERMANENT)
async def start(settings: kopf.OperatorSettings, memo: kopf.Memo, federations: kopf.Index, **_: Any) -> None:
    for name in CHATTY_LOGGERS:
        logging.getLogger(name).setLevel(logging.WARNING)
    chosen = Settings.from_environment(os.environ)
    settings.persistence.progress_storage = kopf.AnnotationsProgressStorage(prefix=API_GROUP)
    settings.persistence.diffbase_storage = SpecDigestStorage()
    settings.watching.server_timeout = 240
    settings.watching.client_timeout = 300
    settings.watching.connect_timeout = 10
    settings.networking.connect_timeout = 10
    settings.networking.request_timeout = 30
    settings.posting.enabled = False  # the reconciler tells what happened, once, in words of its own
    settings.scanning.disabled = bool(chosen.namespaces)  # only the whole cluster lets itself be looked over
    for child in CHILDREN:
        settings.watching.label_selectors[child] = f"{LABEL_MANAGED_BY}={FIELD_MANAGER}"
    memo.runtime = Runtime.create(chosen, lambda: _latest(federations))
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


@kopf.index(*FEDERATIONS)
def federations(namespace: str, name: str, body: kopf.Body, **_: Any) -> Mapping[Key, WatchedFederation]:
    return {(namespace, name): watched(body)}


def _is_ours(body: kopf.Body, **_: Any) -> bool:
    """kopf writes its annotations only on objects that a handler is for."""
    return is_ours(dict(body))


@kopf.on.resume(*FEDERATIONS, when=_is_ours)
@kopf.on.create(*FEDERATIONS, when=_is_ours)
@kopf.on.update(*FEDERATIONS, field="spec", when=_is_ours)
async def spec_changed(namespace: str, name: str, memo: kopf.Memo, **_: Any) -> None:
    try:
        await memo.runtime.queue.run((namespace, name))
    except InvalidFederationError as error:
        raise kopf.PermanentError(str(error)) from error
    except Exception as error:
        raise kopf.TemporaryError(str(error), delay=RETRY_SECONDS) from error


@kopf.on.event(*FEDERATIONS)
async def federation_seen(event: kopf.RawEvent, memo: kopf.Memo, **_: Any) -> None:
    memo.runtime.cache.receive(event)


async def child_changed(
    event: kopf.RawEvent, namespace: str, labels: Mapping[str, str], memo: kopf.Memo, **_: Any
) -> None:
    """Asynchronous, because kopf runs other functions in threads, and the queue belongs to the event loop."""
    memo.runtime.cache.receive(event)
    if LABEL_FEDERATION in labels:
        memo.runtime.queue.request((namespace, labels[LABEL_FEDERATION]))


for _child in CHILDREN:
    kopf.on.event(*_child, labels=OURS)(child_changed)


def _latest(index: kopf.Index) -> dict[Key, WatchedFederation]:
    return {key: next(iter(values)) for key, values in index.items() if len(values)}
