"""Finds the image, the user, the pull secrets and the resources with which a command's pod can start in a namespace."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from uuid import uuid4

from kubernetes.utils import parse_quantity

from metisfl.spec import API_GROUP, API_VERSION, PLURAL
from metisfl.variables import OperatorVariable
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError
from metisfl_driver.cluster.install import CHART_NAMESPACE, default_image
from metisfl_operator import names
from metisfl_operator.resources.pod import DEFAULT_RESOURCES
from metisfl_operator.resources.pod_settings import SETTINGS_ANNOTATION, PodSettings
from metisfl_operator.resources.settings_request import settings_request
from metisfl_operator.settings import USER

_ANSWER_SECONDS = 20
_POLL_SECONDS = 0.2
_LIMITS = {"cpu": "500m", "memory": "256Mi"}
"""A quota on limits refuses a pod without them. The pods stream their files, so the size of those does not matter."""


@dataclass(frozen=True)
class PodChoices:
    """The options --image, --pull-secret and --timeout."""

    image: str | None
    pull_secret: str | None
    start_seconds: float


@dataclass(frozen=True)
class Runtime:
    """What a pod needs to start. `user` is None if the platform assigns one."""

    image: str
    user: int | None
    pull_policy: str = "IfNotPresent"
    pull_secrets: Sequence[str] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, str] = field(default_factory=dict)
    resources: Json = field(default_factory=dict)


@contextmanager
def pod_runtime(cluster: Cluster, choices: PodChoices) -> Iterator[Runtime]:
    """Yield what the operator would give a controller in this namespace, unless the user has chosen otherwise.

    A copy of the operator's pull secrets only exists during the block. Raises ClusterError.
    """
    federations_path = f"/apis/{API_GROUP}/{API_VERSION}/namespaces/{cluster.namespace}/{PLURAL}"
    federations = readable(cluster, federations_path)
    pods = readable(cluster, f"/api/v1/namespaces/{cluster.namespace}/pods") or []
    controllers = [pod["spec"] for pod in pods if _is_controller(pod)]
    limit_ranges = readable(cluster, f"/api/v1/namespaces/{cluster.namespace}/limitranges") or []

    with ExitStack() as cleanup:
        deadline = time.monotonic() + min(_ANSWER_SECONDS, choices.start_seconds)
        answer = None if federations is None else _ask_operator(cluster, federations_path, deadline, cleanup)
        runtime = answer or _without_answer(cluster, controllers)
        if not runtime.pull_secrets:
            cleanup.close()
        image = choices.image or runtime.image
        pull_secrets = _pull_secrets(image, runtime, federations or [], controllers)
        yield replace(
            runtime,
            image=image,
            pull_secrets=[choices.pull_secret] if choices.pull_secret else pull_secrets,
            resources=_resources(limit_ranges),
        )


def readable(cluster: Cluster, path: str, query: Mapping[str, str] | None = None) -> list[Json] | None:
    """Return the objects of a collection, or None if the request is refused. Raises ClusterError."""
    try:
        return list(cluster.get(path, query)["items"])
    except RefusedError:
        return None


def operator_variables(cluster: Cluster) -> dict[str, str]:
    """Return the environment of the operator that serves the namespace. It is empty if the user may not read it."""
    selector = {"labelSelector": "app.kubernetes.io/name=metisfl-operator"}
    for scope in ("", f"/namespaces/{cluster.namespace}", f"/namespaces/{CHART_NAMESPACE}"):
        for deployment in readable(cluster, f"/apis/apps/v1{scope}/deployments", selector) or ():
            container = deployment["spec"]["template"]["spec"]["containers"][0]
            variables = {entry["name"]: entry.get("value", "") for entry in container.get("env", ())}
            served = variables.get(OperatorVariable.NAMESPACES) or cluster.namespace
            if cluster.namespace in served.split(","):
                return variables
    return {}


def _ask_operator(cluster: Cluster, federations_path: str, deadline: float, cleanup: ExitStack) -> Runtime | None:
    """Return the operator's answer to a new request, or None if there is none. `cleanup` deletes the request."""
    name = f"metisfl-command-{uuid4().hex[:6]}"
    path = f"{federations_path}/{name}"
    with suppress(RefusedError):
        uid = cluster.create(federations_path, settings_request(name))["metadata"]["uid"]
        cleanup.callback(_withdraw, cluster, path, uid)
        while time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
            if answer := cluster.get(path)["metadata"].get("annotations", {}).get(SETTINGS_ANNOTATION):
                settings = PodSettings.model_validate_json(answer)
                return Runtime(
                    image=settings.controller_image,
                    user=settings.run_as_user,
                    pull_policy=settings.image_pull_policy,
                    pull_secrets=[names.pull_secret(name)] if settings.pull_secret else [],
                    labels=settings.labels,
                    annotations=settings.annotations,
                )
    return None


def _withdraw(cluster: Cluster, path: str, uid: str) -> None:
    with suppress(ClusterError):  # The operator deletes old requests.
        cluster.delete(path, uid)


def _without_answer(cluster: Cluster, controllers: Sequence[Json]) -> Runtime:
    """Return the settings of an operator that is stopped, as far as the user can read them."""
    variables = operator_variables(cluster)
    if image := variables.get(OperatorVariable.CONTROLLER_IMAGE):
        user = variables.get(OperatorVariable.RUN_AS_USER)
        pull_policy = variables.get(OperatorVariable.IMAGE_PULL_POLICY) or Runtime.pull_policy
        return Runtime(image, int(user) if user else None, pull_policy)
    for pod in controllers:
        container = pod["containers"][0]
        return Runtime(container["image"], pod["securityContext"].get("runAsUser"), container["imagePullPolicy"])
    try:
        cluster.get("/apis/security.openshift.io")
    except RefusedError:
        return Runtime(default_image("controller"), USER)
    return Runtime(default_image("controller"), None)  # OpenShift only accepts the ids that it assigns.


def _is_controller(pod: Json) -> bool:
    labels = pod["metadata"].get("labels", {})
    return names.LABEL_FEDERATION in labels and labels.get(names.LABEL_COMPONENT) == names.CONTROLLER


def _pull_secrets(image: str, runtime: Runtime, federations: Sequence[Json], controllers: Sequence[Json]) -> list[str]:
    """Return the Secrets with which the namespace's controllers pull from the registry of `image`.

    Others are left out, because a pod with any does not get those of its ServiceAccount.
    """
    if runtime.pull_secrets and _registry(image) == _registry(runtime.image):
        return list(runtime.pull_secrets)
    declared = [federation["spec"].get("controller", {}) for federation in federations]
    users = [each for each in declared if _registry(each.get("image", runtime.image)) == _registry(image)]
    users += [pod for pod in controllers if _registry(pod["containers"][0]["image"]) == _registry(image)]
    return sorted({secret["name"] for user in users for secret in user.get("imagePullSecrets", ())})


def _registry(image: str) -> str:
    return image.rpartition("/")[0]


def _resources(limit_ranges: Sequence[Json]) -> Json:
    """Return requests and limits that all LimitRanges of the namespace accept."""
    rules = [rule for limit_range in limit_ranges for rule in limit_range["spec"]["limits"]]
    requests = dict(DEFAULT_RESOURCES["requests"])
    limits = dict(_LIMITS)
    for resource in limits:
        least = [rule["min"][resource] for rule in rules if resource in rule.get("min", ())]
        most = [rule["max"][resource] for rule in rules if resource in rule.get("max", ())]
        for amounts in (requests, limits):
            raised = max([amounts[resource], *least], key=parse_quantity)
            amounts[resource] = min([raised, *most], key=parse_quantity)
        if any(resource in rule.get("maxLimitRequestRatio", ()) for rule in rules):
            requests[resource] = limits[resource]
    return {"requests": requests, "limits": limits}
