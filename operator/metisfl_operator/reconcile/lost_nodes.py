"""Replaces the learners of a lost node where that is safe, and says why other pods wait.

A StatefulSet only replaces a pod after its node has confirmed the end, which a dead node never does. Deleting the pod
by force skips that, so the old process may still run, and return. That is harmless if both of these hold:

- The pod has no volume that two processes could write to. Learners that spend a privacy budget always have one.
- TLS is on. When the new pod enrols, the controller revokes the old one's certificate.
"""

import logging
from dataclasses import replace
from datetime import timedelta

from metisfl_operator import names
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest

log = logging.getLogger(__name__)

PATIENCE = timedelta(seconds=30)
"""How long a lost node may take to return. Kubernetes has already waited for 40 to 50 seconds."""

_MANUAL = "docs/operations/alerts.md#a-node-is-lost"
_NO_PERMISSION = "the operator lacks the permission to delete the pod"
_VOLUMES_OF_THE_POD = {"emptyDir", "configMap", "secret", "projected", "downwardAPI", "image"}


def replace_lost_learners(kube: Kube, situation: Situation) -> Situation:
    """Delete the pods that can be replaced. A learner that still reaches its controller keeps its pod."""
    document = situation.document
    if document is None:
        return situation
    owner = situation.owner
    undeleted = {}
    connected = {learner.id for learner in (*document.learners, *document.evaluators) if learner.connected}
    for pod in situation.observed.pods_of(names.LEARNER):
        lost_at = pods.node_lost_at(pod, situation.now)
        is_deleted = pod["metadata"].get("deletionGracePeriodSeconds") == 0
        if lost_at is None or situation.now < lost_at + PATIENCE or is_deleted:
            continue
        if _obstacle(pod, situation) or pods.learner_id(pod, owner.name) in connected:
            continue
        where = f"{owner.namespace}/{pods.name_of(pod)}"
        try:
            kube.delete({**pod, "kind": "Pod"}, force=True)
        except KubeError as error:
            log.warning("%s: its node is lost, and it cannot be deleted: %s", where, error)
            undeleted[pods.name_of(pod)] = _NO_PERMISSION if error.code == 403 else "the pod could not be deleted"
        else:
            log.info("%s: deleted, because node %s is lost", where, pod["spec"].get("nodeName"))
    return replace(situation, undeleted=undeleted)


def with_outlook(problem: Problem, pod: Manifest, situation: Situation) -> Problem:
    """Add to the problem of a lost node what happens to the pod next. Other problems are returned as they are."""
    if problem.reason is not Reason.NODE_LOST:
        return problem
    outlook = "the operator replaces the pod"
    if obstacle := _obstacle(pod, situation) or situation.undeleted.get(pods.name_of(pod)):
        outlook = f"{obstacle}, so it waits until the node returns or is declared to be off"
    return replace(problem, words=f"{problem.words}; {outlook}; see {_MANUAL}")


def _obstacle(pod: Manifest, situation: Situation) -> str:
    """Return why a pod must not be replaced while it may still run, or an empty string."""
    if any(volume.keys().isdisjoint(_VOLUMES_OF_THE_POD) for volume in pod["spec"]["volumes"]):
        return "the pod has a volume"
    if not situation.federation.spec.security.tls.enabled:
        return "without TLS, the controller could not tell the pod from a replacement"
    return ""
