"""Each wait has a cause in the status, and spec.startDeadlineSeconds ends it."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from metisfl.api import FederationState, LearnerDocument, RoundProgress
from tests.integration.operator.world import PODS
from tests.support.no_masks import NO_MASKS


@pytest.mark.parametrize(("cause", "kind"), [("Evicted", "Warning"), ("Preempted", "Normal")])
def test_a_learner_that_is_evicted_again_and_again_is_a_problem(world, cause, kind):
    world.start()
    for uid in ("first", "second"):
        pod = {"kind": "Pod", "name": "demo-a-1", "namespace": world.space.name, "uid": uid}
        said = {"reason": cause, "type": kind, "message": "Pod ephemeral local storage usage exceeds 20Mi."}
        world.space.create("events", {"metadata": {"name": uid}, "involvedObject": pod, **said})
    for began, reason in ((world.clock[0], "Evicted"), (datetime(2100, 1, 1, tzinfo=UTC), "Training")):
        world.controller.says(FederationState.TRAINING, round=RoundProgress(number=1, started_at=began))
        world.reconcile()
        assert world.condition("Progressing")[1] == reason
        assert world.condition("Warnings")[2].startswith("Evicted (demo-a-1): evicted 2 times: Pod ephemeral")


@pytest.mark.parametrize(
    ("name", "cause", "reason"),
    [("demo-a-1", "OutOfnvidia.com/gpu", "RejectedByNode"), ("demo-controller-0", "Evicted", "Evicted")],
)
def test_a_pod_that_nodes_keep_rejecting_is_named_also_after_the_start(world, name, cause, reason):
    def after(seconds):
        world.later(seconds)
        world.reconcile()
        return world.condition("Progressing")

    world.start()
    world.controller.says(FederationState.WAITING_FOR_LEARNERS, ("a-0", "b-0"), start_time=world.clock[0])
    after(10)
    world.space.pod_says(name, state={"waiting": {"reason": "ContainerCreating"}})
    for uid in ("first", "second"):
        assert after(10)[0] == "True"
        pod = {"kind": "Pod", "name": name, "namespace": world.space.name, "uid": uid}
        said = {"reason": cause, "type": "Warning", "message": "No room", "lastTimestamp": world.clock[0].isoformat()}
        world.space.create("events", {"metadata": {"name": uid}, "involvedObject": pod, **said})
    assert after(10)[:2] == ("False", reason)
    assert "2 times: No room" in world.condition("Progressing")[2]
    # Most of the time, such a pod is being deleted or does not exist.
    world.space.create("resourcequotas", {"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}})
    world.space.patch("resourcequotas", "none", {"status": {"hard": {"pods": "0"}, "used": {"pods": "4"}}}, "status")
    world.space.delete("pods", name)
    assert after(10)[:2] == ("False", reason)
    assert after(120)[1] != reason


def test_a_pod_that_its_node_does_not_end_is_named(world):
    world.start()
    world.space.patch("pods", "demo-controller-0", {"metadata": {"finalizers": ["example.test/stopping"]}})
    world.space.delete("pods", "demo-controller-0")
    meta = world.space.get("pods", "demo-controller-0")["metadata"]
    world.clock[0] = datetime.fromisoformat(meta["deletionTimestamp"])
    for seconds, reason in ((0, "Starting"), (61, "NotTerminated")):
        world.later(seconds)
        world.reconcile()
        assert world.condition("ControllerAvailable")[1] == reason
    assert "example.test/stopping" in world.condition("Progressing")[2]
    world.space.patch("pods", "demo-controller-0", {"metadata": {"finalizers": None}})


def test_one_missed_answer_after_a_restart_of_the_operator_does_not_exceed_the_start_deadline(world):
    world.federate(startDeadlineSeconds=100)
    world.reconcile()
    world.space.pods(*PODS)
    world.space.pod_runs("demo-controller-0")
    world.later(5000)
    world.reconciler = replace(world.reconciler)
    world.reconcile()
    world.controller.says(FederationState.TRAINING, start_time=world.clock[0])
    world.later()
    world.reconcile()
    assert world.condition("Progressing")[:2] == ("True", "Training")


def test_a_scheduler_that_does_not_run_is_named(world):
    world.federate(controller={"schedulerName": "volcano"})
    world.reconcile()
    world.space.pods(*PODS)
    world.clock[0] = datetime.fromisoformat(
        world.space.get("pods", "demo-controller-0")["metadata"]["creationTimestamp"]
    )
    world.reconcile()
    assert world.condition("ControllerAvailable")[1] == "Starting"
    world.later(30)
    world.reconcile()
    assert world.condition("Progressing")[:2] == ("False", "NotScheduled")
    assert "the scheduler volcano" in world.condition("Progressing")[2]


@pytest.mark.parametrize(("has_joined", "reason"), [(True, "SitesAway"), (False, "WaitingForSites")])
def test_only_a_site_that_has_never_joined_needs_a_bundle(world, has_joined, reason):
    world.federate(learnerGroups=[{"name": "clinic", "external": True, "maxLearners": 1}], **NO_MASKS)
    world.reconcile()
    world.space.pods("demo-controller-0")
    world.space.pod_runs("demo-controller-0")
    site = LearnerDocument(
        id="clinic-0", group="clinic", connected=False, activity="Left", state="Paused", contributions=2
    )
    world.controller.says(FederationState.TRAINING, learners=[site] * has_joined)
    world.reconcile()
    _, found, message = world.condition("LearnersReady")
    assert (found, "is now paused" in message, "metisfl bundle" in message) == (reason, has_joined, not has_joined)


def test_the_start_deadline_fails_a_federation_until_it_is_retried(world):
    def after(seconds):
        world.later(seconds)
        world.reconcile()
        return world.condition("Failed")[:2]

    world.federate(startDeadlineSeconds=100, suspend=True)
    after(0)
    world.edit(suspend=False)
    assert after(500) == after(99) == ("False", "NotFailed")
    world.space.pods(*PODS)
    assert after(1) == ("True", "StartDeadlineExceeded")
    assert "The controller's pod is starting" in world.condition("Failed")[2]
    world.edit(termination={"maxRounds": 7})
    assert after(10) == ("True", "StartDeadlineExceeded")
    world.space.pods()

    world.edit(retryRequestedAt="1")
    assert after(10) == after(99) == ("False", "NotFailed")
    world.space.pods(*PODS)
    world.space.pod_runs("demo-controller-0")
    world.controller.says(FederationState.TRAINING, start_time=world.clock[0])
    assert after(500) == ("False", "NotFailed")
    world.space.delete("pods", "demo-controller-0")
    assert after(500) == ("False", "NotFailed")


@pytest.mark.parametrize(("cause", "verb"), [("Evicted", "evicted"), ("OutOfcpu", "rejected by a node")])
def test_a_failure_keeps_the_removals_of_pods_that_led_to_it(world, cause, verb):
    world.start()
    for uid in ("first", "second"):
        pod = {"kind": "Pod", "name": "demo-a-1", "namespace": world.space.name, "uid": uid}
        said = {"reason": cause, "type": "Warning", "message": "No room"}
        world.space.create("events", {"metadata": {"name": uid}, "involvedObject": pod, **said})
    began = {"start_time": world.clock[0]}
    world.controller.says(FederationState.TRAINING, round=RoundProgress(number=1, started_at=world.clock[0]), **began)
    world.later()
    world.reconcile()
    world.controller.says(FederationState.FAILED, reason="QuorumNotReached", message="No update arrived", **began)
    for uid in ("first", "second"):
        world.later()
        world.reconcile()
        assert world.condition("Failed")[2] == f"No update arrived; demo-a-1: {verb} 2 times: No room"
        world.space.delete("events", uid)
