"""A federation and the one behind its aggregator."""

from typing import Any

import pytest

from metisfl.api import FederationState
from tests.integration.operator.editions import FROM_CONFIG_MAP, end, look
from tests.integration.operator.world import World

CHILD = "demo-a-0"
CHILDS_PODS = (f"{CHILD}-controller-0", f"{CHILD}-learners-0")


@pytest.fixture
def family(world: World) -> World:
    """The parent's controller serves, and the group's pods have not started."""
    world.space.create("configmaps", {"metadata": {"name": "code"}, "data": {"mod.py": "first"}})
    world.federate(learner=FROM_CONFIG_MAP, learnerGroups=[{"name": "a", "aggregator": {"learners": 1}}])
    world.reconcile()
    child(world)
    world.space.pods("demo-controller-0", *CHILDS_PODS)
    world.space.pod_runs("demo-controller-0")
    world.controller.says(FederationState.WAITING_FOR_LEARNERS, ())
    look(world)
    return world


def child(world: World) -> dict[str, Any]:
    """Reconciles the group, and returns its conditions."""
    world.reconciler.reconcile(world.space.name, CHILD)
    return {each["type"]: each for each in world.space.get("federations", CHILD)["status"]["conditions"]}


def test_the_parent_names_the_groups_problem_and_they_end_and_continue_together(family: World) -> None:
    failed = {"terminated": {"exitCode": 3, "message": "no table.csv"}}
    family.space.pod_says(CHILDS_PODS[1], state={"waiting": {"reason": "CrashLoopBackOff"}}, lastState=failed)
    child(family)
    look(family)
    _, reason, message = family.condition("Progressing")
    assert reason == "EntrypointInvalid"
    assert f"{CHILDS_PODS[1]}: exit code 3: no table.csv" in message

    end(family, FederationState.FAILED, "TooFewLearners")
    assert family.condition("Failed")[2].count("no table.csv") == 1
    for _ in range(2):
        assert (child(family)["Failed"]["status"], child(family)["Failed"]["reason"]) == ("True", "ParentEnded")
        family.space.pods("demo-controller-0", CHILDS_PODS[0])
        look(family)
    assert "no table.csv" in family.condition("Failed")[2]

    family.edit(retryRequestedAt="now")
    look(family)
    assert child(family)["Failed"]["status"] == "False"
    family.space.pods()
    look(family)
    child(family)
    family.space.pods("demo-controller-0", *CHILDS_PODS)


def test_the_parent_waits_until_no_group_runs_the_old_code(family: World) -> None:
    family.space.patch("configmaps", "code", {"data": {"mod.py": "second"}})
    look(family)
    family.space.pods(*CHILDS_PODS)
    look(family)
    assert family.replicas()["demo-controller"] == 0
    child(family)
    family.space.pods()
    look(family)
    child(family)
    family.space.pods("demo-controller-0", *CHILDS_PODS)
    (copy,) = (name for name in family.space.names("configmaps") if "-source-" in name)
    assert copy in str(family.space.get("pods", CHILDS_PODS[1])["spec"]["volumes"])


def test_the_parent_waits_until_no_group_runs_the_old_image(family: World) -> None:
    family.edit(learnerGroups=[{"name": "a", "image": "own:2", "aggregator": {"learners": 1}}])
    look(family)
    family.space.pods(*CHILDS_PODS)
    look(family)
    assert family.replicas()["demo-controller"] == 0
    child(family)
    family.space.pods()
    look(family)
    child(family)
    family.space.pods("demo-controller-0", *CHILDS_PODS)
    assert family.space.get("pods", CHILDS_PODS[1])["spec"]["containers"][0]["image"] == "own:2"


def test_an_aggregator_enrols_with_the_uid_of_its_federation(family: World) -> None:
    uid = family.space.get("federations", CHILD)["metadata"]["uid"]
    assert family.controller.announced == {"a-0": uid}
    aggregator = family.space.get("pods", CHILDS_PODS[0])["spec"]["containers"][1]
    assert {"name": "METISFL_INSTANCE", "value": uid} in aggregator["env"]


def test_only_the_pod_of_an_aggregator_can_be_edited(family: World, judging_server: Any) -> None:
    limits = {"limits": {"memory": "1Gi"}}
    family.edit(learnerGroups=[{"name": "a", "aggregator": {"learners": 1, "resources": limits}}])
    look(family)
    assert family.space.get("federations", CHILD)["spec"]["controller"]["aggregatorResources"] == limits
    for changed in ({"learners": 2}, {"learners": 1, "levels": [2]}):
        with pytest.raises(Exception, match=r"aggregator \(learners, levels\) is fixed"):
            family.edit(learnerGroups=[{"name": "a", "aggregator": changed}])
