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
from metisfl_driver.cluster.volume_pods import (
    MOUNT,
    NOT_FOUND,
    Claim,
    collection,
    create_or_roll_back,
    default_user,
    pod_spec,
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


def restore(cluster: Cluster, archive: Archive, claim: Claim, image: str, seconds: float) -> str | None:
    """Create the claim, and unpack the archive on its volume. If this fails, no claim is left.

    `seconds` is the time limit for the pod to become ready. If the pod cannot be deleted afterwards, this returns a
    message that says how to do that, and otherwise None. Raises ClusterError, and OSError if the archive cannot be
    read.
    """
    volume = claim.manifest(labels=_LABELS, annotations={PLAN_ANNOTATION: archive.manifest.plan.text()})
    pod = pod_manifest(claim, archive, image, default_user(cluster))
    pod_name = pod["metadata"]["name"]
    pod_path = f"{collection(cluster, 'pods')}/{pod_name}"

    with (
        create_or_roll_back(cluster, collection(cluster, "persistentvolumeclaims"), volume, _ADVICE),
        create_or_roll_back(cluster, collection(cluster, "pods"), pod, _ADVICE) as uid,
        archive.path.open("rb") as file,
    ):
        _wait_until_ready(cluster, pod_path, seconds)
        try:
            cluster.send(f"{pod_path}:{_PORT}/proxy/archive", file, archive.bytes)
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


def pod_manifest(claim: Claim, archive: Archive, image: str, user: int | None) -> Json:
    """Return the manifest of the pod that receives the archive, and unpacks it on the claim's volume."""
    command = ["python", "-m", "metisfl.archive.receiver", "--directory", MOUNT, "--port", str(_PORT)]
    container = {
        "name": "restore",
        "image": image,
        "command": [*command, "--bytes", str(archive.bytes), "--sha256", archive.sha256],
        "readinessProbe": {"httpGet": {"path": "/", "port": _PORT}, "periodSeconds": 1},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"{claim.name}-restore", "labels": _LABELS},
        "spec": {
            **pod_spec(container, claim.name, user),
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
        if pod.get("status", {}).get("phase") in ("Failed", "Succeeded"):
            raise ClusterError(f"pod '{name}' ended: {why_not_ready(pod)}")
        if time.monotonic() > deadline:
            raise ClusterError(
                f"pod '{name}' was not ready within {seconds:g} s: {why_not_ready(pod)}; to wait longer, set --timeout"
            )
        time.sleep(_POLL_SECONDS)
