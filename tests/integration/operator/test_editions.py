"""Pods are replaced together when the code changes, and when a run continues after its end."""

import pytest

from metisfl.api import FederationState
from metisfl.federation.source import source_sha256
from tests.integration.operator.editions import FROM_CONFIG_MAP, end, look, pod_spec
from tests.integration.operator.world import PODS, World

RUNNING = {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
STOPPED = dict.fromkeys(RUNNING, 0)


def variable(world: World, name: str) -> str | None:
    return {each["name"]: each.get("value") for each in pod_spec(world, "demo-controller")["containers"][0]["env"]}.get(
        name
    )


def mounted_code(world: World) -> str:
    (name,) = (each["configMap"]["name"] for each in pod_spec(world, "demo-a")["volumes"] if "configMap" in each)
    return str(world.space.get("configmaps", name)["data"]["mod.py"])


def pod_uids(world: World) -> list[str]:
    return [world.space.get("pods", pod)["metadata"]["uid"] for pod in PODS]


def restarts(world: World) -> None:
    """No new pod starts before the old ones are gone."""
    look(world)
    assert world.replicas() == STOPPED
    assert world.condition("Complete")[0] == world.condition("Failed")[0] == "False"
    world.space.pods()
    look(world)
    assert world.replicas() == RUNNING


def test_an_edit_of_the_code_replaces_all_pods_at_once(world: World) -> None:
    world.space.create("configmaps", {"metadata": {"name": "code"}, "data": {"mod.py": "first"}})
    world.start(learner=FROM_CONFIG_MAP)
    edited = world.space.patch("configmaps", "code", {"data": {"mod.py": "second"}})
    assert mounted_code(world) == "first", "a pod that is lost now gets the same code as the others"
    restarts(world)
    assert mounted_code(world) == "second"
    assert variable(world, "METISFL_SOURCE_SHA256") == source_sha256(edited)
    assert len([name for name in world.space.names("configmaps") if "-source-" in name]) == 1
    world.space.delete("configmaps", "code")
    look(world)
    assert (world.replicas(), mounted_code(world)) == (RUNNING, "second")


def test_another_image_replaces_all_pods_at_once_but_another_group_does_not(world: World) -> None:
    world.start()
    for image in ("own:2", None):
        world.edit(learnerGroups=[{"name": "a", "replicas": 2}, {"name": "b", "image": image}])
        restarts(world)
        world.space.pods(*PODS)
        (container,) = world.space.get("pods", "demo-b-0")["spec"]["containers"]
        assert container["image"] == (image or "example.test/learner:1")

    before = pod_uids(world)
    world.edit(learnerGroups=[{"name": "a", "replicas": 2}, {"name": "b"}, {"name": "c", "image": "own:3"}])
    look(world)
    look(world)
    assert world.replicas().items() >= RUNNING.items()
    assert pod_uids(world) == before


def test_another_image_leaves_the_controller_of_an_ended_run_alone(world: World) -> None:
    world.start()
    end(world, FederationState.FAILED, "LearnersFailed")
    before = world.space.get("statefulsets", "demo-controller")["spec"]
    world.edit(learnerGroups=[{"name": "a", "replicas": 2}, {"name": "b", "image": "own:2"}])
    look(world)
    assert world.space.get("statefulsets", "demo-controller")["spec"] == before
    world.edit(retryRequestedAt="now")
    restarts(world)
    assert pod_spec(world, "demo-b")["containers"][0]["image"] == "own:2"


def test_a_failed_run_keeps_its_code_until_it_is_retried(world: World) -> None:
    world.space.create("configmaps", {"metadata": {"name": "code"}, "data": {"mod.py": "broken"}})
    world.start(learner=FROM_CONFIG_MAP)
    world.edit(retryRequestedAt="while it runs")
    look(world)
    assert world.replicas() == RUNNING
    end(world, FederationState.FAILED, "LearnersFailed")
    world.space.patch("configmaps", "code", {"data": {"mod.py": "corrected"}})
    world.edit(termination={"maxRounds": 9})
    look(world)
    assert (world.condition("Failed")[0], mounted_code(world)) == ("True", "broken")
    world.edit(retryRequestedAt="now")
    restarts(world)
    assert mounted_code(world) == "corrected"
    for pod in PODS:
        world.space.pods(*PODS)
        world.space.pod_runs(pod)
    end(world, FederationState.FAILED, "LearnersFailed")
    look(world)
    assert world.condition("Failed")[0] == "True", "one request is one retry"


@pytest.mark.parametrize("moment", ["after the end", "after the TTL", "before the controller has read it"])
def test_more_rounds_continue_a_complete_run(world: World, moment: str) -> None:
    world.start(**({"ttlSecondsAfterFinished": 1} if moment == "after the TTL" else {}))
    if moment == "before the controller has read it":
        world.edit(termination={"maxRounds": 9})
        look(world)
    ended_at = world.clock[0].timestamp()
    end(world, FederationState.COMPLETE, "MaxRoundsReached")
    if moment != "before the controller has read it":
        assert world.condition("Complete")[0] == "True"
        world.space.pods(*([] if moment == "after the TTL" else ["demo-controller-0"]))
        world.edit(termination={"maxRounds": 9})
        look(world)
    assert world.condition("Complete")[0] == "False"
    assert "completionTime" not in world.status()
    if moment != "after the TTL":
        assert world.replicas() == STOPPED
        world.space.pods()
        look(world)
    assert world.replicas() == RUNNING
    assert variable(world, "METISFL_CONTINUE_BEFORE") == str(int(ended_at) + 1)


def test_an_upgrade_does_not_continue_a_run_whose_edit_was_ignored_earlier(world: World) -> None:
    """An earlier operator has left a spec with 9 rounds, a ConfigMap with the same, and a run that ended after 5."""
    world.start(termination={"maxRounds": 9})
    end(world, FederationState.COMPLETE, "MaxRoundsReached")
    world.edit(ttlSecondsAfterFinished=1000)
    look(world)
    assert world.condition("Complete")[0] == "True"
    assert world.condition("Progressing")[2].endswith("to continue it, raise termination.maxRounds")
    assert variable(world, "METISFL_CONTINUE_BEFORE") is None


def test_the_final_condition_keeps_what_stopped_the_pods(world: World) -> None:
    world.start()
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    world.space.pod_says("demo-a-0", state={"running": {}}, lastState=killed)
    failed = {"terminated": {"exitCode": 3, "message": "no such bucket"}}
    fetch = {"name": "fetch", "image": "x", "imageID": "", "ready": False, "restartCount": 1, "state": failed}
    world.space.patch("pods", "demo-b-0", {"status": {"initContainerStatuses": [fetch]}}, "status")
    world.controller.says(FederationState.TRAINING, ("a-0", "a-1"))
    look(world)
    assert world.condition("LearnersReady")[1] == "InitContainerFailed"
    end(world, FederationState.FAILED, "QuorumNotReached")
    world.space.pods("demo-controller-0")
    look(world)
    assert world.condition("Failed") == (
        "True",
        "QuorumNotReached",
        "it is over; demo-a-0: killed for using more memory than its limit allows; "
        "demo-b-0: init container fetch: exit code 3: no such bucket",
    )


def test_a_federation_starts_the_expired_one_that_has_its_initial_model(world: World) -> None:
    world.start(ttlSecondsAfterFinished=1)
    end(world, FederationState.COMPLETE, "MaxRoundsReached")
    second = world.space.get("federations", "demo")
    second["metadata"], second["spec"]["initialModel"] = {"name": "next"}, {"from": "Federation", "federation": "demo"}
    world.space.create("federations", second)
    world.reconciler.reconcile(world.space.name, "next")
    conditions = {each["type"]: each for each in world.space.get("federations", "next")["status"]["conditions"]}
    assert conditions["Progressing"]["reason"] == "InitialModelUnavailable"
    assert world.replicas()["next-controller"] == 0

    world.space.pods()
    look(world)
    world.space.pods("demo-controller-0")
    world.space.pod_runs("demo-controller-0")
    look(world)
    world.reconciler.reconcile(world.space.name, "next")
    assert (world.replicas()["demo-a"], world.replicas()["next-controller"]) == (0, 1)
