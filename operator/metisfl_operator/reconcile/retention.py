"""Decides whether the controller's volume outlasts its Federation."""

from metisfl.spec.status import ConditionStatus
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile.conditions import model_delivered
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.observe import owned_by
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.claim import HOLDER_ANNOTATION, has_holder, holder
from metisfl_operator.resources.metadata import Manifest

_CLAIM = "PersistentVolumeClaim"


def retains_volume(situation: Situation) -> bool:
    """Return `controller.storage.retain` or, if that is not set, whether the volume has the only copy of a model."""
    spec = situation.federation.spec
    if spec.controller.storage.retain is not None:
        return spec.controller.storage.retain
    if spec.parent is not None:
        return False  # The parent has the result.
    claim = _own_claim(situation)
    if situation.document is None and claim is not None and has_holder(claim, situation.owner):
        return True  # Only the controller knows what the volume holds, because a restored Federation has no status.
    return _has_trained_model(situation) and not _is_delivered(situation)


def update_claim_owner(kube: Kube, situation: Situation, *, retain: bool) -> None:
    """Change the federation from the claim's owner to its holder, or back. Raises KubeError.

    Applying the claim is not enough, because that does not remove what a takeover has patched in.
    """
    owner = situation.owner
    claim = _own_claim(situation)
    if claim is None:
        return
    others = [each for each in claim["metadata"].get("ownerReferences", []) if each.get("uid") != owner.uid]
    meta: Manifest = {"name": claim["metadata"]["name"], "namespace": owner.namespace}
    if retain and owned_by(claim, owner):
        meta["ownerReferences"] = others or None
        meta["annotations"] = {HOLDER_ANNOTATION: holder(owner)}
        meta["labels"] = {names.LABEL_INSTANCE: None}
    elif not retain and has_holder(claim, owner):
        meta["ownerReferences"] = [*others, owner.reference()]
        meta["annotations"] = {HOLDER_ANNOTATION: None}
    else:
        return
    try:
        kube.overwrite({"kind": _CLAIM, "metadata": meta})
    except KubeError as error:
        if not error.rejected:  # Otherwise, applying the claim reports it.
            raise


def _own_claim(situation: Situation) -> Manifest | None:
    """Return the claim that the operator has created for the controller, if there is one."""
    if situation.federation.spec.controller.storage.existing_claim is not None:
        return None
    return situation.observed.child(_CLAIM, names.controller_name(situation.owner.name))


def _has_trained_model(situation: Situation) -> bool:
    model = (situation.document or situation.previous).global_model
    return model is not None and model.version > 0


def _is_delivered(situation: Situation) -> bool:
    """Return whether the run is complete, and `spec.output` has its result."""
    ending = Ending.of(situation.document, situation.previous)
    is_complete = ending is not None and ending.complete
    return is_complete and any(condition.status == ConditionStatus.TRUE for condition in model_delivered(situation))
