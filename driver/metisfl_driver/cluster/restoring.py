"""Creates a volume claim from an archive, which a temporary pod unpacks."""

from __future__ import annotations

import time
from dataclasses import dataclass
from pathlib import Path

from metisfl.archive import Manifest
from metisfl.federation.names import PLAN_ANNOTATION, controller_name
from metisfl.time_limits import HANG_SECONDS
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.federations import federation
from metisfl_driver.cluster.formatting import state_loss
from metisfl_driver.cluster.forwarding import ForwardingError
from metisfl_driver.cluster.pod_runtime import PodChoices, Runtime, pod_runtime
from metisfl_driver.cluster.volume_pods import (
    MOUNT,
    NOT_FOUND,
    Claim,
    check_can_start,
    collection,
    create_or_roll_back,
    labelled,
    pod_template,
    why_not_ready,
)

_PORT = 8080
_POLL_SECONDS = 1.0
_POD_SECONDS = int(HANG_SECONDS)
"""Lifetime of the pod, so that it does not stay if the command was killed."""
_LABELS = {"app.kubernetes.io/name": "metisfl-restore", "app.kubernetes.io/managed-by": "metisfl"}
_ADVICE = {409: "choose another name with --claim, or delete it if its data is lost"}


@dataclass(frozen=True)
class Archive:
    """A file that has been verified."""

    path: Path
    bytes: int
    sha256: str
    manifest: Manifest


def lost_claim(cluster: Cluster, name: str) -> Claim | None:
    """Return the volume claim that Federation `name` needs again after losing its state.

    Returns None if its state is not lost, or if the Federation cannot be read.
    """
    try:
        resource = federation(cluster, name)
    except ClusterError:
        return None
    if not state_loss(resource):
        return None
    storage = resource["spec"].get("controller", {}).get("storage", {})
    claim = storage.get("existingClaim") or controller_name(name)
    return Claim(claim, storage.get("size", "1Gi"), storage.get("storageClassName"))


def restore(cluster: Cluster, archive: Archive, claim: Claim, choices: PodChoices) -> str | None:
    """Create the claim, and unpack the archive on its volume. If this fails, no claim is left.

    If the pod cannot be deleted afterwards, this returns a message that says how to do that, and otherwise None. Raises
    ClusterError, and OSError if the archive cannot be read.
    """
    volume = claim.manifest(labels=_LABELS, annotations={PLAN_ANNOTATION: archive.manifest.plan.text()})
    pod_name = f"{claim.name}-restore"
    pod_path = f"{collection(cluster, 'pods')}/{pod_name}"

    with pod_runtime(cluster, choices) as runtime:
        pod = _pod_manifest(pod_name, claim, archive, runtime)
        pod["spec"] |= _nodes_of_controller(cluster, archive.manifest.federation)
        claims = collection(cluster, "persistentvolumeclaims")
        with (
            create_or_roll_back(cluster, claims, labelled(volume, runtime), _ADVICE),
            create_or_roll_back(cluster, collection(cluster, "pods"), pod, _ADVICE) as uid,
        ):
            _wait_until_ready(cluster, pod_path, choices.start_seconds)
            try:
                _send(cluster, pod_name, archive)
            except RefusedError as error:
                raise ClusterError(f"the archive could not be sent: {error}") from error

    try:
        cluster.delete(pod_path, uid)
    except ClusterError as error:
        is_already_gone = isinstance(error, RefusedError) and error.code in NOT_FOUND
        if not is_already_gone:
            return (
                f"pod '{pod_name}' could not be deleted: {error}; kubectl delete pod {pod_name} -n {cluster.namespace}"
            )
    return None


def _send(cluster: Cluster, pod: str, archive: Archive) -> None:
    """Send the archive through a forwarded port, which no NetworkPolicy blocks, or else through the proxy."""
    with archive.path.open("rb") as file:
        try:
            cluster.send_to_pod(pod, _PORT, file, archive.bytes)
        except ForwardingError:
            file.seek(0)
            cluster.send(f"{collection(cluster, 'pods')}/{pod}:{_PORT}/proxy/archive", file, archive.bytes)


def _nodes_of_controller(cluster: Cluster, name: str) -> Json:
    """Return the fields that choose the nodes for a Federation's controller, if the Federation exists.

    A new volume may be tied to the node or the zone of its first pod.
    """
    try:
        controller = federation(cluster, name)["spec"].get("controller", {})
    except ClusterError:
        return {}
    fields = {key: controller[key] for key in ("nodeSelector", "tolerations") if key in controller}
    if node_affinity := controller.get("affinity", {}).get("nodeAffinity"):
        fields["affinity"] = {"nodeAffinity": node_affinity}
    return fields


def _pod_manifest(name: str, claim: Claim, archive: Archive, runtime: Runtime) -> Json:
    """Return the manifest of the pod that receives the archive, and unpacks it on the claim's volume."""
    command = ["python", "-m", "metisfl.archive.receiver", "--directory", MOUNT, "--port", str(_PORT)]
    container = {
        "name": "restore",
        "command": [*command, "--bytes", str(archive.bytes), "--sha256", archive.sha256],
        "readinessProbe": {"httpGet": {"path": "/", "port": _PORT}, "periodSeconds": 1},
    }
    template = pod_template(runtime, _LABELS, claim.name, container)
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, **template["metadata"]},
        "spec": {
            **template["spec"],
            "activeDeadlineSeconds": _POD_SECONDS,
            "terminationGracePeriodSeconds": 5,
        },
    }


def _wait_until_ready(cluster: Cluster, path: str, seconds: float) -> None:
    """Wait until the pod at `path` is ready. Raises ClusterError if it ends, or is not ready within `seconds`."""
    name = path.rpartition("/")[2]
    deadline = time.monotonic() + seconds
    while True:
        pod: Json = cluster.get(path)
        conditions = {condition["type"]: condition for condition in pod.get("status", {}).get("conditions", [])}
        if conditions.get("Ready", {}).get("status") == "True":
            return
        check_can_start(pod, f"pod '{name}'")
        if time.monotonic() > deadline:
            raise ClusterError(
                f"pod '{name}' was not ready within {seconds:g} s: {why_not_ready(pod)}; to wait longer, set --timeout"
            )
        time.sleep(_POLL_SECONDS)
