"""Notices that the controller's volume no longer holds what the status reports, so that a federation never trains again
and reports another model as its result without being asked to.

The loss is recorded in the condition ControllerAvailable. It holds until `spec.retryRequestedAt` changes, which
`metisfl retry` and `metisfl restore` do. The federation then continues with whatever its claim holds.
"""

from dataclasses import replace
from uuid import uuid4

from metisfl.api import FederationDocument
from metisfl.spec import KIND, Federation
from metisfl.spec.status import ConditionType, FederationStatus
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.desired import earlier_plan
from metisfl_operator.reconcile.editions import is_retried, was_continued
from metisfl_operator.reconcile.ending import Ending, without_ending
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.ownership import note_restore
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.claim import HOLDER_ANNOTATION, PLAN_ANNOTATION, claim_name, volume_claim
from metisfl_operator.resources.groups import INSTANCE_ANNOTATION
from metisfl_operator.resources.metadata import Owner

_CLAIM = "PersistentVolumeClaim"


def detect_lost_state(kube: Kube, situation: Situation) -> Situation:
    """Enter the stage STATE_LOST if the controller's state is lost. Raises KubeError."""
    loss = _recorded_loss(situation.previous) or _new_loss(kube, situation)
    if loss is None:
        return situation
    return replace(situation, stage=Lifecycle.STATE_LOST, loss=loss, observed=situation.observed.without_controller())


def is_loss_accepted(situation: Situation) -> bool:
    """Whether a retry was requested after the status reported the loss."""
    return _recorded_loss(situation.previous) is not None and is_retried(situation)


def start_over(kube: Kube, situation: Situation) -> FederationStatus:
    """Prepare the federation to continue with whatever its claim holds.

    Returns the status without the parts that described the lost state. Raises KubeError.
    """
    owner = situation.owner
    federation = situation.federation
    note_restore(kube, owner, federation)
    if federation.spec.controller.storage.existing_claim is None:
        _take_over_claim(kube, owner, federation, situation.observed)
    if federation.spec.parent is not None:
        # The aggregator's key was on the volume, and the parent lets each instance enrol with one key only.
        meta = {"name": owner.name, "namespace": owner.namespace, "annotations": {INSTANCE_ANNOTATION: str(uuid4())}}
        kube.overwrite({"kind": KIND, "metadata": meta})
    conditions = without_ending(situation.previous).conditions
    return FederationStatus(conditions=[condition for condition in conditions if condition.reason != Reason.STATE_LOST])


def _recorded_loss(status: FederationStatus) -> Judgement | None:
    available = find(status.conditions, ConditionType.CONTROLLER_AVAILABLE)
    if available is None or available.reason != Reason.STATE_LOST:
        return None
    return Judgement(False, Reason.STATE_LOST, available.message)


def _new_loss(kube: Kube, situation: Situation) -> Judgement | None:
    """Return the condition that reports a loss, or None. A federation that has no results yet has no state to lose."""
    if not _has_results(situation.federation, situation.previous):
        return None
    name = claim_name(situation.owner.name, situation.federation)
    # The server is asked as well, because the cache only holds claims that have the operator's label.
    if situation.observed.child(_CLAIM, name) is None and kube.get(_CLAIM, situation.owner.namespace, name) is None:
        return _loss(situation, "was deleted")
    if _replaces_initial_model(situation):
        return None
    if situation.document is not None and _is_another_run(situation.document, situation.previous):
        return _loss(situation, "has an empty or a different volume")
    return None


def _replaces_initial_model(situation: Situation) -> bool:
    """Return whether the run was continued without a finished round, so that its controller discards version 0."""
    model = situation.previous.global_model
    is_untrained = model is not None and model.version == 0 and situation.federation.spec.kind.facts.has_rounds
    return is_untrained and was_continued(situation)


def _has_results(federation: Federation, status: FederationStatus) -> bool:
    """Return whether the status reports a model, or the results of statistics or analyses.

    The end of a group says nothing, because it is copied from the parent.
    """
    if status.global_model is not None:
        return True
    if federation.spec.kind.facts.has_model or federation.spec.parent is not None:
        return False
    ending = Ending.of(None, status)
    return ending is not None and ending.complete


def _is_another_run(document: FederationDocument, status: FederationStatus) -> bool:
    """Return whether the controller reports another run. An earlier snapshot of its volume has the same start time."""
    if status.global_model is None:
        return not document.state.final
    if document.global_model is None:
        return True
    if status.global_model.version == 0 or status.start_time is None:
        return False
    return document.start_time is None or document.start_time.replace(microsecond=0) != status.start_time


def _loss(situation: Situation, what_happened: str) -> Judgement:
    """Return the condition that says what was lost and how to continue. `what_happened` describes the claim."""
    owner = situation.owner
    status = situation.previous
    claim = claim_name(owner.name, situation.federation)
    lost = f"version {status.global_model.version} of the model is" if status.global_model else "the results are"
    sentences = [f"{_CLAIM} {claim} {what_happened}, so {lost} lost, and all pods are stopped"]
    if situation.federation.spec.parent is None:
        restore = f"metisfl restore ARCHIVE -n {owner.namespace}"
        sentences.append(f"To continue from an archive, delete the claim if it exists, and run `{restore}`")
    retry = f"metisfl retry {owner.name} -n {owner.namespace}"
    sentences.append(f"To continue with what the claim holds, or else from the beginning, run `{retry}`")
    if status.privacy is not None:
        sentences.append(f"The epsilon of {status.privacy.epsilon} that was spent may then be missing from the status")
    return Judgement(False, Reason.STATE_LOST, ". ".join(sentences))


def _take_over_claim(kube: Kube, owner: Owner, federation: Federation, observed: Observed) -> None:
    """Become the owner or holder of a claim that somebody has created from an archive or a snapshot."""
    claim = kube.get(_CLAIM, owner.namespace, claim_name(owner.name, federation))
    if claim is None:
        return
    annotations = claim["metadata"].get("annotations", {})
    if claim["metadata"].get("ownerReferences") or HOLDER_ANNOTATION in annotations:
        return
    spec = federation.spec
    # It may hold a model, which only its controller can tell.
    retain = spec.parent is None and spec.controller.storage.retain is not False
    meta = volume_claim(owner, federation, earlier_plan(federation, observed, owner), retain=retain)["metadata"]
    if PLAN_ANNOTATION in annotations:
        meta["annotations"][PLAN_ANNOTATION] = annotations[PLAN_ANNOTATION]
    kube.overwrite({"kind": _CLAIM, "metadata": meta})
