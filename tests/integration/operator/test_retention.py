"""Which volumes outlast their Federation, and what a later Federation of the same name does with them."""

import pytest

from metisfl.api import FederationState, GlobalModel
from metisfl.api.documents import OutputDocument
from tests.integration.operator.claims import again, owners
from tests.integration.operator.orphans import KINDS, objects, orphan
from tests.support.waiting import eventually

CLAIM = "demo-controller"
OUTPUT = {"url": "s3://models"}


def reports(world, version, state=FederationState.TRAINING, **output):
    """Makes a single pass, because the claim must be safe by the time the status shows a model."""
    model = GlobalModel(version=version, sha256=f"{version:064}", location="m", bytes=1)
    world.controller.says(
        state,
        current_round=version,
        global_model=model,
        completion_time=world.clock[0] if state.final else None,
        output=OutputDocument(**OUTPUT, **output) if output else None,
    )
    again(world)


def is_kept(world, claim=CLAIM):
    return world.space.find("persistentvolumeclaims", claim) is not None and not owners(world, claim)


@pytest.mark.parametrize(
    ("storage", "version", "kept"),
    [({}, 0, False), ({}, 1, True), ({"retain": False}, 1, False), ({"retain": True}, 0, True)],
)
def test_a_trained_model_is_kept_unless_the_spec_decides(world, storage, version, kept):
    world.start(controller={"storage": storage})
    reports(world, version)
    assert is_kept(world) == kept


def test_a_volume_goes_with_its_federation_only_while_the_result_is_delivered(world):
    world.start(output=OUTPUT)
    reports(world, 4, delivered=4)
    assert is_kept(world)
    reports(world, 5, FederationState.COMPLETE, delivered=4, pending=1, message="access denied")
    assert is_kept(world)
    reports(world, 5, FederationState.COMPLETE, delivered=5)
    assert owners(world, CLAIM) == [world.controller.uid]

    world.controller.document = None
    again(world)
    assert owners(world, CLAIM) == [world.controller.uid]
    reports(world, 6, FederationState.FAILED, delivered=5)
    assert is_kept(world)


def test_the_volume_of_an_aggregator_is_not_kept(world):
    world.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 1}}])
    world.reconcile()
    model = {"version": 4, "sha256": "0" * 64, "location": "/v1/models/4"}
    world.reconciler.reconcile(world.space.name, "demo-a-0")
    world.space.patch("federations", "demo-a-0", {"status": {"globalModel": model}}, "status")
    world.reconciler.reconcile(world.space.name, "demo-a-0")
    assert owners(world, "demo-a-0-controller")


def test_removing_retain_keeps_the_model_of_a_federation_without_a_controller(world):
    world.start(controller={"storage": {"retain": False}})
    reports(world, 5, FederationState.COMPLETE)
    world.controller.document = None
    world.edit(controller={"storage": {"retain": None}})
    again(world)
    assert is_kept(world)


def test_a_restored_federation_continues_and_keeps_its_model_before_its_controller_answers(world):
    world.start()
    reports(world, 3)
    orphan(world)
    world.federate()
    world.controller.document = None
    again(world)
    again(world)
    assert "NameConflict" not in [reason for _, reason, _ in world.space.events()]
    assert world.replicas()[CLAIM] == 1
    assert is_kept(world)


def test_a_claim_that_was_taken_over_loses_its_owner_with_the_first_model(world):
    world.start()
    identity = world.controller.uid
    orphan(world)
    world.federate()
    uid, world.controller.uid = world.controller.uid, identity
    reports(world, 0)
    assert owners(world, CLAIM) == [uid]
    reports(world, 1)
    assert is_kept(world)


def test_another_federation_of_the_name_reports_the_kept_claim_and_starts_once_it_is_deleted(world):
    world.start()
    reports(world, 3)
    world.space.delete("federations", "demo")

    def kinds_left():
        return [kind for kind in KINDS if any("demo" in name for name in world.space.names(kind))]

    eventually(lambda: kinds_left() == ["persistentvolumeclaims"], "only the claim is left")
    before = objects(world)

    world.federate()
    world.controller.document = None
    again(world)
    _, reason, message = world.condition("Progressing")
    assert reason == "NameConflict"
    assert f"controller.storage.existingClaim: {CLAIM}" in message
    assert f"kubectl delete pvc {CLAIM} -n {world.space.name}" in message
    assert objects(world) == before

    world.space.delete("persistentvolumeclaims", CLAIM)
    world.space.pods()
    eventually(lambda: not world.space.find("persistentvolumeclaims", CLAIM), "the claim is gone")
    again(world)
    assert owners(world, CLAIM) == [world.controller.uid]
