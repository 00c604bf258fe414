"""The claim for the controller's volume with checkpoints and history. It is kept at least until the Federation is
deleted."""

from metisfl.federation.names import PLAN_ANNOTATION as PLAN_ANNOTATION
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import API_GROUP, Federation
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata
from metisfl_operator.resources.volume import claim_spec, class_annotation

HOLDER_ANNOTATION = f"{API_GROUP}/held-by"


def holder(owner: Owner) -> str:
    """Return the value of HOLDER_ANNOTATION that identifies this federation."""
    return f"{owner.name}/{owner.uid}"


def holder_annotations(owner: Owner, plan: PartitionPlan) -> dict[str, str]:
    """Annotations on a claim that a federation uses but does not own, so that it is not deleted with the federation."""
    return {PLAN_ANNOTATION: plan.text(), HOLDER_ANNOTATION: holder(owner)}


def has_holder(claim: Manifest, owner: Owner) -> bool:
    return bool(claim["metadata"].get("annotations", {}).get(HOLDER_ANNOTATION) == holder(owner))


def claim_name(federation_name: str, federation: Federation) -> str:
    return federation.spec.controller.storage.existing_claim or names.controller_name(federation_name)


def volume_claim(owner: Owner, federation: Federation, plan: PartitionPlan, *, retain: bool = False) -> Manifest:
    """Return the claim for the controller's volume. With `retain`, it has no owner, and outlasts the Federation.

    The operator creates it, because a claim from a StatefulSet's template would not be deleted with its owner. The plan
    is stored here, because this object exists exactly as long as the model that was trained with it.
    """
    name = names.controller_name(owner.name)
    meta = metadata(owner, name, names.labels(owner.name, names.CONTROLLER))
    storage = federation.spec.controller.storage
    annotations = {PLAN_ANNOTATION: plan.text()}
    if retain:
        del meta["ownerReferences"]
        # Without this, Argo CD would treat the claim as a leftover of its application, and delete it.
        del meta["labels"][names.LABEL_INSTANCE]
        annotations = holder_annotations(owner, plan)
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {**meta, "annotations": annotations | class_annotation(storage.storage_class_name)},
        "spec": claim_spec(storage.size, storage.storage_class_name),
    }
