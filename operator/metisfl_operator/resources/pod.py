"""Common parts of the pods of controllers and learners, for Pod Security level "restricted"."""

from collections.abc import Mapping
from typing import Any

from metisfl.spec.pods import PodOptions
from metisfl_operator.resources.metadata import Manifest

STATE_DIRECTORY = "/var/lib/metisfl"
CONFIG_DIRECTORY = "/etc/metisfl"
SOURCE_DIRECTORY = "/etc/metisfl/source"
CONTROLLER_SOURCE_DIRECTORY = "/etc/metisfl-source"  # nothing can be mounted in the read-only CONFIG_DIRECTORY
LEARNER_CODE_DIRECTORY = "/etc/metisfl-learner-code"
ACCESS_DIRECTORY = "/etc/metisfl-access"
MODEL_KEY_DIRECTORY = "/etc/metisfl-model-key"
SCRATCH_DIRECTORY = "/tmp"  # the container's own, an emptyDir

# With a prefix, so that volumes of learner groups can have any other name.
STATE_VOLUME = "metisfl-state"
CONFIG_VOLUME = "metisfl-config"
SOURCE_VOLUME = "metisfl-source"
LEARNER_CODE_VOLUME = "metisfl-learner-code"
SCRATCH_VOLUME = "metisfl-scratch"
ACCESS_VOLUME = "metisfl-access"
MODEL_KEY_VOLUME = "metisfl-model-key"
SECRET_MODE = 0o440

DEFAULT_RESOURCES: Manifest = {"requests": {"cpu": "50m", "memory": "128Mi"}}
LEARNER_RESOURCES: Manifest = {"requests": {"cpu": "50m", "memory": "512Mi"}}
"""The default resources of a learner, which are enough for PyTorch with a small model.

The request matters, because a node that runs out of memory first evicts pods that exceed theirs.
"""

RESTRICTED: Manifest = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "runAsNonRoot": True,
    "capabilities": {"drop": ["ALL"]},
}
"""Security context of every container: the Pod Security Standard "restricted", with further restrictions."""


def env(variables: Mapping[str, str | None]) -> list[Manifest]:
    """Environment entries in a stable order. Variables with the value None are left out."""
    return [{"name": str(name), "value": value} for name, value in variables.items() if value is not None]


def scratch() -> Manifest:
    return {"name": SCRATCH_VOLUME, "emptyDir": {}}


def mount(volume: str, path: str, *, read_only: bool = False) -> Manifest:
    return {"name": volume, "mountPath": path, **({"readOnly": True} if read_only else {})}


def container(name: str, image: str, pull_policy: str, **fields: Any) -> Manifest:
    return {
        "name": name,
        "image": image,
        "imagePullPolicy": pull_policy,
        # If the process could not write a termination message, Kubernetes uses the end of the log.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": RESTRICTED,
        **fields,
    }


def template(
    options: PodOptions,
    labels: Mapping[str, str],
    annotations: Mapping[str, str],
    spec: Manifest,
    selector: Mapping[str, str],
) -> Manifest:
    """The pod template of a StatefulSet: what the product needs, combined with the options in the spec."""
    all_annotations = {**options.pod_annotations, **annotations}
    full_spec = {**spec, **_placement(options, selector)}
    full_spec["securityContext"] = {**spec["securityContext"], **(options.security_context or {})}
    if options.resource_claims:
        main, *sidecars = spec["containers"]
        full_spec["containers"] = [_with_claims(main, options), *sidecars]
    # The user's init containers come first, because they may prepare something that MetisFL's init containers need.
    init_containers = [*map(_init_container, options.init_containers), *spec.get("initContainers", ())]
    if init_containers:
        full_spec["initContainers"] = init_containers
    meta = {"labels": {**options.pod_labels, **labels}}
    if all_annotations:
        meta["annotations"] = all_annotations
    return {"metadata": meta, "spec": full_spec}


def _with_claims(main: Manifest, options: PodOptions) -> Manifest:
    """Return the main container with all of the pod's claims, unless its resources choose some.

    Kubernetes would otherwise reserve a GPU for the pod, and hide it from the container.
    """
    claims = main["resources"].get("claims")
    if claims is None:
        claims = [{"name": claim.name} for claim in options.resource_claims]
    return {**main, "resources": {**main["resources"], "claims": claims}}


def _init_container(given: Manifest) -> Manifest:
    """Return a user's init container with MetisFL's defaults for its security context and termination message."""
    return {
        "terminationMessagePolicy": "FallbackToLogsOnError",
        **given,
        "resources": resources(given.get("resources", {})),
        "securityContext": {**RESTRICTED, **given.get("securityContext", {})},
    }


def merged_env(own: list[Manifest], options: PodOptions) -> list[Manifest]:
    """Merge MetisFL's environment variables with the user's, which take precedence.

    The spec does not let users set METISFL_* variables.
    """
    user_variables = {var.name: var.model_dump(by_alias=True, exclude_none=True) for var in options.env}
    return [*(entry for entry in own if entry["name"] not in user_variables), *user_variables.values()]


def resources(given: Manifest | None) -> Manifest:
    """Requests and limits with all amounts as strings, because some API server versions refuse numbers in a merge
    patch."""
    converted = dict(DEFAULT_RESOURCES if given is None else given)
    for key, amounts in converted.items():
        if isinstance(amounts, dict):
            converted[key] = {name: str(amount) for name, amount in amounts.items()}
    return converted


def env_from(options: PodOptions) -> Manifest:
    return {"envFrom": options.env_from} if options.env_from else {}


def _placement(options: PodOptions, selector: Mapping[str, str]) -> Manifest:
    """Scheduling and permissions of pods. Only contains fields that are set."""
    fields = {
        "nodeSelector": options.node_selector,
        "affinity": options.affinity,
        "tolerations": options.tolerations,
        "topologySpreadConstraints": [
            {"labelSelector": {"matchLabels": dict(selector)}, **constraint}
            for constraint in options.topology_spread_constraints
        ],
        "resourceClaims": [claim.model_dump(by_alias=True, exclude_none=True) for claim in options.resource_claims],
        "priorityClassName": options.priority_class_name,
        "runtimeClassName": options.runtime_class_name,
        "schedulerName": options.scheduler_name,
        "serviceAccountName": options.service_account_name,
        "imagePullSecrets": [{"name": secret.name} for secret in options.image_pull_secrets],
    }
    return {key: value for key, value in fields.items() if value}


def pod_spec(
    container: Manifest, volumes: list[Manifest], grace_seconds: int, user: int | None, *sidecars: Manifest
) -> Manifest:
    """Return a pod spec with a container and its `sidecars`, without a service account token or Service variables.

    `user` is the ID of both the user and the group. If it is None, the platform chooses them, and the group of the
    volumes.
    """
    ids = {} if user is None else {"runAsUser": user, "runAsGroup": user, "fsGroup": user}
    return {
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": grace_seconds,
        "securityContext": {
            "runAsNonRoot": True,
            **ids,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [container, *sidecars],
        "volumes": volumes,
    }
