"""Reads the logs of controllers and learners."""

import base64
import json
import re
from collections.abc import Iterator

from metisfl.federation.names import AGGREGATOR, WHOLE_GROUP, controller_name, log_entry, logs_secret
from metisfl_driver.cluster import federations
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError, Stream
from metisfl_driver.cluster.controller import progress
from metisfl_driver.cluster.formatting import is_expired, main_condition

# Fields of a JSON log line that are printed first, or without their names.
_HEAD = ("time", "level", "logger", "message", "federation")


def pod_name(federation: str, learner: str | None) -> str:
    """The pod of a learner, <group>-<ordinal>, or of the controller."""
    return f"{controller_name(federation)}-0" if learner is None else f"{federation}-{learner}"


def located(federation: Json, learner: str | None) -> tuple[str, str | None]:
    """Turn a learner's name, as users see it in warnings and conditions, into the arguments of `read_log`.

    The name can be GROUP-N, AGGREGATOR/LEARNER, or the name of a pod. Returns the name of the federation that has the
    learner, and the learner's name in it, which is None for the controller.
    """
    name = federation["metadata"]["name"]
    if learner is None:
        return name, None

    any_group = "|".join(re.escape(group["name"]) for group in federation["spec"]["learnerGroups"])
    starts_with_learner = re.match(rf"({any_group})-\d+(/|$)", learner)
    if not starts_with_learner:
        # The name of a pod begins with that of its federation.
        learner = learner.removeprefix(f"{name}-")

    *aggregators, learner = learner.split("/")
    is_controller = learner == "controller-0" or (aggregators and learner == WHOLE_GROUP)
    innermost_federation = "-".join([name, *aggregators])
    return innermost_federation, None if is_controller else learner


def read_log(
    cluster: Cluster, federation: str, learner: str | None, follow: bool, tail: int, previous: bool
) -> Iterator[str]:
    """Yield the lines of a learner's log, or of the controller's if `learner` is None.

    If the learner's pod no longer exists, this yields the lines that the operator has kept, or else the learner's last
    error. Raises ClusterError.
    """
    pod = pod_name(federation, learner)
    query = {"follow": str(follow).lower(), "tailLines": str(tail), "previous": str(previous).lower()}
    try:
        stream = _open_log(cluster, federation, learner, query)
    except RefusedError as error:
        if error.code != 404:
            raise ClusterError(f"the log of pod '{pod}' in {cluster.location} cannot be read: {error}") from error
        if not learner:
            raise ClusterError(_why_no_controller_log(cluster, federation)) from error

        # The learner's pod is gone, so show what remains of its log.
        if saved_lines := _saved_log_lines(cluster, federation, learner, previous):
            if tail:
                yield from saved_lines[-tail:]
            return
        if message := _last_error(cluster, federation, learner):
            yield f"pod '{pod}' no longer exists; the controller's last message about {learner}: {message}"
            return
        raise ClusterError(
            f"there is no pod '{pod}' in {cluster.location}: it was not created yet, or deleted; see `metisfl "
            "describe`. Logs of external learners are at their sites"
        ) from error
    with stream:
        yield from stream.lines()


def _why_no_controller_log(cluster: Cluster, name: str) -> str:
    """Explain why the controller of Federation `name` has no pod. Raises ClusterError."""
    resource = federations.federation(cluster, name)
    if is_expired(resource):
        reason = "it was removed after ttlSecondsAfterFinished, and its log was not kept"
    else:
        reason = main_condition(resource)
    return (
        f"the controller of '{name}' in {cluster.location} has no pod: {reason}. See `metisfl describe {name}`, or "
        "read a learner's log with --learner"
    )


def _open_log(cluster: Cluster, federation: str, learner: str | None, query: dict[str, str]) -> Stream:
    """Open the log of the controller or of a learner."""
    pods = f"/api/v1/namespaces/{cluster.namespace}/pods"
    name = pod_name(federation, learner)
    try:
        return _open_pod_log(cluster, f"{pods}/{name}", query)
    except RefusedError as error:
        if error.code != 404 or learner is None:
            raise
    # An aggregator has no pod of its own. It runs beside the controller of its group's Federation.
    return cluster.stream(f"{pods}/{pod_name(name, None)}/log", {**query, "container": AGGREGATOR})


def _open_pod_log(cluster: Cluster, pod: str, query: dict[str, str]) -> Stream:
    """Open the log of the pod at the path `pod`.

    If the pod has several containers or is initialising, the API server refuses, and this names a container.
    """
    try:
        return cluster.stream(f"{pod}/log", query)
    except RefusedError as error:
        container = _container_to_show(cluster.get(pod)) if error.code == 400 else None
        if container is None:
            raise
    return cluster.stream(f"{pod}/log", {**query, "container": container})


def _container_to_show(pod: Json) -> str | None:
    """The first container that has not become ready, or else the main one; None if there is no choice."""
    status = pod.get("status", {})
    containers = [*status.get("initContainerStatuses", []), *status.get("containerStatuses", [])]
    if len(containers) < 2:
        return None
    for container in containers:
        if not container.get("ready"):
            return str(container["name"])
    return str(pod["spec"]["containers"][0]["name"])


def _saved_log_lines(cluster: Cluster, federation: str, learner: str, previous: bool) -> list[str]:
    """Return the end of a learner's log, which the operator has saved when it stopped the pod. Raises ClusterError."""
    secret_name = logs_secret(federation)
    try:
        entries = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/secrets/{secret_name}").get("data", {})
    except RefusedError as error:
        if error.code == 404:
            return []
        message = (
            f"pod '{pod_name(federation, learner)}' no longer exists, and Secret {secret_name}, in which the "
            f"operator keeps the end of its log, cannot be read: {error}"
        )
        if last_error := _last_error(cluster, federation, learner):
            message += f". Its last error: {last_error}"
        raise ClusterError(message) from error

    # Users are advised to pass --previous for a learner that crashed. If it was stopped before it could restart, only
    # its current log was saved.
    encoded = entries.get(log_entry(learner, previous=previous)) or entries.get(log_entry(learner, previous=False), "")
    return base64.b64decode(encoded).decode(errors="replace").splitlines()


def _last_error(cluster: Cluster, federation: str, learner: str) -> str:
    """Return the last error of a learner that the controller knows of, or an empty string."""
    try:
        document = progress(cluster, federation)
    except ClusterError:
        return ""
    return next((entry.message for entry in (*document.learners, *document.evaluators) if entry.id == learner), "")


def readable(line: str) -> str:
    """A JSON log line as `time LEVEL message key=value …`. Other lines are unchanged."""
    try:
        record = json.loads(line)
    except ValueError:
        return line
    if not isinstance(record, dict) or "message" not in record:
        return line
    head = [str(record.get("time", "")), record.get("level", ""), record["message"]]
    fields = [f"{key}={value}" for key, value in record.items() if key not in _HEAD and value not in ("", None)]
    return " ".join(filter(None, [*head, *fields]))
