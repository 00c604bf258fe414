"""Puts what Kueue has assigned into a federation's objects. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field

from metisfl.spec import API_GROUP, KIND
from metisfl_operator import names
from metisfl_operator.reconcile.kueue.pod_sets import names_in_parent, of_learners
from metisfl_operator.resources.metadata import Manifest

ANNOTATION = f"{API_GROUP}/placement"
"""On the controller's ConfigMap of a federation that uses a queue, and on the Federations of its groups."""

LABEL_QUOTA = f"{API_GROUP}/quota-of"
"""On the pods that were admitted, and on what creates them: the name of the federation that has the Workload."""

_MAPS = ("labels", "annotations", "nodeSelector")


class ConflictError(Exception):
    """Kueue asks for something that the pods cannot have."""


@dataclass(frozen=True)
class Placement:
    """It is stored, so that neither an edit of a flavour nor the end of the Workload replaces pods."""

    federation: str = ""
    """The one that has the Workload. Empty before the first admission."""
    admission: str = ""
    """Identifies the admission that this was made for."""
    pod_sets: Mapping[str, Manifest] = field(default_factory=dict)
    """By pod set: its additional labels, annotations, nodeSelector and tolerations."""

    @classmethod
    def of(cls, manifest: Manifest | None) -> Placement | None:
        """The one in an object's annotation."""
        text = manifest["metadata"].get("annotations", {}).get(ANNOTATION) if manifest else None
        try:
            return None if text is None else cls(**json.loads(text))
        except (ValueError, TypeError):
            return cls()

    @property
    def annotations(self) -> dict[str, str]:
        return {ANNOTATION: json.dumps(asdict(self), sort_keys=True)}

    def applied_to(self, manifest: Manifest) -> Manifest:
        """Objects that create no pods are returned as they are."""
        if not self.federation or manifest["kind"] not in ("StatefulSet", KIND):
            return manifest
        label, meta = {LABEL_QUOTA: self.federation}, manifest["metadata"]
        group = meta["labels"].get(names.LABEL_GROUP)
        meta = {**meta, "labels": meta["labels"] | label}
        if manifest["kind"] == KIND:
            renamed = names_in_parent(group).items()
            theirs = {own: self.pod_sets[name] for own, name in renamed if name in self.pod_sets}
            annotations = Placement(self.federation, pod_sets=theirs).annotations
            return {**manifest, "metadata": {**meta, "annotations": annotations}}
        update = self.pod_sets.get(of_learners(group) if group else names.CONTROLLER, {})
        template = manifest["spec"]["template"]
        merged = _merged([_placing_fields(template), update, {"labels": label}])
        template = {
            "metadata": {key: merged[key] for key in ("labels", "annotations") if key in merged},
            "spec": template["spec"] | {key: merged[key] for key in ("nodeSelector", "tolerations") if key in merged},
        }
        return {**manifest, "metadata": meta, "spec": {**manifest["spec"], "template": template}}


def combined(pod_set: Manifest, updates: Iterable[Manifest]) -> Manifest:
    """The updates of a pod set's flavours and admission checks as one. Raises ConflictError."""
    updates = list(updates)
    for kind in _MAPS:
        values: dict[str, str] = {}
        for each in (_placing_fields(pod_set["template"]), *updates):
            for key, value in (each.get(kind) or {}).items():
                if values.setdefault(key, value) != value:
                    both = f"both {key}={values[key]} and {key}={value}"
                    raise ConflictError(f"the pods of {pod_set['name']} would need {both} in their {kind}")
    return _merged(updates)


def _placing_fields(template: Manifest) -> Manifest:
    return {**template["metadata"], **template["spec"]}


def _merged(updates: list[Manifest]) -> Manifest:
    found: Manifest = {
        kind: {key: value for each in updates for key, value in (each.get(kind) or {}).items()} for kind in _MAPS
    }
    tolerations = [one for each in updates for one in each.get("tolerations") or ()]
    found["tolerations"] = [one for number, one in enumerate(tolerations) if one not in tolerations[:number]]
    return {kind: value for kind, value in found.items() if value}
