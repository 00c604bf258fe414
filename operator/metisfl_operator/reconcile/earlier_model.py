"""Requests the controller of the federation in `spec.initialModel.federation`, and waits for it if there is none."""

from datetime import datetime

from metisfl.federation.controller_requests import new_request
from metisfl.spec import KIND
from metisfl.spec.status import ConditionStatus, ConditionType
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest


def needs_earlier_model(situation: Situation) -> bool:
    """Whether the federation has yet to fetch its initial model from another one."""
    spec = situation.federation.spec
    has_model = situation.previous.global_model is not None or spec.controller.storage.existing_claim is not None
    return spec.initial_model.federation is not None and not has_model


def earlier_model_problem(kube: Kube, situation: Situation) -> Problem | None:
    """Return the problem that keeps pods from starting while the initial model cannot be fetched, or None.

    The model comes from an earlier federation. If that one has ended, this also asks for its controller to be started.
    Raises KubeError.
    """
    namespace = situation.owner.namespace
    name = situation.federation.spec.initial_model.federation
    if name is None or not needs_earlier_model(situation):
        return None
    earlier = kube.peek(KIND, namespace, name)
    if earlier is None:
        return None

    _request_controller(kube, earlier, situation.now)
    available = find(read_status(earlier).conditions, ConditionType.CONTROLLER_AVAILABLE)
    if situation.observed.pods or available is None or available.status == ConditionStatus.TRUE:
        return None

    match available.reason:
        case Reason.EXPIRED:
            words = "waiting for its controller to start again"
        case Reason.SUSPENDED:
            words = f"it is suspended; resume it with: metisfl resume {name} -n {namespace}"
        case _:
            words = f"waiting for its controller: {available.message}"
    return Problem(Reason.INITIAL_MODEL_UNAVAILABLE, f"Federation {name} has the initial model", words)


def _request_controller(kube: Kube, earlier: Manifest, now: datetime) -> None:
    """Annotate the Federation `earlier`, if it has ended, so that the operator runs its controller."""
    request = new_request(earlier, now)
    if request and Ending.of(None, read_status(earlier)) is not None:
        meta = {key: earlier["metadata"][key] for key in ("name", "namespace")}
        kube.overwrite({"kind": KIND, "metadata": {**meta, "annotations": request}})
