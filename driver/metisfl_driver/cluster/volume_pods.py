"""Temporary pods that write to a volume claim, for `metisfl restore` and `metisfl data put`."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from uuid import uuid4

from metisfl.text import with_reason
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.pod_runtime import Runtime
from metisfl_operator.resources import pod as pods
from metisfl_operator.resources.metadata import decorated

MOUNT = "/var/lib/metisfl"
"""The folder in which the pod mounts the volume."""

_RUN_LABEL = "metisfl.dev/command"
"""Identifies the objects that this run of a command has created."""
_IMAGE_FAILURES = ("ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")


@dataclass(frozen=True)
class Claim:
    """A PersistentVolumeClaim to make. `size` is a Kubernetes quantity."""

    name: str
    size: str
    storage_class: str | None = None

    def manifest(self, **metadata: Mapping[str, str]) -> Json:
        spec: Json = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": self.size}}}
        if self.storage_class is not None:
            spec["storageClassName"] = self.storage_class
        meta = {"name": self.name, **metadata}
        return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}


def pod_template(runtime: Runtime, labels: Mapping[str, str], claim: str, container: Json) -> Json:
    """Return the metadata and the spec of a pod that runs once, with the claim's volume at MOUNT.

    `container` has its name and its command. Like a federation's pods, it meets the Pod Security level restricted.
    """
    completed = pods.container(
        image=runtime.image,
        pull_policy=runtime.pull_policy,
        resources=runtime.resources,
        volumeMounts=[pods.mount("state", MOUNT)],
        **container,
    )
    volumes = [{"name": "state", "persistentVolumeClaim": {"claimName": claim}}]
    spec = pods.pod_spec(completed, volumes, grace_seconds=30, user=runtime.user)
    spec |= {"restartPolicy": "Never", "imagePullSecrets": [{"name": name} for name in runtime.pull_secrets]}
    return labelled({"metadata": {"labels": labels}, "spec": spec}, runtime)


def labelled(manifest: Json, runtime: Runtime) -> Json:
    """Return an object with the labels and annotations that the operator gives to all of its own."""
    return decorated(manifest, runtime.labels, runtime.annotations)


def check_can_start(pod: Json, subject: str) -> None:
    """Raise ClusterError if it is no use waiting for the pod, which the message calls `subject`."""
    cause = why_not_ready(pod)
    if pod.get("status", {}).get("phase") in ("Succeeded", "Failed"):
        raise ClusterError(f"{subject} has ended: {cause}")
    if cause.startswith(_IMAGE_FAILURES):
        raise ClusterError(
            f"{subject} cannot get its image: {cause}; name the operator's controller image with --image, or a Secret "
            "for its registry with --pull-secret"
        )


def collection(cluster: Cluster, resource: str, api: str = "/api/v1") -> str:
    """Return the path of a kind's objects in the cluster's namespace."""
    return f"{api}/namespaces/{cluster.namespace}/{resource}"


@contextmanager
def create_or_roll_back(cluster: Cluster, path: str, manifest: Json, advice: Mapping[int, str]) -> Iterator[str]:
    """Create an object in the collection at `path`, and yield its uid. The object is deleted if the block raises.

    `advice` says what to do, by the status with which the API server refuses the object. Raises ClusterError.
    """
    object_path = f"{path}/{manifest['metadata']['name']}"
    run_id = uuid4().hex
    labels = {**manifest["metadata"]["labels"], _RUN_LABEL: run_id}
    uid = ""
    try:
        uid = _create(cluster, path, {**manifest, "metadata": {**manifest["metadata"], "labels": labels}}, advice)
        yield uid
    except BaseException:
        # The object may exist even if its creation got no response. The user needs the original error, whether or not
        # the deletion succeeds.
        with suppress(ClusterError):
            if created_uid := uid or _uid_of(cluster, object_path, run_id):
                cluster.delete(object_path, created_uid)
        raise


def why_not_ready(pod: Json) -> str:
    """Why a pod is not ready, as Kubernetes reports it."""
    status = pod.get("status", {})
    for container in status.get("containerStatuses", []):
        for state in container.get("state", {}).values():
            if explanation := with_reason(state.get("reason"), state.get("message")):
                return explanation
    for condition in status.get("conditions", []):
        if condition.get("status") == "False" and condition.get("message"):
            return str(condition["message"])
    return str(status.get("message") or status.get("phase") or "not scheduled yet")


def _create(cluster: Cluster, path: str, manifest: Json, advice: Mapping[int, str]) -> str:
    """Create an object and return its uid. Raises ClusterError."""
    try:
        return str(cluster.create(path, manifest)["metadata"]["uid"])
    except RefusedError as error:
        hint = f"; {advice[error.code]}" if error.code in advice else ""
        name = manifest["metadata"]["name"]
        raise ClusterError(
            f"{manifest['kind']} '{name}' cannot be created in {cluster.location}: {error}{hint}"
        ) from error


def _uid_of(cluster: Cluster, path: str, run: str) -> str | None:
    """Return the uid of the object at `path` if this run has created it, or else None. Raises ClusterError."""
    meta = cluster.get(path).get("metadata", {})
    return str(meta["uid"]) if meta.get("labels", {}).get(_RUN_LABEL) == run else None
