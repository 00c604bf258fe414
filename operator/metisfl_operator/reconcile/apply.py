"""Applies objects that differ from the desired state, and deletes those that are no longer needed."""

from collections.abc import Iterable
from typing import Any

from metisfl_operator.api_server.kinds import KINDS
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.names import logs_secret
from metisfl_operator.reconcile.normalized import NormalizedObjects
from metisfl_operator.reconcile.observe import Observed, owned_by
from metisfl_operator.reconcile.ownership import conflict, made_by_statefulset
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.volume import fit_claim, gains_templates, mounted_claims, mounted_secrets

_NO_RESOURCE_CLAIMS = (
    "resourceClaims needs the API resource.k8s.io/v1 of Kubernetes 1.34 or newer, which this cluster does not have; "
    "remove the field, and ask for GPUs in resources.limits"
)


def apply(
    kube: Kube,
    owner: Owner,
    observed: Observed,
    manifests: Iterable[Manifest],
    answers: NormalizedObjects,
    *,
    prune: bool = True,
) -> list[Problem]:
    """Apply the objects in order if they differ from what was observed. If one is refused, the others are still
    applied.

    Exception: a StatefulSet is not changed while a claim or Secret that its pods would mount could not be created. Its
    pods could otherwise write to the volume of another federation, get a volume without an owner, or trust other
    certificates.

    Returns the problems. Raises KubeError if the API server does not respond.
    """
    refused: list[Problem] = []
    not_created: dict[str, set[str]] = {"PersistentVolumeClaim": set(), "Secret": set()}
    wanted = list(manifests)
    for manifest in wanted:
        kind = manifest["kind"]
        name = manifest["metadata"]["name"]
        if kind == "StatefulSet" and _mounts_any(manifest, not_created):
            continue
        current = observed.child(kind, name)
        if kind == "StatefulSet" and current is not None and gains_templates(manifest, current):
            kube.delete(current)
            current = None
        if problem := _apply_object(kube, owner, manifest, current, answers):
            refused.append(problem)
            if kind in not_created and current is None:
                not_created[kind].add(name)

    if prune:
        _prune(kube, owner, observed, wanted)
    return refused


def _mounts_any(stateful_set: Manifest, names_by_kind: dict[str, set[str]]) -> bool:
    """Return whether the pods of a StatefulSet mount one of the named claims or Secrets."""
    claims = names_by_kind["PersistentVolumeClaim"]
    secrets = names_by_kind["Secret"]
    return bool(claims & mounted_claims(stateful_set) or secrets & mounted_secrets(stateful_set))


def _apply_object(
    kube: Kube, owner: Owner, manifest: Manifest, current: Manifest | None, answers: NormalizedObjects
) -> Problem | None:
    """Apply one object, unless `current` already matches it. Return the problem if it was refused, or else None."""
    kind = manifest["kind"]
    name = manifest["metadata"]["name"]
    # The observed objects come from lists, whose items have no apiVersion.
    content = {key: value for key, value in manifest.items() if key != "apiVersion"}
    if current is not None and (holds(content, current) or answers.unchanged(content, current)):
        return None

    # Some older servers would drop the claims silently, and the learners would train without their GPUs.
    has_claims = kind == "StatefulSet" and "resourceClaims" in manifest["spec"]["template"]["spec"]
    if has_claims and not kube.serves("ResourceClaim"):
        return Problem(Reason.APPLY_REJECTED, f"{kind} {name}", _NO_RESOURCE_CLAIMS)

    # An object of this name may exist without an owner, or with another one. Only a claim that the federation's
    # StatefulSet has made may be used.
    existing = kube.get(kind, owner.namespace, name) if current is None else None
    if existing and not owned_by(existing, owner):
        if not made_by_statefulset(existing, manifest, owner):
            return conflict(kind, existing, owner)
        manifest = fit_claim(manifest, existing)

    try:
        answer = kube.apply(manifest)
        if has_additions(manifest, answer):
            answer = kube.overwrite(manifest)
    except KubeError as error:
        if not error.rejected:
            raise
        return Problem(Reason.APPLY_REJECTED, f"{kind} {name}", str(error))
    if not holds(content, answer):
        answers.keep(content, answer)
    return None


def stop_pods(kube: Kube, observed: Observed) -> None:
    """Scale all StatefulSets to zero, and change nothing else. Raises KubeError."""
    for (kind, name), child in observed.children.items():
        if kind == "StatefulSet" and child["spec"].get("replicas"):
            meta = {"name": name, "namespace": child["metadata"]["namespace"]}
            kube.overwrite({"kind": kind, "metadata": meta, "spec": {"replicas": 0}})


def holds(wanted: Any, current: Any) -> bool:
    """Return whether `current` contains everything in `wanted`.

    It may have more keys, because the API server adds default values.
    """
    if isinstance(wanted, dict) and isinstance(current, dict):
        for key, value in wanted.items():
            if key in current:
                if not holds(value, current[key]):
                    return False
            elif value not in ({}, []):  # The server drops empty values.
                return False
        return True
    if isinstance(wanted, list) and isinstance(current, list):
        return len(wanted) == len(current) and all(holds(a, b) for a, b in zip(wanted, current, strict=True))
    return bool(wanted == current)


def has_additions(wanted: Any, current: Any) -> bool:
    """Whether a list in `current` has more elements than the desired one, for example a port that somebody has
    added."""
    if isinstance(wanted, dict) and isinstance(current, dict):
        return any(has_additions(value, current.get(key)) for key, value in wanted.items())
    if isinstance(wanted, list) and isinstance(current, list):
        return len(current) > len(wanted) or any(map(has_additions, wanted, current, strict=False))
    return False


def _prune(kube: Kube, owner: Owner, observed: Observed, wanted: Iterable[Manifest]) -> None:
    """Delete the federation's objects that are not in `wanted`, except for claims and the Secret with logs."""
    keep = {(manifest["kind"], manifest["metadata"]["name"]) for manifest in wanted}
    keep.add(("Secret", logs_secret(owner.name)))
    for key, child in observed.children.items():
        if key not in keep and KINDS[child["kind"]].pruned and "deletionTimestamp" not in child["metadata"]:
            kube.delete(child)
