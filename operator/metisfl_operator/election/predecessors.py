"""Finds operators of releases before 0.5.0. They elect no leader, and a rolling update starts their successor first."""

from __future__ import annotations

from metisfl.variables import OperatorVariable
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.resources.metadata import Manifest

_OPERATORS = "app.kubernetes.io/name=metisfl-operator"
_INSTANCE = "app.kubernetes.io/instance"


def predecessors(kube: Kube, namespace: str, own_pod: str) -> list[str]:
    """Return the pods of this installation that may act without the Lease. Raises KubeError."""
    try:
        pods = {pod["metadata"]["name"]: pod for pod in kube.list("Pod", namespace, labels=_OPERATORS)}
    except KubeError as error:
        # Unless the chart grants this permission, it keeps the strategy Recreate, with which no earlier pod is left.
        if error.code == 403:
            return []
        raise
    if own_pod not in pods:
        return []
    instance = pods[own_pod]["metadata"]["labels"].get(_INSTANCE)
    return [
        name
        for name, pod in pods.items()
        if pod["metadata"]["labels"].get(_INSTANCE) == instance and _may_act_without_lease(pod)
    ]


def _may_act_without_lease(pod: Manifest) -> bool:
    variables = {variable["name"] for each in pod["spec"]["containers"] for variable in each.get("env", ())}
    has_ended = pod.get("status", {}).get("phase") in ("Succeeded", "Failed")
    return OperatorVariable.LEASE not in variables and not has_ended
