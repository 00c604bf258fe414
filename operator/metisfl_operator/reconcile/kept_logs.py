"""Keeps the end of the learners' logs when their pods are stopped.

Logs can quote data, so they are stored in a Secret: Kubernetes' built-in roles grant that to fewer users than the logs
of pods. Learners at external sites have no pods here, and their logs are never read.
"""

import base64
import logging
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from metisfl.federation.names import log_entry
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.observe import Observed, owned_by
from metisfl_operator.resources.metadata import Manifest, Owner, decorated, metadata

log = logging.getLogger(__name__)

LINES = 200
BYTES_OF_EACH = 32 << 10
BYTES_OF_ALL = 768 << 10
"""A Secret holds at most 1 MiB."""
_SECONDS = 30.0
"""No further log is requested after this time, so that nodes that do not respond cannot keep pods running."""
_THREADS = 4


def keep_logs(kube: Kube, owner: Owner, observed: Observed) -> None:
    """Store the end of the learners' logs. Call this before the learners are scaled to zero.

    It replaces the logs of an earlier stop, and does nothing if the learners are already stopping. Failures are only
    logged.
    """
    sources = [source for pod in _running_learners(observed) for source in _sources(owner, pod)]
    deadline = time.monotonic() + _SECONDS

    def read(source: tuple[str, str, dict[str, str]]) -> bytes:
        _, pod, query = source
        try:
            return kube.log(owner.namespace, pod, query) if time.monotonic() < deadline else b""
        except KubeError as error:
            log.warning("%s/%s: the log of pod %s is not kept: %s", owner.namespace, owner.name, pod, error)
            return b""

    if not sources:
        return
    bytes_per_log = min(BYTES_OF_EACH, BYTES_OF_ALL // len(sources))
    with ThreadPoolExecutor(_THREADS) as threads:
        tails = threads.map(lambda source: tail(read(source), bytes_per_log), sources)
        content = {entry: text for (entry, _, _), text in zip(sources, tails, strict=True) if text}
    if content:
        _store(kube, owner, content)


def tail(text: bytes, most: int) -> bytes:
    """The last whole lines that fit into `most` bytes, or the end of the last line if it is longer."""
    if len(text) <= most:
        return text
    # Start one byte earlier, so that a line which begins exactly at the limit is kept.
    _, _, whole_lines = text[-most - 1 :].partition(b"\n")
    return whole_lines or text[-most:]


def _running_learners(observed: Observed) -> list[Manifest]:
    """The pods of learners' StatefulSets that are not scaled to zero yet; those with problems first."""
    stateful_set_uids = {
        child["metadata"]["uid"]
        for (kind, _), child in observed.children.items()
        if kind == "StatefulSet" and child["spec"].get("replicas", 0)
    }
    learner_pods = []
    for pod in observed.pods_of(names.LEARNER):
        if any(reference["uid"] in stateful_set_uids for reference in pod["metadata"].get("ownerReferences", [])):
            learner_pods.append(pod)
    return sorted(learner_pods, key=lambda pod: pods.pod_problem(pod) is None)


def _sources(owner: Owner, pod: Manifest) -> Iterator[tuple[str, str, dict[str, str]]]:
    """Yield the logs to keep of a pod, each as its key in the Secret, the pod's name and the query for the API server.

    These are the logs of the learner's container, or of the init container that it waits for. After a restart, the
    previous log is included.
    """
    status = pod.get("status", {})
    unready_init_containers = [entry for entry in status.get("initContainerStatuses", []) if not entry.get("ready")]
    learner_containers = [entry for entry in status.get("containerStatuses", []) if entry["name"] == names.LEARNER]
    learner = pods.learner_id(pod, owner.name)
    name = pods.name_of(pod)
    for container in [*unready_init_containers, *learner_containers][:1]:
        query = {"container": container["name"], "tailLines": str(LINES)}
        yield log_entry(learner, previous=False), name, query
        if container.get("restartCount"):
            yield log_entry(learner, previous=True), name, {**query, "previous": "true"}


def _store(kube: Kube, owner: Owner, content: dict[str, bytes]) -> None:
    """Write the logs to the federation's Secret, unless that has another owner. Errors are only logged."""
    name = names.logs_secret(owner.name)
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        # Without the label managed-by, so that the operator does not hold the logs of all federations in memory.
        "metadata": metadata(owner, name, names.selector_labels(owner.name, names.LEARNER)),
        "data": {entry: base64.b64encode(text).decode() for entry, text in content.items()},
    }
    try:
        existing = kube.get("Secret", owner.namespace, name)
        if existing is None or owned_by(existing, owner):
            kube.apply(decorated(secret, owner.labels, owner.annotations))
        else:
            log.warning("%s/%s: logs are not kept: Secret %s has another owner", owner.namespace, owner.name, name)
    except KubeError as error:
        log.warning("%s/%s: logs are not kept: %s", owner.namespace, owner.name, error)
