"""Pod settings that the controller and learner groups have in common.

Settings that Kubernetes defines have the same names as in a pod and are passed on unchanged. The API server validates
them when the StatefulSet is applied, and `pod_schema` lets `metisfl validate` do so earlier.
"""

import re
from functools import partial
from typing import Annotated, Any

from pydantic import Field, StringConstraints

from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import LABEL_KEY_PATTERN, LabelKey, LabelValue, ObjectName, PodPart, SpecModel
from metisfl.variables import PREFIX

ENV_NAME_PATTERN = r"^[A-Za-z_][A-Za-z0-9_.-]*$"
KEYED = ("podLabels", "podAnnotations", "nodeSelector")
OWN_LABELS = ("metisfl.dev/", "app.kubernetes.io/")

_SUBDOMAIN_PATTERN = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"

_EnvName = Annotated[str, StringConstraints(pattern=ENV_NAME_PATTERN, min_length=1, max_length=128)]
_Subdomain = Annotated[str, StringConstraints(pattern=_SUBDOMAIN_PATTERN, max_length=253)]
_Text = Annotated[str, StringConstraints(max_length=4096)]

_KEYED_BY_NAME: dict[str, Any] = {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}


class EnvVar(SpecModel):
    """An environment variable of the container."""

    name: _EnvName
    """Name of the variable. Names that begin with METISFL_ are reserved."""

    value: _Text | None = None
    """Value of the variable. Empty if neither this nor valueFrom is set."""

    value_from: PodPart | None = None
    """Source of the value, such as a Secret, a ConfigMap or a field, as in a pod."""


class PullSecret(SpecModel):
    name: ObjectName
    """Name of a Secret of type kubernetes.io/dockerconfigjson in the same namespace."""


class ResourceClaim(SpecModel):
    """A claim of devices, such as a GPU."""

    name: ObjectName
    """Name of the claim in the pod, by which resources.claims can refer to it."""

    resource_claim_template_name: _Subdomain | None = None
    """ResourceClaimTemplate in the same namespace. Each pod gets its own devices."""

    resource_claim_name: _Subdomain | None = None
    """ResourceClaim in the same namespace. All pods that name it share its devices."""


class PodOptions(SpecModel):
    """Where and how pods run. They are replaced when one of these changes; no finished work is lost by that."""

    resources: PodPart | None = None
    """Resource requests and limits of the container, as in a pod. For example: {limits: {nvidia.com/gpu: 1, memory:
    16Gi}}. By default, a learner requests 50m of CPU and 512Mi of memory, and a controller 50m and 128Mi."""

    resource_claims: Annotated[list[ResourceClaim], Field(max_length=8, json_schema_extra=_KEYED_BY_NAME)] = []
    """Devices that the pods claim through dynamic resource allocation, which needs Kubernetes 1.34 or newer. For
    example: [{name: gpu, resourceClaimTemplateName: one-gpu}]. The container gets all of them, unless resources.claims
    chooses some."""

    env: Annotated[list[EnvVar], Field(max_length=64, json_schema_extra=_KEYED_BY_NAME)] = []
    """Additional environment variables for the container, such as {name: HTTPS_PROXY, value: "http://proxy:3128"}."""

    env_from: Annotated[list[PodPart], Field(max_length=16)] = []
    """ConfigMaps and Secrets whose keys become environment variables, as in a pod."""

    volumes: Annotated[list[PodPart], Field(max_length=32)] = []
    """Additional volumes, as in a pod, such as the site's data. For example: [{name: data, persistentVolumeClaim:
    {claimName: scans, readOnly: true}}]."""

    volume_mounts: Annotated[list[PodPart], Field(max_length=32)] = []
    """Where these volumes are mounted in the container, as in a pod."""

    init_containers: Annotated[list[PodPart], Field(max_length=8)] = []
    """Containers that run before the main container, as in a pod, for example to download data. They get the restricted
    security context unless they set their own."""

    node_selector: Annotated[dict[LabelKey, LabelValue], Field(max_length=32)] = {}
    """Labels that a node must have to run these pods."""

    affinity: PodPart | None = None
    """Affinity rules for scheduling, as in a pod."""

    tolerations: Annotated[list[PodPart], Field(max_length=32)] = []
    """Node taints that the pods tolerate, as in a pod. For example: [{key: nvidia.com/gpu, operator: Exists}]."""

    topology_spread_constraints: Annotated[list[PodPart], Field(max_length=8)] = []
    """How the pods are spread over nodes and zones, as in a pod. A constraint without a labelSelector counts the pods
    of this group."""

    priority_class_name: ObjectName | None = None
    """PriorityClass of the pods."""

    runtime_class_name: ObjectName | None = None
    """RuntimeClass of the pods, such as nvidia."""

    scheduler_name: _Subdomain | None = None
    """Scheduler of the pods, such as volcano. By default, the cluster's default scheduler."""

    security_context: PodPart | None = None
    """Security context of the pods, as in a pod. Fields that you set replace the operator's values, and the other
    fields are kept. For example, to read a volume of a certain group: {supplementalGroups: [2000]}. Containers never
    run as root."""

    service_account_name: ObjectName | None = None
    """ServiceAccount of the pods, for its image pull secrets and its cloud identity. Its token is not mounted."""

    image_pull_secrets: Annotated[list[PullSecret], Field(max_length=8)] = []
    """Secrets for pulling images."""

    pod_labels: Annotated[dict[LabelKey, LabelValue], Field(max_length=32)] = {}
    """Additional labels for the pods."""

    pod_annotations: Annotated[dict[LabelKey, _Text], Field(max_length=32)] = {}
    """Annotations for the pods."""


def pods_of(spec: Json) -> list[Json]:
    """All parts of a spec that describe pods."""
    return [*spec["learnerGroups"], spec.get("controller", {})]


def _no_reserved_variables(pod: Json) -> bool:
    return not any(variable["name"].startswith(PREFIX) for variable in pod.get("env", ()))


def _no_reserved_labels(pod: Json) -> bool:
    return not any(key.startswith(OWN_LABELS) for key in pod.get("podLabels", ()))


def _label_keys_are_valid(pod: Json) -> bool:
    return all(re.match(LABEL_KEY_PATTERN, key) for field in KEYED for key in pod.get(field, ()))


def _one_value_each(pod: Json) -> bool:
    return not any("value" in variable and "valueFrom" in variable for variable in pod.get("env", ()))


def _one_source_each(pod: Json) -> bool:
    claims = pod.get("resourceClaims", ())
    return all(("resourceClaimName" in claim) != ("resourceClaimTemplateName" in claim) for claim in claims)


def _names_differ(field: str, pod: Json) -> bool:
    names = [item["name"] for item in pod.get(field, ())]
    return len(names) == len(set(names))


def _for_each(field: str, condition: str) -> str:
    """Return the CEL rule that each item or key `x` of an optional field meets the condition."""
    return f"(!has(self.{field}) || self.{field}.all(x, {condition}))"


def _constraints(path: tuple[str, ...]) -> tuple[Constraint, ...]:
    """Return the constraints on the pod settings at `path`."""
    return (
        Constraint(
            path,
            message=f"env must not set variables that begin with {PREFIX}: these names are reserved",
            holds=_no_reserved_variables,
            cel=_for_each("env", f"!x.name.startsWith('{PREFIX}')"),
        ),
        Constraint(
            path,
            message="env must not set both value and valueFrom for a variable",
            holds=_one_value_each,
            cel=_for_each("env", "!has(x.value) || !has(x.valueFrom)"),
        ),
        Constraint(
            path,
            message="env must not set a variable twice",
            holds=partial(_names_differ, "env"),
            # The API server refuses duplicates itself: the list's type is map, keyed by name.
            cel="",
        ),
        Constraint(
            path,
            message="each of resourceClaims must set either resourceClaimTemplateName or resourceClaimName",
            holds=_one_source_each,
            cel=_for_each("resourceClaims", "has(x.resourceClaimName) != has(x.resourceClaimTemplateName)"),
        ),
        Constraint(
            path,
            message="resourceClaims must not have a name twice",
            holds=partial(_names_differ, "resourceClaims"),
            cel="",
        ),
        Constraint(
            path,
            message=f"podLabels must not begin with {' or '.join(OWN_LABELS)}: these labels are reserved",
            holds=_no_reserved_labels,
            cel=_for_each("podLabels", " && ".join(f"!x.startsWith('{prefix}')" for prefix in OWN_LABELS)),
        ),
        Constraint(
            path,
            message=f"{', '.join(KEYED)} must have keys such as 'team' or 'example.org/team'",
            holds=_label_keys_are_valid,
            # A schema cannot describe keys.
            cel=" && ".join(_for_each(field, f"x.matches('{LABEL_KEY_PATTERN}')") for field in KEYED),
        ),
    )


CONSTRAINTS = (*_constraints(("spec", "learnerGroups[]")), *_constraints(("spec", "controller")))
