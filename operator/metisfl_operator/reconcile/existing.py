"""Adapts desired objects to existing ones, where Kubernetes does not allow changes. Pure."""

from dataclasses import replace

from metisfl.variables import ControllerVariable
from metisfl_operator import names
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.volume import CLASS_ANNOTATION, fit_claim, has_volume, with_templates_of
from metisfl_operator.settings import Settings


def settings_at_start(settings: Settings, owner: Owner, observed: Observed) -> Settings:
    """Return `settings` with the log format and pull policy of the existing controller.

    This is for a controller that only serves results, which should not restart because these settings have changed.
    """
    stateful_set = observed.child("StatefulSet", names.controller_name(owner.name))
    if not stateful_set:
        return settings
    (container, *_) = stateful_set["spec"]["template"]["spec"]["containers"]
    variables = {variable["name"]: variable.get("value") for variable in container.get("env", ())}
    return replace(
        settings,
        log_format=variables.get(ControllerVariable.LOG_FORMAT) or settings.log_format,
        image_pull_policy=container.get("imagePullPolicy") or settings.image_pull_policy,
    )


def fit_to_existing(manifest: Manifest, observed: Observed) -> Manifest:
    """The manifest in a form that can be applied to the existing object."""
    current = observed.child(manifest["kind"], manifest["metadata"]["name"])
    if current is None:
        return manifest
    match manifest["kind"]:
        case "PersistentVolumeClaim":
            return fit_claim(manifest, current)
        case "StatefulSet":
            return with_templates_of(manifest, current)
        case _:
            return manifest


def class_conflict(manifest: Manifest, observed: Observed) -> Problem | None:
    """Return a problem if an existing claim has another storage class than the spec asks for, or else None.

    The class cannot be changed, and the operator must not delete claims. If a claim has no volume yet, the user can
    delete it, and it is created again.
    """
    name = manifest["metadata"]["name"]
    namespace = manifest["metadata"]["namespace"]
    current = observed.child("PersistentVolumeClaim", name)
    if not current or manifest["kind"] != "PersistentVolumeClaim":
        return None

    wanted_class = manifest["metadata"]["annotations"][CLASS_ANNOTATION]
    existing_class = current["metadata"].get("annotations", {}).get(CLASS_ANNOTATION, wanted_class)
    if existing_class == wanted_class:
        return None

    existing_words = _class_words(existing_class)
    if has_volume(current) and names.LABEL_GROUP in manifest["metadata"]["labels"]:
        return None  # learners that are yet to come get volumes of the new class
    if has_volume(current):
        words = f"has a volume of {existing_words}, which cannot be changed; revert the edit"
        return Problem(Reason.APPLY_REJECTED, f"PersistentVolumeClaim {name}", words)
    command = f"kubectl delete pvc {name} -n {namespace}"
    words = f"is empty and still waits for {existing_words}; to use {_class_words(wanted_class)}: {command}"
    return Problem(Reason.VOLUME_UNAVAILABLE, f"PersistentVolumeClaim {name}", words)


def _class_words(storage_class: str) -> str:
    return f"storage class {storage_class!r}" if storage_class else "the default storage class"


def blocked_by_claims(claims: list[Manifest], observed: Observed) -> bool:
    """Whether a group's claims have to be replaced by claims of another storage class, and none has a volume yet.

    Until then, the group has no StatefulSet, which would create the claims again with the old class of its templates.
    """
    if not any(class_conflict(claim, observed) for claim in claims):
        return False
    existing = [observed.child("PersistentVolumeClaim", claim["metadata"]["name"]) for claim in claims]
    return not any(claim and has_volume(claim) for claim in existing)
