"""Objects without an owner: which are taken over, which are refused, and what users are told."""

import pytest

from metisfl.api import FederationState
from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.claims import CLAIM, GROUPS, again, owners, request
from tests.integration.operator.orphans import objects, orphan
from tests.integration.operator.world import World
from tests.support.waiting import eventually

SELECTOR = {"metisfl.dev/federation": "demo", "app.kubernetes.io/component": "learner", "metisfl.dev/group": "a"}


def test_a_claim_that_the_statefulset_has_made_again_is_taken_over(world: World) -> None:
    world.federate(learnerGroups=GROUPS)
    world.reconcile()
    eventually(lambda: world.space.find("pods", "demo-a-0"), "the pod")
    world.space.delete("persistentvolumeclaims", CLAIM)
    eventually(lambda: not owners(world, CLAIM), "the claim is gone")
    world.space.delete("pods", "demo-a-0", gracePeriodSeconds=0)
    eventually(lambda: world.space.find("persistentvolumeclaims", CLAIM), "the StatefulSet makes it again")
    assert owners(world, CLAIM) == []
    again(world)
    assert owners(world, CLAIM) == [world.controller.uid]
    assert "NameConflict" not in [reason for _, reason, _ in world.space.events()]


def test_a_claim_that_is_older_than_the_federation_is_refused(world: World) -> None:
    claim = {"metadata": {"name": CLAIM, "labels": SELECTOR}, "spec": request("1Gi")}
    created = world.space.create("persistentvolumeclaims", claim)["metadata"]["creationTimestamp"]
    now = world.space.path("configmaps") + "?dryRun=All"
    eventually(
        lambda: (
            world.space.server.request("POST", now, {"metadata": {"name": "now"}})["metadata"]["creationTimestamp"]
            > created
        ),
        "the next second",
    )
    world.federate(learnerGroups=GROUPS)
    world.reconcile()
    _, reason, message = world.condition("Progressing")
    assert reason == "NameConflict"
    assert "deleting it destroys the data" in message
    assert owners(world, CLAIM) == []


@pytest.mark.parametrize("retain", [False, True])
def test_a_restored_federation_keeps_its_volumes_certificates_and_identity(world: World, retain: bool) -> None:
    spec = {"learnerGroups": GROUPS, "controller": {"storage": {"retain": retain}}}
    world.start(**spec)
    before, identity = objects(world), world.controller.uid
    # The operator's cache has none of the restored objects yet.
    world.reconciler.kube = cache = ObjectCache(world.reconciler.kube, (f"{world.space.name}-other",))
    cache.refresh()
    orphan(world)
    world.federate(**spec)
    uid, world.controller.uid = world.controller.uid, identity
    world.controller.says(FederationState.TRAINING, current_round=1)
    cache.namespaces = (world.space.name,)
    again(world)
    cache.refresh()
    again(world)
    assert world.condition("Progressing")[0] == "True"
    assert world.condition("ControllerAvailable")[0] == "True"
    assert "NameConflict" not in [reason for _, reason, _ in world.space.events()]
    after = objects(world)
    assert after.keys() == before.keys()
    for key, found in after.items():
        kept = retain and key == ("persistentvolumeclaims", "demo-controller")
        assert [r["uid"] for r in found["metadata"].get("ownerReferences", [])] == ([] if kept else [uid]), key
        assert (found.get("data"), found.get("spec")) == (before[key].get("data"), before[key].get("spec")), key

    world.space.delete("configmaps", "demo-controller")
    cache.refresh()
    again(world)
    assert identity in world.space.get("configmaps", "demo-controller")["data"]["federation.json"]


def test_the_objects_of_another_spec_are_not_taken_over(world: World) -> None:
    world.federate(privacy={"secureAggregation": {}})
    world.reconcile()
    orphan(world)
    world.federate()
    again(world)
    _, reason, message = world.condition("Progressing")
    assert reason == "NameConflict"
    assert "privacy" in message
    assert not any("ownerReferences" in found["metadata"] for found in objects(world).values())


def test_nothing_is_created_while_a_restore_is_incomplete(world: World) -> None:
    world.federate()
    world.reconcile()
    orphan(world)
    saved = world.space.get("configmaps", "demo-controller")
    world.space.delete("configmaps", "demo-controller")
    world.federate()
    again(world)
    assert "restore ConfigMap demo-controller too" in world.condition("Progressing")[2]
    assert world.space.find("configmaps", "demo-controller") is None
    meta = {key: saved["metadata"][key] for key in ("name", "labels", "annotations")}
    world.space.create("configmaps", {"metadata": meta, "data": saved["data"]})
    again(world)
    assert owners(world, "demo-controller") == [world.controller.uid]
