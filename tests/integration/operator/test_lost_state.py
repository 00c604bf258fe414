"""A federation whose volume is lost keeps its status and stops, until somebody asks it to continue."""

from datetime import UTC, datetime

import pytest

from metisfl.api import FederationState, GlobalModel
from metisfl_driver.cluster.diagnosis import ClusterFindings, diagnosis
from tests.integration.operator.editions import look, pod_spec
from tests.integration.operator.orphans import orphan
from tests.integration.operator.world import PODS
from tests.support.waiting import eventually

CLAIM = "demo-controller"
STARTED = datetime(2024, 5, 1, 9, 0, 0, 250_000, tzinfo=UTC)
LATER = datetime(2024, 5, 1, 9, 30, tzinfo=UTC)


def has_trained(world, version, state=FederationState.TRAINING, start_time=STARTED):
    model = GlobalModel(version=version, sha256=f"{version:064}", location="m", bytes=1)
    ended = world.clock[0] if state.final else None
    world.controller.says(
        state, current_round=version, global_model=model, start_time=start_time, completion_time=ended
    )
    look(world)


def delete_claim(world, name=CLAIM):
    world.space.delete("persistentvolumeclaims", name)
    eventually(lambda: not world.space.find("persistentvolumeclaims", name), "the claim is gone")


def figures(world):
    return {key: world.status().get(key) for key in ("globalModel", "currentRound", "startTime", "completionTime")}


def is_lost(world):
    return world.condition("ControllerAvailable")[1] == "StateLost"


def retry(world):
    world.edit(retryRequestedAt="now")
    world.controller.document = None
    look(world)
    look(world)


@pytest.mark.parametrize("version", [0, 1])
def test_a_retried_run_may_only_discard_its_untrained_model(world, version):
    world.start()
    has_trained(world, version, FederationState.FAILED)
    world.edit(retryRequestedAt="now")
    look(world)
    world.space.pods()
    look(world)
    world.space.pods(*PODS)
    for pod in PODS:
        world.space.pod_runs(pod)
    world.controller.says(FederationState.INITIALISING)
    look(world)
    assert is_lost(world) is bool(version)


@pytest.mark.parametrize("state", [FederationState.TRAINING, FederationState.COMPLETE])
def test_a_deleted_claim_is_not_replaced_until_a_retry(world, state):
    world.start()
    has_trained(world, 42, state)
    before, complete = figures(world), world.condition("Complete")
    delete_claim(world)
    for _ in range(2):
        look(world)
        assert is_lost(world)
        assert set(world.replicas().values()) == {0}
        assert CLAIM not in world.space.names("persistentvolumeclaims")
        assert (figures(world), world.condition("Complete")) == (before, complete)
        world.space.pods()
    assert ("Warning", "StateLost") in [event[:2] for event in world.space.events()]
    described = "\n".join(diagnosis(ClusterFindings(world.space.get("federations", "demo")), LATER))
    assert "What is wrong:\n  StateLost: PersistentVolumeClaim demo-controller was deleted, so version 42" in described

    retry(world)
    world.space.pods(*PODS)
    assert not is_lost(world)
    assert CLAIM in world.space.names("persistentvolumeclaims")
    assert not any(figures(world).values())
    assert world.condition("Complete")[0] == "False"


@pytest.mark.parametrize("version", [None, 0, 50], ids=["empty", "initial model", "has overtaken"])
def test_another_volume_under_the_same_claim_is_noticed(world, version):
    world.start()
    has_trained(world, 42)
    before = figures(world)
    if version is None:
        world.controller.says(FederationState.WAITING_FOR_LEARNERS)
        look(world)
    else:
        has_trained(world, version, start_time=LATER if version else None)
    world.space.pods()
    look(world)
    assert is_lost(world)
    assert figures(world) == before


def test_an_earlier_snapshot_of_the_volume_is_no_loss(world):
    world.start()
    has_trained(world, 42)
    has_trained(world, 30)
    assert world.status()["globalModel"]["version"] == 30


def test_a_claim_without_a_model_is_replaced(world):
    world.start()
    delete_claim(world)
    look(world)
    assert CLAIM in world.space.names("persistentvolumeclaims")


def test_a_restored_claim_is_taken_over_with_the_earlier_partitions(world):
    world.start(learner={"entrypoint": "pkg.mod:Class", "partitions": 6})
    world.edit(learnerGroups=[{"name": "b"}])
    has_trained(world, 42)
    plan = world.space.get("configmaps", CLAIM)["data"]["partition-plan.json"]
    delete_claim(world)
    look(world)
    world.space.pods()
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}
    world.space.create("persistentvolumeclaims", {"metadata": {"name": CLAIM}, "spec": spec})
    look(world)
    assert world.replicas()[CLAIM] == 0, "the archive may not have been unpacked yet"
    retry(world)
    annotations = world.space.get("persistentvolumeclaims", CLAIM)["metadata"]["annotations"]
    assert annotations["metisfl.dev/held-by"] == f"demo/{world.controller.uid}"
    assert world.condition("Progressing")[:2] == ("True", "WaitingForController")
    assert world.space.get("configmaps", CLAIM)["data"]["partition-plan.json"] == plan


def test_a_group_reports_its_loss_to_the_parent_and_enrols_again(world):
    space, group = world.space, "demo-a-0"

    def reconcile_both():
        world.later()
        for name in (group, group, "demo"):
            world.reconciler.reconcile(space.name, name)

    def instance():
        _, aggregator = space.get("statefulsets", f"{group}-controller")["spec"]["template"]["spec"]["containers"]
        return next(each["value"] for each in aggregator["env"] if each["name"] == "METISFL_INSTANCE")

    world.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 1}}])
    world.reconcile()
    eventually(lambda: space.find("pods", "demo-controller-0"), "the parent's pod")
    space.pod_runs("demo-controller-0")
    world.controller.says(FederationState.TRAINING, connected=())
    reconcile_both()
    first = instance()
    model = {"version": 4, "sha256": "0" * 64, "location": "/v1/models/4"}
    space.patch("federations", group, {"status": {"globalModel": model}}, "status")
    delete_claim(world, f"{group}-controller")
    reconcile_both()
    assert world.condition("LearnersReady")[1] == "StateLost"
    assert f"metisfl retry {group}" in world.condition("LearnersReady")[2]
    assert not is_lost(world)

    space.patch("federations", group, {"spec": {"retryRequestedAt": "now"}})
    reconcile_both()
    assert first != instance() == world.controller.announced["a-0"]
    assert world.condition("LearnersReady")[1] != "StateLost"


def test_the_controller_of_a_study_with_sites_is_told_of_each_restore(world):
    def restore_id():
        variables = pod_spec(world, "demo-controller")["containers"][0]["env"]
        return {each["name"]: each.get("value") for each in variables}.get("METISFL_RESTORE_ID")

    groups = [{"name": "a", "replicas": 2}, {"name": "b"}, {"name": "site", "external": True, "maxLearners": 1}]
    spec = {"learnerGroups": groups, "privacy": {"secureAggregation": {"type": "None"}}}
    world.start(**spec)
    has_trained(world, 3)
    assert restore_id() is None

    delete_claim(world)
    look(world)
    retry(world)
    after_retry = restore_id()
    assert after_retry is not None
    look(world)
    assert restore_id() == after_retry

    orphan(world)
    world.federate(**spec)
    look(world)
    assert restore_id() not in (None, after_retry)
