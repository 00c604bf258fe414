"""Stops the pods that were admitted, and confirms that they are gone.

The quota does not count pods that stop because their Federation or its Workload was deleted, or pods that are still
terminating a minute after their grace period.
"""

from datetime import datetime

from metisfl.spec import KIND
from metisfl.spec.status import ConditionType
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.kueue.placement import LABEL_QUOTA
from metisfl_operator.reconcile.observe import owned_by, read_status
from metisfl_operator.resources.metadata import Manifest, Owner

_LEARNERS = f",{names.LABEL_COMPONENT}={names.LEARNER}"


def stop(kube: Kube, owner: Owner, *, only_learners: bool = False) -> None:
    """Stop the pods in a pass that cannot apply the desired objects.

    It changes nothing but replicas and the suspension of groups, which then stop their own pods. Raises KubeError.
    """
    selector = f"{names.LABEL_FEDERATION}={owner.name},{LABEL_QUOTA}"
    changes: list[tuple[str, str, int]] = [("StatefulSet", "replicas", 0)]
    if only_learners:
        selector += _LEARNERS
    else:
        changes.append((KIND, "suspend", True))
    for kind, key, value in changes:
        for manifest in kube.search(kind, owner.namespace, selector):
            if owned_by(manifest, owner) and manifest["spec"].get(key) != value:
                meta = {"name": manifest["metadata"]["name"], "namespace": owner.namespace}
                kube.overwrite({"kind": kind, "metadata": meta, "spec": {key: value}})


def has_stopped(kube: Kube, owner: Owner, now: datetime, *, only_learners: bool = False) -> bool:
    """Return whether the pods are gone, and nothing is about to create them.

    It asks the API server, in the order in which objects create each other, because the cache may lag.
    """
    selector = f"{LABEL_QUOTA}={owner.name}"
    if only_learners:
        selector += _LEARNERS
    elif not all(map(_is_suspended, kube.search(KIND, owner.namespace, selector))):
        return False

    for stateful_set in kube.search("StatefulSet", owner.namespace, selector):
        if stateful_set["spec"]["replicas"]:
            return False
        if stateful_set["status"].get("observedGeneration", 0) < stateful_set["metadata"]["generation"]:
            return False

    # A pod that is still terminating long after its grace period counts as gone.
    return all(pods.not_terminated(pod, now) for pod in kube.search("Pod", owner.namespace, selector))


def _is_suspended(group: Manifest) -> bool:
    """Return whether a group's Federation is suspended, and a pass has seen that."""
    conditions = read_status(group).conditions
    observed_generations = (
        condition.observed_generation for condition in conditions if condition.type == ConditionType.PROGRESSING
    )
    return bool(group["spec"].get("suspend") and next(observed_generations, 0) >= group["metadata"]["generation"])
