"""Continues from an existing volume: `spec.controller.storage.existingClaim`."""

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import KIND
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile.observe import owned_by
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.claim import HOLDER_ANNOTATION, has_holder, holder_annotations
from metisfl_operator.resources.metadata import Manifest, Owner


def adopt(kube: Kube, situation: Situation, plan: PartitionPlan) -> Problem | None:
    """Mark the spec's `existingClaim`, if any, as used by this federation, and store the partition plan on it.

    The claim is otherwise not changed, and never deleted. Returns the problem if the claim cannot be used. Raises
    KubeError if the API server does not respond.
    """
    owner = situation.owner
    name = situation.federation.spec.controller.storage.existing_claim
    if name is None:
        return None
    claim = situation.observed.child("PersistentVolumeClaim", name)
    subject = f"PersistentVolumeClaim {name}"
    if claim is None:
        return Problem(
            Reason.VOLUME_UNAVAILABLE, subject, "is set in controller.storage.existingClaim but does not exist"
        )
    if other_holder := _other_holder(kube, owner, claim):
        return Problem(
            Reason.NAME_CONFLICT,
            subject,
            f"is used by Federation {other_holder}; first set its controller.storage.retain to true and delete it, "
            "which destroys its certificates and its learners' volumes",
        )

    annotations = holder_annotations(owner, plan)
    if annotations.items() <= claim["metadata"].get("annotations", {}).items():
        return None

    # A claim that an earlier release has stored may have this label, on which tools that prune would act.
    labels = {names.LABEL_INSTANCE: None}
    meta = {"name": name, "namespace": owner.namespace, "annotations": annotations, "labels": labels}
    try:
        kube.overwrite({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta})
    except KubeError as error:
        if not error.rejected:
            raise
        return Problem(Reason.APPLY_REJECTED, subject, str(error))
    return None


def _other_holder(kube: Kube, owner: Owner, claim: Manifest) -> str:
    """The name of another federation that uses this claim; empty if it is free or belongs to this federation."""
    if has_holder(claim, owner) or owned_by(claim, owner):
        return ""
    for reference in claim["metadata"].get("ownerReferences", []):
        if reference.get("kind") == KIND:
            return str(reference["name"])

    # The annotation has the form NAME/UID. It only counts if that Federation still exists.
    name, _, uid = claim["metadata"].get("annotations", {}).get(HOLDER_ANNOTATION, "").partition("/")
    holder = kube.get(KIND, owner.namespace, name) if name else None
    return name if holder is not None and holder["metadata"]["uid"] == uid else ""
