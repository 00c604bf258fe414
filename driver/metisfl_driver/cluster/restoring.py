"""Creates a volume claim from an archive, which a temporary pod unpacks."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

from metisfl.archive import Manifest
from metisfl.federation.names import PLAN_ANNOTATION, controller_name
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.federations import federation
from metisfl_driver.cluster.formatting import state_loss

_PORT = 8080
_USER = 10001
_MOUNT = "/var/lib/metisfl"
_POLL_SECONDS = 1.0
_POD_SECONDS = 6 * 3600
"""Lifetime of the pod, so that it does not stay if the command was killed."""
_NOT_FOUND = (404, 409)
"""Responses to a DELETE if there is no object of this name, or another one than the given uid says."""
_LABELS = {"app.kubernetes.io/name": "metisfl-restore", "app.kubernetes.io/managed-by": "metisfl"}
_RUN_LABEL = "metisfl.dev/restore"
"""Identifies the objects that this run has created."""
_RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "runAsNonRoot": True,
    "capabilities": {"drop": ["ALL"]},
}


@dataclass(frozen=True)
class Archive:
    """A file that has been verified."""

    path: Path
    bytes: int
    sha256: str
    manifest: Manifest


@dataclass(frozen=True)
class Claim:
    """A PersistentVolumeClaim to make. `size` is a Kubernetes quantity."""

    name: str
    size: str
    storage_class: str | None = None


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
    volume = claim_manifest(claim, archive.manifest)
    user = None if _platform_assigns_user_ids(cluster) else _USER
    pod = pod_manifest(claim, archive, image, user)
    pod_name = pod["metadata"]["name"]
    pod_path = f"{_path(cluster, 'pods')}/{pod_name}"

    with (
        _create_or_roll_back(cluster, "persistentvolumeclaims", volume),
        _create_or_roll_back(cluster, "pods", pod) as uid,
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
        is_already_gone = isinstance(error, RefusedError) and error.code in _NOT_FOUND
        if not is_already_gone:
            return (
                f"pod '{pod_name}' could not be deleted: {error}; kubectl delete pod {pod_name} -n {cluster.namespace}"
            )
    return None


def claim_manifest(claim: Claim, manifest: Manifest) -> Json:
    spec: Json = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": claim.size}}}
    if claim.storage_class is not None:
        spec["storageClassName"] = claim.storage_class
    annotations = {PLAN_ANNOTATION: manifest.plan.text()}
    meta = {"name": claim.name, "labels": _LABELS, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}


def pod_manifest(claim: Claim, archive: Archive, image: str, user: int | None) -> Json:
    """Return the manifest of the pod that receives the archive, and unpacks it on the claim's volume.

    It meets the Pod Security level restricted. `user` is the user id of the federation's pods, or None if the platform
    assigns one.
    """
    command = ["python", "-m", "metisfl.archive.receiver", "--directory", _MOUNT, "--port", str(_PORT)]
    container = {
        "name": "restore",
        "image": image,
        "command": [*command, "--bytes", str(archive.bytes), "--sha256", archive.sha256],
        "securityContext": _RESTRICTED,
        "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}},
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "state", "mountPath": _MOUNT}],
        "readinessProbe": {"httpGet": {"path": "/", "port": _PORT}, "periodSeconds": 1},
    }
    security: Json = {"runAsNonRoot": True}
    if user is not None:
        security |= {"runAsUser": user, "runAsGroup": user, "fsGroup": user}
    security["seccompProfile"] = {"type": "RuntimeDefault"}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"{claim.name}-restore", "labels": _LABELS},
        "spec": {
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "restartPolicy": "Never",
            "activeDeadlineSeconds": _POD_SECONDS,
            "terminationGracePeriodSeconds": 5,
            "securityContext": security,
            "containers": [container],
            "volumes": [{"name": "state", "persistentVolumeClaim": {"claimName": claim.name}}],
        },
    }


@contextmanager
def _create_or_roll_back(cluster: Cluster, kind: str, manifest: Json) -> Iterator[str]:
    """Create an object and yield its uid. The object is deleted if the block raises. Raises ClusterError."""
    name = manifest["metadata"]["name"]
    path = f"{_path(cluster, kind)}/{name}"
    run_id = uuid4().hex
    labels = {**manifest["metadata"]["labels"], _RUN_LABEL: run_id}
    uid = ""
    try:
        uid = _create(cluster, kind, {**manifest, "metadata": {**manifest["metadata"], "labels": labels}})
        yield uid
    except BaseException:
        # The object may exist even if its creation got no response. The user needs the original error, whether or not
        # the deletion succeeds.
        with suppress(ClusterError):
            if created_uid := uid or _uid_of(cluster, path, run_id):
                cluster.delete(path, created_uid)
        raise


def _platform_assigns_user_ids(cluster: Cluster) -> bool:
    """Whether this is OpenShift, which assigns user ids to each namespace and accepts no others."""
    try:
        cluster.get("/apis/security.openshift.io")
    except RefusedError:
        return False
    return True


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
            raise ClusterError(f"pod '{name}' ended: {_why_not_ready(pod)}")
        if time.monotonic() > deadline:
            raise ClusterError(f"pod '{name}' was not ready within {seconds:g} s: {_why_not_ready(pod)}")
        time.sleep(_POLL_SECONDS)


def _why_not_ready(pod: Json) -> str:
    """Why a pod is not ready, as Kubernetes reports it."""
    status = pod.get("status", {})
    for container in status.get("containerStatuses", []):
        for state in container.get("state", {}).values():
            if explanation := ": ".join(filter(None, (state.get("reason"), state.get("message")))):
                return explanation
    for condition in status.get("conditions", []):
        if condition.get("status") == "False" and condition.get("message"):
            return str(condition["message"])
    return str(status.get("message") or status.get("phase") or "not scheduled yet")


def _create(cluster: Cluster, kind: str, manifest: Json) -> str:
    """Create an object and return its uid. Raises ClusterError."""
    try:
        return str(cluster.create(_path(cluster, kind), manifest)["metadata"]["uid"])
    except RefusedError as error:
        hint = "; choose another name with --claim, or delete it if its data is lost" if error.code == 409 else ""
        name = manifest["metadata"]["name"]
        raise ClusterError(
            f"{manifest['kind']} '{name}' cannot be created in {cluster.location}: {error}{hint}"
        ) from error


def _uid_of(cluster: Cluster, path: str, run: str) -> str | None:
    """Return the uid of the object at `path` if this run has created it, or else None. Raises ClusterError."""
    meta = cluster.get(path).get("metadata", {})
    return str(meta["uid"]) if meta.get("labels", {}).get(_RUN_LABEL) == run else None


def _path(cluster: Cluster, kind: str) -> str:
    return f"/api/v1/namespaces/{cluster.namespace}/{kind}"
