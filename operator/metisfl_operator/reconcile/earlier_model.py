"""Waits for the controller of the federation in `spec.initialModel.federation`, if that has none."""

from __future__ import annotations

from metisfl.federation.names import keep_controller_command
from metisfl.spec import KIND, Federation
from metisfl.spec.status import ConditionStatus, ConditionType, FederationStatus
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.observe import Observed, read_status
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Owner


def earlier_model_problem(
    kube: Kube, owner: Owner, federation: Federation, observed: Observed, previous: FederationStatus
) -> Problem | None:
    """Why no pod should start yet; None if the model can be fetched, or is not needed. Raises KubeError."""
    spec, name = federation.spec, federation.spec.initial_model.federation
    if name is None or observed.pods or previous.global_model or spec.controller.storage.existing_claim:
        return None
    earlier = kube.peek(KIND, owner.namespace, name)
    available = find(read_status(earlier).conditions, ConditionType.CONTROLLER_AVAILABLE) if earlier else None
    if available is None or available.status == ConditionStatus.TRUE:
        return None
    match available.reason:
        case Reason.EXPIRED:
            command = keep_controller_command(name, owner.namespace)
            words = f"its controller was removed after ttlSecondsAfterFinished; start it again with: {command}"
        case Reason.SUSPENDED:
            words = f"it is suspended; resume it with: metisfl resume {name} -n {owner.namespace}"
        case _:
            words = f"waiting for its controller: {available.message}"
    return Problem(Reason.INITIAL_MODEL_UNAVAILABLE, f"Federation {name} has the initial model", words)
