"""Stops the pods that were admitted, and confirms that they are gone.

The quota does not count pods that stop because their Federation or its Workload was deleted, or pods that are still
terminating a minute after their grace period.
"""

from __future__ import annotations

from datetime import datetime

from metisfl.spec import KIND
from metisfl.spec.status import ConditionType
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.kueue.placement import LABEL_QUOTA
from metisfl_operator.reconcile.observe import owned_by, read_status
from metisfl_operator.resources.metadata import Owner

_LEARNERS = f",{names.LABEL_COMPONENT}={names.LEARNER}"


def stop(kube: Kube, owner: Owner, *, only_learners: bool = False) -> None:
    """For a pass that cannot apply the desired objects. It changes nothing but replicas and the suspension of groups,
    which then stop their own pods. Raises KubeError."""
    selector = f"{names.LABEL_FEDERATION}={owner.name},{LABEL_QUOTA}{_LEARNERS if only_learners else ''}"
    changes = [("StatefulSet", "replicas", 0), *([] if only_learners else [(KIND, "suspend", True)])]
    for kind, key, value in changes:
        for each in kube.search(kind, owner.namespace, selector):
            if owned_by(each, owner) and each["spec"].get(key) != value:
                meta = {"name": each["metadata"]["name"], "namespace": owner.namespace}
                kube.overwrite({"kind": kind, "metadata": meta, "spec": {key: value}})


def has_stopped(kube: Kube, owner: Owner, now: datetime, *, only_learners: bool = False) -> bool:
    """Asks the API server, in the order in which objects create each other, because the cache may lag."""
    selector = f"{LABEL_QUOTA}={owner.name}"
    for group in () if only_learners else kube.search(KIND, owner.namespace, selector):
        seen = (c.observed_generation for c in read_status(group).conditions if c.type == ConditionType.PROGRESSING)
        if not group["spec"].get("suspend") or next(seen, 0) < group["metadata"]["generation"]:
            return False
    selector += _LEARNERS if only_learners else ""
    for each in kube.search("StatefulSet", owner.namespace, selector):
        if each["spec"]["replicas"] or each["status"].get("observedGeneration", 0) < each["metadata"]["generation"]:
            return False
    return all(pods.not_terminated(pod, now) for pod in kube.search("Pod", owner.namespace, selector))
