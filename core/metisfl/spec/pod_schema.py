"""Checks the pod settings that a Federation passes on unchanged, with the schema of Kubernetes.

The CRD takes any content there, so that the fields of newer Kubernetes releases can be used. For the same reason, an
unknown field is only an error if it is a misspelt or misplaced known one. The schema does not give the rules for
resources, claims, mounts and tolerations, so these are written here.

`hack/pod-schema` writes `pod_schema.json`. There, a type is a name, `[TYPE]` for a list, or `{"*": TYPE}` for a map.
"""

import difflib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from decimal import Decimal
from importlib.resources import files
from typing import Any, NamedTuple

from metisfl.spec.controller import PROCESS_BYTES, TRANSFER_PROCESS_BYTES, ControllerSpec
from metisfl.spec.federation import FederationSpec
from metisfl.spec.fields import LABEL_KEY_PATTERN, quantity
from metisfl.spec.problems import path_text, shown

_Location = tuple[str | int, ...]

_QUANTITY = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?\d+)?")
_RESOURCE_NAME = re.compile(r"cpu|memory|ephemeral-storage|hugepages-.+|.+/.+")
_MIN_SIMILARITY = 0.88
"""No field that Kubernetes has added since 1.25 is this similar to an older one."""

_TOLERATION_VALUES = {"operator": ("Equal", "Exists"), "effect": ("NoSchedule", "PreferNoSchedule", "NoExecute")}

_OTHER_CONTEXT = {
    "PodSecurityContext": ("SecurityContext", "is a setting of containers, and this is the pod's context; remove it"),
    "SecurityContext": ("PodSecurityContext", "is a setting of pods; move it to the pod's securityContext"),
}
"""For each type of security context, the other type, and what is wrong with a field that only the other one has."""

_SCALARS: dict[str, tuple[tuple[type, ...], str]] = {
    "string": ((str,), "text; put it in quotes"),
    "integer": ((int,), "a whole number"),
    "boolean": ((bool,), "true or false"),
    "object": ((dict,), "a mapping"),
    "IntOrString": ((int, str), "a whole number or text"),
}


class Finding(NamedTuple):
    text: str
    """A line of the form `path: what is wrong`."""

    is_error: bool = True


@dataclass(frozen=True)
class PodSchema:
    release: str
    parts: Mapping[str, Any]
    """The type of each pod setting."""

    types: Mapping[str, Any]

    @classmethod
    def newest(cls) -> PodSchema:
        return cls(**json.loads(files(__package__).joinpath("pod_schema.json").read_text()))

    def findings(self, spec: FederationSpec) -> Iterator[Finding]:
        """Yield what is wrong with the pod settings of the controller, the learner groups and their aggregators."""
        document = spec.model_dump(mode="json", by_alias=True, exclude_none=True)
        owners: dict[_Location, Any] = {("spec", "controller"): document.get("controller", {})}
        for index, group in enumerate(document["learnerGroups"]):
            owners["spec", "learnerGroups", index] = group
            owners["spec", "learnerGroups", index, "aggregator"] = group.get("aggregator", {})

        for location, owner in owners.items():
            for name in filter(self.parts.__contains__, owner):
                yield from self._check(owner[name], self.parts[name], (*location, name))
            yield from _check_mounts(owner, location)
            # An aggregator runs in a controller's pod.
            pod = owners["spec", "controller"] if location[-1] == "aggregator" else owner
            yield from _check_claims(owner, pod, location)
        yield from _check_transfer_processes(spec.controller)

    def _check(self, value: Any, kind: Any, location: _Location) -> Iterator[Finding]:
        if value is None:
            return
        if wanted := self._wanted(value, kind):
            yield Finding(f"{path_text(location)}: {shown(value)} is not {wanted}")
        elif isinstance(kind, list):
            for index, item in enumerate(value):
                yield from self._check(item, kind[0], (*location, index))
        elif isinstance(kind, dict):
            for key, item in value.items():
                yield from self._check(item, kind["*"], (*location, key))
        elif kind in self.types:
            fields = self.types[kind]["fields"]
            for key, item in value.items():
                if key in fields:
                    yield from self._check(item, fields[key], (*location, key))
                elif problem := self._in_wrong_context(kind, key):
                    yield Finding(f"{path_text((*location, key))}: {problem}")
                else:
                    yield self._unknown(key, item, fields, path_text((*location, key)))
            for key in self.types[kind]["required"]:
                if value.get(key) is None:
                    yield Finding(f"{path_text((*location, key))}: is required")
            if kind == "ResourceRequirements":
                yield from _check_resources(value, location)
            elif kind == "Toleration":
                yield from _check_toleration(value, location)

    def _wanted(self, value: Any, kind: Any) -> str:
        """Return what `value` should be, or nothing if it has the type `kind`. Its items are not checked."""
        if isinstance(kind, list):
            return "" if isinstance(value, list) else "a list"
        if kind == "Quantity":
            return "" if _QUANTITY.fullmatch(str(value).strip()) else "a quantity, such as '512Mi', '1G' or '500m'"
        classes, wanted = _SCALARS["object" if isinstance(kind, dict) or kind in self.types else kind]
        return "" if type(value) in classes else wanted

    def _in_wrong_context(self, kind: str, key: str) -> str:
        """Return the problem if the unknown `key` belongs to the other type of security context, or else nothing."""
        if kind not in _OTHER_CONTEXT:
            return ""
        other, problem = _OTHER_CONTEXT[kind]
        return problem if key in self.types[other]["fields"] else ""

    def _unknown(self, key: str, value: Any, fields: Mapping[str, Any], path: str) -> Finding:
        """Judge a key that is none of the `fields` of its object."""
        if meant := _meant(key, fields):
            return Finding(f"{path}: unknown field; did you mean '{meant}'?")
        if places := [name for name, inner in fields.items() if self._fits_below(inner, key, value)]:
            return Finding(f"{path}: unknown field here; put it below {' or '.join(places)}")
        return Finding(
            f"{path}: Kubernetes {self.release} has no such field; correct it, unless your cluster is newer",
            is_error=False,
        )

    def _fits_below(self, kind: Any, key: str, value: Any) -> bool:
        if kind == {"*": "Quantity"}:
            return bool(_RESOURCE_NAME.fullmatch(key))
        fields = self.types[kind]["fields"] if isinstance(kind, str) and kind in self.types else {}
        return key in fields and not self._wanted(value, fields[key])


def _meant(word: str, known: Iterable[str]) -> str:
    """Return the known word that `word` is or misspells, or an empty string."""
    by_lower_case = {name.lower(): name for name in known}
    similar = difflib.get_close_matches(word.lower(), by_lower_case, n=1, cutoff=_MIN_SIMILARITY)
    return by_lower_case[similar[0]] if similar else ""


def _check_mounts(owner: Mapping[str, Any], location: _Location) -> Iterator[Finding]:
    volumes = [volume.get("name") for volume in owner.get("volumes", ())]
    for index, mount in enumerate(owner.get("volumeMounts", ())):
        name = mount.get("name")
        # The operator adds volumes with this prefix.
        if isinstance(name, str) and name not in volumes and not name.startswith("metisfl-"):
            yield Finding(f"{path_text((*location, 'volumeMounts', index, 'name'))}: volumes has no {shown(name)}")


def _check_claims(owner: Mapping[str, Any], pod: Mapping[str, Any], location: _Location) -> Iterator[Finding]:
    """Yield the claims that the containers of `owner` use, and that their `pod` does not have."""
    known = [claim["name"] for claim in pod.get("resourceClaims", ())]
    containers = {location: owner}
    for index, container in enumerate(owner.get("initContainers", ())):
        containers[*location, "initContainers", index] = container
    for place, container in containers.items():
        match container:
            case {"resources": {"claims": list(claims)}}:
                for index, claim in enumerate(claims):
                    if isinstance(claim, dict) and isinstance(name := claim.get("name"), str) and name not in known:
                        path = path_text((*place, "resources", "claims", index, "name"))
                        yield Finding(f"{path}: the pod's resourceClaims has no {shown(name)}")


def _check_toleration(toleration: Mapping[str, Any], location: _Location) -> Iterator[Finding]:
    problems = {}
    for field, known in _TOLERATION_VALUES.items():
        given = str(toleration.get(field))
        if (meant := _meant(given, known)) not in ("", given):
            problems[field] = f"{shown(given)} is unknown; did you mean '{meant}'?"
    for field, problem in (problems or _toleration_problems(toleration)).items():
        yield Finding(f"{path_text((*location, field))}: {problem}")


def _toleration_problems(toleration: Mapping[str, Any]) -> dict[str, str]:
    """Return what is wrong with each field of a toleration whose operator and effect are not misspelt."""
    problems = {}
    key = toleration.get("key")
    takes_any_value = toleration.get("operator") == "Exists"
    if not key and not takes_any_value:
        problems["key"] = "is required unless the operator is Exists"
    elif key and isinstance(key, str) and not re.fullmatch(LABEL_KEY_PATTERN, key):
        problems["key"] = f"{shown(key)} is not a key such as nvidia.com/gpu; value and effect are separate fields"
    if takes_any_value and toleration.get("value"):
        problems["value"] = "cannot be set with the operator Exists; remove it, or use the operator Equal"
    if toleration.get("tolerationSeconds") is not None and toleration.get("effect") != "NoExecute":
        problems["tolerationSeconds"] = "needs the effect NoExecute"
    return problems


def _check_resources(resources: Mapping[str, Any], location: _Location) -> Iterator[Finding]:
    limits, requests = _amounts(resources.get("limits")), _amounts(resources.get("requests"))
    for key, amounts in (("limits", limits), ("requests", requests)):
        for name, amount in amounts.items():
            path = path_text((*location, key, name))
            is_device = "/" in name and "kubernetes.io/" not in name
            must_equal_limit = is_device or name.startswith("hugepages-")
            if not _RESOURCE_NAME.fullmatch(name):
                yield Finding(f"{path}: unknown resource; use cpu, memory, or a full name such as nvidia.com/gpu")
            elif amount < 0:
                yield Finding(f"{path}: must not be negative")
            elif is_device and amount != amount.to_integral_value():
                yield Finding(f"{path}: must be a whole number; pods share a GPU only if its device plugin divides it")
            elif key == "limits" and name == "memory" and 0 < amount < 2**20:
                yield Finding(f"{path}: is only {amount.normalize():f} bytes; use the unit Mi or Gi")
            elif key == "requests" and amount > limits.get(name, amount):
                yield Finding(f"{path}: is more than its limit")
            elif must_equal_limit and amount != limits.get(name):
                yield Finding(f"{path}: needs a limit of the same amount")


def _check_transfer_processes(controller: ControllerSpec) -> Iterator[Finding]:
    count = controller.transfer_processes
    limit = _amounts((controller.resources or {}).get("limits")).get("memory")
    if count and limit and limit < (needed := PROCESS_BYTES + count * TRANSFER_PROCESS_BYTES):
        yield Finding(
            f"spec.controller.transferProcesses: with {count}, the controller needs {needed >> 20}Mi without any "
            f"model, and its memory limit is {int(limit) >> 20}Mi; use fewer, or raise resources.limits.memory"
        )


def _amounts(given: Any) -> dict[str, Decimal]:
    """Return the valid quantities of a mapping. The schema reports the others."""
    texts = {name: str(value).strip() for name, value in given.items()} if isinstance(given, dict) else {}
    return {name: quantity(text) for name, text in texts.items() if _QUANTITY.fullmatch(text)}
