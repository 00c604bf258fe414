"""Follows the queue for a federation whose spec cannot be applied, and may not even be readable.

A waiting federation whose spec becomes invalid leaves the queue. A running one keeps its quota until it is preempted or
suspended.
"""

from datetime import datetime

from metisfl.spec.status import ConditionStatus, ConditionType
from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.kueue.stopping import has_stopped, stop
from metisfl_operator.reconcile.kueue.workload import WORKLOAD, Workload, name_of
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.problem import Judgement
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest, Owner


def while_blocked(
    kube: Kube, owner: Owner, manifest: Manifest, reason: Reason, problem: str, now: datetime
) -> Judgement | None:
    """Update the Workload of a federation whose spec cannot be applied, and return the condition Queued.

    Returns None if the federation has no queue. Raises KubeError.

    A mistake in an edit does not stop pods that are admitted. Otherwise, the federation leaves the queue, because it
    could not use any quota.
    """
    queued = find(read_status(manifest).conditions, ConditionType.QUEUED)
    if queued is None:
        return None
    unchanged = Judgement(queued.status == ConditionStatus.TRUE, queued.reason, queued.message)
    if queued.reason in (Reason.QUEUE_IGNORED, Reason.NO_QUOTA_NEEDED):
        return unchanged

    # Leave admitted pods running.
    workload_manifest = kube.get(WORKLOAD, owner.namespace, name_of(owner))
    workload = None if workload_manifest is None else Workload(workload_manifest)
    is_admitted = workload is not None and workload.is_admitted and queued.reason == Reason.ADMITTED
    if is_admitted and not manifest["spec"].get("suspend"):
        controller = kube.get("StatefulSet", owner.namespace, names.controller_name(owner.name))
        if controller and controller["spec"]["replicas"]:
            return unchanged

    # Stop the pods, and give up the quota once they are gone.
    stop(kube, owner)
    if not has_stopped(kube, owner, now):
        return Judgement(True, Reason.RELEASING_QUOTA, f"The pods stop and free their quota: {problem}")
    if workload and workload.is_active:
        kube.delete(workload.manifest)
    elif workload and workload.has_quota and workload.holds("Evicted"):
        # A deactivated Workload is kept and only gives up its quota, because a new one would be active again.
        kube.merge_status(workload.released(now))
    return Judgement(True, reason, f"No quota is requested until this is corrected: {problem}")
