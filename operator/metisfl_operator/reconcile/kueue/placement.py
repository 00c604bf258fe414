"""Puts what Kueue has assigned into a federation's objects. Pure."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field

from metisfl.spec import API_GROUP, KIND
from metisfl_operator import names
from metisfl_operator.reconcile.kueue.pod_sets import names_in_parent, of_learners
from metisfl_operator.resources.metadata import Manifest

ANNOTATION = f"{API_GROUP}/placement"
"""Holds the placement, on the controller's ConfigMap of a federation in a queue and on its groups' Federations."""

LABEL_QUOTA = f"{API_GROUP}/quota-of"
"""The label of admitted pods and of the objects that create them. Its value names the federation with the Workload."""

_MAPS = ("labels", "annotations", "nodeSelector")


class ConflictError(Exception):
    """Kueue asks for something that the pods cannot have."""


@dataclass(frozen=True)
class Placement:
    """The node selectors, tolerations and metadata that Kueue has assigned to a federation's pods.

    They are stored in an annotation, so that the pods do not change when a ResourceFlavor is edited or the Workload
    ends.
    """

    federation: str = ""
    """The name of the federation that has the Workload. It is empty before the first admission."""
    admission: str = ""
    """Identifies the admission that this was made for."""
    pod_sets: Mapping[str, Manifest] = field(default_factory=dict)
    """By pod set: its additional labels, annotations, nodeSelector and tolerations."""

    @classmethod
    def of(cls, manifest: Manifest | None) -> Placement | None:
        """Return the placement in an object's annotation, or None if it has none."""
        text = manifest["metadata"].get("annotations", {}).get(ANNOTATION) if manifest else None
        try:
            return None if text is None else cls(**json.loads(text))
        except ValueError, TypeError:
            return cls()

    @property
    def annotations(self) -> dict[str, str]:
        return {ANNOTATION: json.dumps(asdict(self), sort_keys=True)}

    def applied_to(self, manifest: Manifest) -> Manifest:
        """Return a StatefulSet or a group's Federation with this placement. Other objects are returned as they are."""
        if not self.federation or manifest["kind"] not in ("StatefulSet", KIND):
            return manifest

        label = {LABEL_QUOTA: self.federation}
        meta = manifest["metadata"]
        group = meta["labels"].get(names.LABEL_GROUP)
        meta = {**meta, "labels": meta["labels"] | label}

        # The Federation of a group gets its part of the placement as annotations.
        if manifest["kind"] == KIND:
            renamed = names_in_parent(group).items()
            group_pod_sets = {
                name_in_group: self.pod_sets[name] for name_in_group, name in renamed if name in self.pod_sets
            }
            annotations = Placement(self.federation, pod_sets=group_pod_sets).annotations
            return {**manifest, "metadata": {**meta, "annotations": annotations}}

        # A StatefulSet gets the placement in its pod template.
        update = self.pod_sets.get(of_learners(group) if group else names.CONTROLLER, {})
        template = manifest["spec"]["template"]
        merged = _merged([_placing_fields(template), update, {"labels": label}])
        template = {
            "metadata": {key: merged[key] for key in ("labels", "annotations") if key in merged},
            "spec": template["spec"] | {key: merged[key] for key in ("nodeSelector", "tolerations") if key in merged},
        }
        return {**manifest, "metadata": meta, "spec": {**manifest["spec"], "template": template}}


def combined(pod_set: Manifest, updates: Iterable[Manifest]) -> Manifest:
    """Merge the updates that a pod set gets from its flavours and admission checks.

    Raises ConflictError if they, or the pod template, give different values to one label, annotation or node selector.
    """
    updates = list(updates)
    for kind in _MAPS:
        values: dict[str, str] = {}
        for source in (_placing_fields(pod_set["template"]), *updates):
            for key, value in (source.get(kind) or {}).items():
                if values.setdefault(key, value) != value:
                    both = f"both {key}={values[key]} and {key}={value}"
                    raise ConflictError(f"the pods of {pod_set['name']} would need {both} in their {kind}")
    return _merged(updates)


def _placing_fields(template: Manifest) -> Manifest:
    """Return the metadata and the spec of a pod template in one mapping, which is the form of a pod set update."""
    return {**template["metadata"], **template["spec"]}


def _merged(updates: list[Manifest]) -> Manifest:
    """Merge updates of a pod set. Later values replace earlier ones, and each toleration is kept once."""
    merged: Manifest = {kind: {} for kind in _MAPS}
    merged["tolerations"] = []
    for update in updates:
        for kind in _MAPS:
            merged[kind].update(update.get(kind) or {})
        for toleration in update.get("tolerations") or ():
            if toleration not in merged["tolerations"]:
                merged["tolerations"].append(toleration)
    return {kind: value for kind, value in merged.items() if value}
