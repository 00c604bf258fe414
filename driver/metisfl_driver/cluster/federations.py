"""Federation objects and their pods and events, as the API server reports them."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime

from metisfl.federation.names import LABEL_FEDERATION, RESTORED_ANNOTATION, controller_name
from metisfl.spec import API_GROUP, API_VERSION, PLURAL
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.field_managers import taken_over
from metisfl_driver.cluster.formatting import condition, holds, state_loss
from metisfl_driver.cluster.operator_state import SELECTOR

_GROUP = f"/apis/{API_GROUP}/{API_VERSION}"
_TAKE_OVER_ATTEMPTS = 5


def federation(cluster: Cluster, name: str) -> Json:
    """Return the Federation object. Raises ClusterError, which says whether the name is wrong or MetisFL is missing."""
    try:
        resource: Json = cluster.get(_path(cluster, name))
    except RefusedError as error:
        raise _read_error(error, cluster, name) from error
    return resource


def identity(cluster: Cluster, found: Json) -> str:
    """Return the UID by which sites know the Federation `found`: its own, or the one that it had before a restore.

    Raises ClusterError.
    """
    meta = found["metadata"]
    name = controller_name(meta["name"])
    try:
        configuration = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/configmaps/{name}")
    except RefusedError as error:
        raise ClusterError(f"ConfigMap {name} in {cluster.location} cannot be read: {error}") from error
    return str(configuration["metadata"].get("annotations", {}).get(RESTORED_ANNOTATION, meta["uid"]))


def federations(cluster: Cluster, everywhere: bool = False) -> list[Json]:
    """Federations of the namespace, or of all namespaces. Raises ClusterError."""
    try:
        items: list[Json] = cluster.get(f"{_GROUP}/{PLURAL}" if everywhere else _path(cluster))["items"]
    except RefusedError as error:
        if error.code == 404:
            raise _not_installed(cluster) from error
        where = "all namespaces" if everywhere else cluster.location
        raise ClusterError(f"Federations in {where} cannot be listed: {error}") from error
    return items


def groups(cluster: Cluster, parent: Json) -> list[Json]:
    """The federations behind the aggregators of `parent`. Raises ClusterError."""
    if not any("aggregator" in group for group in parent["spec"]["learnerGroups"]):
        return []
    name = parent["metadata"]["name"]
    return [
        candidate for candidate in federations(cluster) if candidate["spec"].get("parent", {}).get("federation") == name
    ]


def suspend(cluster: Cluster, name: str, suspended: bool) -> bool:
    """Set spec.suspend. Returns whether that changed anything. Raises ClusterError."""
    spec = federation(cluster, name)["spec"]
    if spec.get("suspend", False) is suspended:
        return False
    parent = spec.get("parent", {}).get("federation")
    if parent and not suspended and holds(federation(cluster, parent), "Queued"):
        # Its pods would run outside of the quota until the operator suspends it again.
        raise ClusterError(f"'{name}' is a group, which waits with its parent: metisfl status {parent}")
    _edit(cluster, name, {"spec": {"suspend": suspended}})
    return True


def retry(cluster: Cluster, name: str) -> Json:
    """Continue a federation that has failed or has lost its state, and return the Federation as it was before.

    Raises ClusterError, also if there is nothing to retry.
    """
    resource = federation(cluster, name)
    if not state_loss(resource):
        _require_failure(resource, name)

    now = datetime.now(UTC).isoformat(timespec="milliseconds")
    edited = _edit(cluster, name, {"spec": {"retryRequestedAt": now}})
    # The API server drops a field that the installed CustomResourceDefinition does not have.
    if "retryRequestedAt" not in edited["spec"]:
        raise ClusterError("the operator in this cluster cannot continue failed federations: upgrade it")
    return resource


def _require_failure(found: Json, name: str) -> None:
    """Raise ClusterError unless the Federation `found` has failed and is not a group of another federation."""
    if parent := found["spec"].get("parent"):
        raise ClusterError(
            f"'{name}' is a group, which continues with its parent: metisfl retry {parent['federation']}"
        )
    if not holds(found, "Failed"):
        progress = condition(found, "Progressing").get("message", "it has no status yet")
        raise ClusterError(f"Federation '{name}' has not failed, so there is nothing to retry: {progress}")


def annotate(cluster: Cluster, name: str, annotations: dict[str, str]) -> None:
    """Add annotations to a Federation. Raises ClusterError."""
    _edit(cluster, name, {"metadata": {"annotations": annotations}})


def apply(cluster: Cluster, manifest: Json, *, dry_run: bool = False) -> Json:
    """Create or change a Federation. Raises ClusterError."""
    name = manifest["metadata"]["name"]
    try:
        applied: Json = cluster.apply(_path(cluster, name), manifest, dry_run=dry_run)
    except RefusedError as error:
        if error.code == 404 and not error.by_api_server:
            raise _not_installed(cluster) from error
        raise ClusterError(f"Federation '{name}' was refused in {cluster.location}: {error}") from error
    return applied


@contextmanager
def replacing(cluster: Cluster, name: str) -> Iterator[Json | None]:
    """Let `apply` replace a spec that kubectl has sent. If the block raises ClusterError, kubectl keeps its fields.

    Yields the Federation as it was before, or None if it does not exist or cannot be read. Raises ClusterError.
    """
    earlier = _take_over(cluster, name)
    try:
        yield earlier
    except ClusterError:
        if earlier is not None and taken_over(earlier):
            # The block's error matters more to the user than a second one.
            with suppress(ClusterError):
                _edit(cluster, name, {"metadata": {"managedFields": earlier["metadata"]["managedFields"]}})
        raise


def _take_over(cluster: Cluster, name: str) -> Json | None:
    """Transfer kubectl's fields, and return the Federation as it was before. Raises ClusterError."""
    path = _path(cluster, name)
    for attempt in range(1, _TAKE_OVER_ATTEMPTS + 1):
        try:
            resource: Json = cluster.get(path)
            if entries := taken_over(resource):
                version = resource["metadata"]["resourceVersion"]
                cluster.merge(path, {"metadata": {"managedFields": entries, "resourceVersion": version}})
            return resource
        except RefusedError as error:
            # A pipeline may submit without permission to read. If it may not write either, `apply` says so.
            if error.code in (403, 404):
                break
            # The operator causes a conflict if it writes the status between the two requests.
            if error.code != 409 or attempt == _TAKE_OVER_ATTEMPTS:
                raise ClusterError(f"Federation '{name}' in {cluster.location} cannot be changed: {error}") from error
    return None


def delete(cluster: Cluster, name: str, uid: str) -> None:
    """Delete a Federation with all its objects, unless it is gone or has another uid. Raises ClusterError."""
    try:
        cluster.delete(_path(cluster, name), uid)
    except RefusedError as error:
        if error.code not in (404, 409):
            raise ClusterError(f"Federation '{name}' in {cluster.location} cannot be deleted: {error}") from error


def _edit(cluster: Cluster, name: str, patch: Json) -> Json:
    try:
        edited: Json = cluster.merge(_path(cluster, name), patch)
    except RefusedError as error:
        raise ClusterError(f"Federation '{name}' in {cluster.location} cannot be changed: {error}") from error
    return edited


def pods(cluster: Cluster, name: str) -> list[Json]:
    """A federation's pods. Raises RefusedError or ClusterError."""
    path = f"/api/v1/namespaces/{cluster.namespace}/pods"
    items: list[Json] = cluster.get(path, {"labelSelector": f"{LABEL_FEDERATION}={name}"})["items"]
    return sorted(items, key=lambda pod: str(pod["metadata"]["name"]))


def operators(cluster: Cluster) -> list[Json] | None:
    """The operator's Deployments in all namespaces, or None if they cannot be listed, as for most users."""
    try:
        items: list[Json] = cluster.get("/apis/apps/v1/deployments", {"labelSelector": SELECTOR})["items"]
    except ClusterError:
        return None
    return items


def events(cluster: Cluster, name: str) -> list[Json]:
    """Events about the Federation and the objects named after it, oldest first. Raises RefusedError or ClusterError."""
    items: list[Json] = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/events")["items"]
    relevant = [event for event in items if _is_about(event.get("involvedObject", {}), name)]
    return sorted(relevant, key=lambda event: str(event.get("lastTimestamp") or event.get("eventTime") or ""))


def _is_about(subject: Json, name: str) -> bool:
    """Return whether an event's `subject` is the federation `name`, or an object that is named after it."""
    subject_name = str(subject.get("name", ""))
    if subject_name == name:
        return True
    return subject.get("kind") != "Federation" and subject_name.startswith(f"{name}-")


def _path(cluster: Cluster, name: str | None = None) -> str:
    collection = f"{_GROUP}/namespaces/{cluster.namespace}/{PLURAL}"
    return collection if name is None else f"{collection}/{name}"


def _read_error(error: RefusedError, cluster: Cluster, name: str) -> ClusterError:
    """Return the error to show when the Federation `name` cannot be read."""
    if error.code == 404 and not error.by_api_server:
        return _not_installed(cluster)
    if error.code == 404:
        advice = "choose another namespace with -n"
        claim = controller_name(name)
        if _is_kept(cluster, claim):
            advice = (
                "its volume was kept, so to fetch its models or to continue, create it again with "
                f"spec.controller.storage.existingClaim: {claim}"
            )
        return ClusterError(f"there is no Federation '{name}' in {cluster.location}; {advice}")
    return ClusterError(f"Federation '{name}' in {cluster.location} cannot be read: {error}")


def _is_kept(cluster: Cluster, claim: str) -> bool:
    """Return whether a volume claim exists, and is not about to be deleted. False if it cannot be read."""
    try:
        meta = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/persistentvolumeclaims/{claim}")["metadata"]
    except RefusedError:
        return False
    return not meta.get("ownerReferences") and "deletionTimestamp" not in meta


def _not_installed(cluster: Cluster) -> ClusterError:
    return ClusterError(
        f"MetisFL is not installed in the cluster of context '{cluster.context}' (see `metisfl install`)"
    )
