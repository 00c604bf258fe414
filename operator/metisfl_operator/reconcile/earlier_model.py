"""Requests the controller of the federation in `spec.initialModel.federation`, and waits for it if there is none."""

from __future__ import annotations

from datetime import datetime

from metisfl.federation.controller_requests import new_request
from metisfl.spec import KIND, Federation
from metisfl.spec.status import ConditionStatus, ConditionType, FederationStatus
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.ending import Ending
from metisfl_operator.reconcile.observe import Observed, read_status
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest, Owner


def needs_earlier_model(federation: Federation, status: FederationStatus) -> bool:
    """Whether the federation has yet to fetch its initial model from another one."""
    spec = federation.spec
    has_model = status.global_model is not None or spec.controller.storage.existing_claim is not None
    return spec.initial_model.federation is not None and not has_model


def earlier_model_problem(
    kube: Kube, owner: Owner, federation: Federation, observed: Observed, previous: FederationStatus, now: datetime
) -> Problem | None:
    """Return the problem that keeps pods from starting while the initial model cannot be fetched, or None.

    The model comes from an earlier federation. If that one has ended, this also asks for its controller to be started.
    Raises KubeError.
    """
    name = federation.spec.initial_model.federation
    if name is None or not needs_earlier_model(federation, previous):
        return None
    earlier = kube.peek(KIND, owner.namespace, name)
    if earlier is None:
        return None

    _request_controller(kube, earlier, now)
    available = find(read_status(earlier).conditions, ConditionType.CONTROLLER_AVAILABLE)
    if observed.pods or available is None or available.status == ConditionStatus.TRUE:
        return None

    match available.reason:
        case Reason.EXPIRED:
            words = "waiting for its controller to start again"
        case Reason.SUSPENDED:
            words = f"it is suspended; resume it with: metisfl resume {name} -n {owner.namespace}"
        case _:
            words = f"waiting for its controller: {available.message}"
    return Problem(Reason.INITIAL_MODEL_UNAVAILABLE, f"Federation {name} has the initial model", words)


def _request_controller(kube: Kube, earlier: Manifest, now: datetime) -> None:
    """Annotate the Federation `earlier`, if it has ended, so that the operator runs its controller."""
    request = new_request(earlier, now)
    if request and Ending.of(None, read_status(earlier)) is not None:
        meta = {key: earlier["metadata"][key] for key in ("name", "namespace")}
        kube.overwrite({"kind": KIND, "metadata": {**meta, "annotations": request}})
