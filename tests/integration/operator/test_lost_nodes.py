"""Which pods of a lost node are replaced, what the status says, and whom the controller is told to wait for."""

from datetime import timedelta

import pytest

from metisfl.api import FederationState
from metisfl.api.pods import PodsReport
from metisfl_operator.api_server.kube import KubeError
from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.world import LEARNERS

POD = "demo-b-0"
HOLD = "round 2 is on hold; waiting for b-0"
DATA = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data", "readOnly": True}}]}


def groups(**b):
    return [{"name": "a", "replicas": 2}, {"name": "b", **b}]


def is_missed(world):
    world.controller.says(FederationState.WAITING_FOR_LEARNERS, ("a-0", "a-1"), message=HOLD, waiting_for=["b-0"])


def after(world, seconds):
    world.later(seconds)
    world.reconcile()
    return world.condition("Progressing")


def place(world, pod=POD):
    """Play the scheduler. A pod on a node is only deleted after its grace period."""
    binding = {"metadata": {"name": pod}, "target": {"kind": "Node", "name": "n1"}}
    world.space.server.request("POST", f"{world.space.path('pods', pod)}/binding", binding)


def lose_node(world, pod=POD):
    """Play the node controller. Returns the pod's UID."""
    place(world, pod)
    ready = {"type": "Ready", "status": "False", "lastTransitionTime": world.clock[0].isoformat()}
    status = {"conditions": [{"type": "ContainersReady", "status": "True"}, ready]}
    return world.space.patch("pods", pod, {"status": status}, "status")["metadata"]["uid"]


def exists(world, uid, pod=POD):
    return (world.space.find("pods", pod) or {"metadata": {}})["metadata"].get("uid") == uid


def test_a_learner_without_a_volume_is_replaced_unless_it_still_works(world):
    world.start()
    uid = lose_node(world)
    is_missed(world)
    status, reason, message = after(world, 20)
    assert (status, reason, exists(world, uid)) == ("False", "NodeLost", True)
    assert message.startswith(HOLD)
    assert "node n1 is lost (noticed at 2024-05-01 10:00 UTC); the operator replaces the pod" in message
    assert world.controller.report == PodsReport(reasons={"b-0": "NodeLost"})

    world.controller.says(FederationState.TRAINING, LEARNERS)
    assert (after(world, 20)[1], exists(world, uid)) == ("Training", True)
    is_missed(world)
    after(world, 10)
    assert not exists(world, uid)


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"learnerGroups": groups(storage={})}, "has a volume"),
        ({"learnerGroups": groups(**DATA)}, "has a volume"),
        ({"security": {"tls": {"mode": "Disabled"}}}, "without TLS"),
    ],
)
def test_any_other_learner_waits_and_the_reason_outlasts_its_eviction(world, spec, why):
    world.start(**spec)
    uid = lose_node(world)
    is_missed(world)
    before = after(world, 60)
    # The operator reads pods from its cache, which keeps only some of their fields.
    world.reconciler.kube = ObjectCache(world.reconciler.kube, [world.space.name])
    assert after(world, 10) == before
    world.reconciler.kube = world.reconciler.kube.server
    world.space.delete("pods", POD)
    assert after(world, timedelta(days=36_500).total_seconds()) == before
    assert (before[1], why in before[2], exists(world, uid)) == ("NodeLost", True, True)
    assert before[2].endswith("docs/operations/alerts.md#a-node-is-lost")


def test_an_operator_that_may_not_delete_pods_does_not_promise_a_replacement(world, monkeypatch):
    def refuse(*arguments, **options):
        raise KubeError(403, "pods is forbidden")

    world.start()
    lose_node(world)
    is_missed(world)
    monkeypatch.setattr(type(world.reconciler.kube), "delete", refuse)
    _, reason, message = after(world, 60)
    assert reason == "NodeLost"
    assert "the operator lacks the permission to delete the pod, so it waits until the node returns" in message


def test_the_controller_waits_for_its_node(world):
    world.start()
    uid = lose_node(world, "demo-controller-0")
    assert after(world, 600)[:2] == world.condition("ControllerAvailable")[:2] == ("False", "NodeLost")
    assert exists(world, uid, "demo-controller-0")


def test_a_pod_that_was_still_starting_is_replaced_after_its_eviction(world):
    world.start()
    place(world)
    world.space.pod_says(POD, state={"waiting": {"reason": "ContainerCreating"}})
    evicted = {"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"}
    uid = world.space.patch("pods", POD, {"status": {"conditions": [evicted]}}, "status")["metadata"]["uid"]
    world.space.delete("pods", POD)
    is_missed(world)
    after(world, 10)
    assert exists(world, uid)
    world.clock[0] = world.clock[0].replace(year=2100)
    world.reconcile()
    assert not exists(world, uid)


@pytest.mark.parametrize(
    ("code", "reason", "failing"),
    [(4, "Error", ["b-0"]), (137, "OOMKilled", ["b-0"]), (6, "Error", []), (255, "Unknown", [])],
    ids=["its code", "its memory", "no controller", "its node has restarted"],
)
def test_a_learner_counts_as_failing_while_its_crashed_pod_can_run(world, code, reason, failing):
    world.start()
    world.space.pod_says(POD, state={"running": {}}, lastState={"terminated": {"exitCode": code, "reason": reason}})
    after(world, 10)
    assert world.controller.report.failing == failing
    lose_node(world)
    after(world, 10)
    assert world.controller.report.failing == []


@pytest.mark.parametrize(("cause", "kind", "failing"), [("Evicted", "Warning", ["b-0"]), ("Preempted", "Normal", [])])
def test_repeated_evictions_are_the_learners_fault_and_preemptions_are_not(world, cause, kind, failing):
    world.start()
    for uid in ("first", "second"):
        pod = {"kind": "Pod", "name": POD, "namespace": world.space.name, "uid": uid}
        world.space.create("events", {"metadata": {"name": uid}, "involvedObject": pod, "reason": cause, "type": kind})
    after(world, 10)
    assert world.controller.report.failing == failing


@pytest.mark.parametrize(
    ("reason", "failing", "held_up"), [("NodeLost", [], ["b-0"]), ("LearnerCodeFailed", ["b-0"], [])]
)
def test_an_aggregator_is_as_absent_as_its_group(world, reason, failing, held_up):
    world.federate(learnerGroups=groups(aggregator={"learners": 2}))
    world.reconcile()
    world.space.pods("demo-a-0", "demo-a-1", "demo-controller-0")
    world.space.pod_runs("demo-controller-0")
    world.controller.says(FederationState.TRAINING)
    stopped = {"type": "Progressing", "status": "False", "reason": reason, "message": "why", "observedGeneration": 1}
    stopped["lastTransitionTime"] = "2024-05-01T10:00:00Z"
    world.space.patch("federations", "demo-b-0", {"status": {"conditions": [stopped]}}, "status")
    after(world, 10)
    assert world.controller.report == PodsReport(failing=failing, held_up=held_up, reasons={"b-0": reason})


def test_the_autoscaler_may_evict_the_controller(world):
    world.start(controller={"volumes": [{"name": "own", "emptyDir": {}}]})
    pod = world.space.get("pods", "demo-controller-0")
    allowed = pod["metadata"]["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"]
    assert allowed.split(",") == ["metisfl-scratch", "own"]
