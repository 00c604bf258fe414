"""Claims against a real API server and StatefulSet controller: who makes them, and what may become of their size."""

from contextlib import suppress
from typing import Any

import pytest

from metisfl_operator.api_server.kube import KubeClient
from metisfl_operator.resources.volume import canonical
from tests.integration.operator.claims import CLAIM, GROUPS, again, owners, request
from tests.integration.operator.control_plane import RefusedError
from tests.integration.operator.world import PODS, World
from tests.support.waiting import eventually

# ---- claims that cannot be had


@pytest.mark.parametrize(("claim", "held"), [(CLAIM, "demo-a"), ("demo-controller", "demo-controller")])
def test_nobody_elses_volume_is_mounted(world: World, claim: str, held: str) -> None:
    world.space.create("persistentvolumeclaims", {"metadata": {"name": claim}, "spec": request("1Gi")})
    world.federate(learnerGroups=GROUPS)
    world.reconcile()
    assert world.condition("Progressing")[1] == "NameConflict"
    others = {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
    del others[held]
    assert world.replicas() == others
    world.space.delete("persistentvolumeclaims", claim)
    eventually(lambda: world.space.find("persistentvolumeclaims", claim) is None, "the claim is gone")
    again(world)
    assert world.replicas() == {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
    assert owners(world, claim) == [world.controller.uid]


def test_a_federation_that_is_made_again_waits_for_the_claims_of_the_old_one(world: World) -> None:
    world.federate(learnerGroups=GROUPS)
    world.reconcile()
    world.space.pods(*PODS)
    world.space.patch("persistentvolumeclaims", CLAIM, {"metadata": {"finalizers": ["example.test/hold"]}})
    world.space.delete("federations", "demo")
    eventually(lambda: world.space.names("statefulsets") == [], "its workloads are gone")
    for pod in PODS:
        # There is no kubelet to end them; those that no node has taken may be gone already.
        with suppress(RefusedError):
            world.space.delete("pods", pod, gracePeriodSeconds=0)
    world.federate(learnerGroups=GROUPS)
    world.reconcile()
    assert world.condition("Progressing")[1] == "WaitingForCleanup"
    assert "demo-a" not in world.replicas()
    world.space.patch("persistentvolumeclaims", CLAIM, {"metadata": {"finalizers": None}})
    eventually(lambda: world.space.find("persistentvolumeclaims", CLAIM) is None, "the old claim is gone")
    again(world)
    assert owners(world, CLAIM) == [world.controller.uid]
    assert world.replicas()["demo-a"] == 2


def test_a_refused_claim_holds_up_new_learners_and_leaves_those_that_run(world: World) -> None:
    world.start(learner={"entrypoint": "pkg.mod:Class", "partitions": 9}, learnerGroups=GROUPS)
    quota = {"metadata": {"name": "none"}, "spec": {"hard": {"persistentvolumeclaims": "0"}}}
    world.space.create("resourcequotas", quota)
    full = {"hard": {"persistentvolumeclaims": "0"}, "used": {"persistentvolumeclaims": "0"}}
    world.space.patch("resourcequotas", "none", {"status": full}, "status")
    eventually(lambda: not claimable(world), "the quota is in force")
    running = {pod: world.space.get("pods", pod)["metadata"]["uid"] for pod in PODS}
    world.edit(learnerGroups=[GROUPS[0], {**GROUPS[1], "replicas": 3}])
    world.reconcile()  # The group grows once the controller has read the edit.
    again(world)
    status, reason, message = world.condition("Progressing")
    assert reason == "ApplyRejected", (status, message)
    assert "PersistentVolumeClaim metisfl-state-demo-a-2" in message
    assert world.replicas()["demo-a"] == 2
    assert {pod: world.space.get("pods", pod)["metadata"]["uid"] for pod in world.space.names("pods")} == running
    # Whoever stops them is not held up.
    world.edit(suspend=True)
    again(world)
    assert set(world.replicas().values()) == {0}
    world.edit(suspend=False)
    world.space.delete("resourcequotas", "none")
    eventually(lambda: claimable(world), "the quota is lifted")
    again(world)
    assert world.replicas()["demo-a"] == 3
    assert owners(world, "metisfl-state-demo-a-2") == [world.controller.uid]


def claimable(world: World) -> bool:
    path = world.space.path("persistentvolumeclaims") + "?dryRun=All"
    try:
        world.space.server.request("POST", path, {"metadata": {"name": "probe"}, "spec": request("1Gi")})
    except RefusedError as error:
        if error.code != 403:
            raise
        return False
    return True


# ---- sizes


@pytest.mark.parametrize("claim", [CLAIM, "demo-controller"])
def test_a_volume_that_was_enlarged_stays_so(world: World, claim: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a class that lets volumes grow, which is the cluster's and not the namespace's."""
    classes = "/apis/storage.k8s.io/v1/storageclasses"
    name = f"grows-{world.space.name}"
    grows = {"metadata": {"name": name}, "provisioner": "example.test/none", "allowVolumeExpansion": True}
    world.space.server.request("POST", classes, grows)
    storage = {"size": "1024Mi", "storageClassName": name}
    world.federate(controller={"storage": storage}, learnerGroups=[{"name": "a", "storage": storage}])
    world.reconcile()
    world.space.patch("persistentvolumeclaims", claim, {"spec": {"volumeName": "disk"}})
    world.space.patch("persistentvolumeclaims", claim, {"status": {"phase": "Bound"}}, "status")
    larger = {"spec": {"resources": {"requests": {"storage": "5Gi"}}}}
    # The server's own admission has to have heard of the class first.
    eventually(lambda: grown(world, claim, larger), "the volume grows")
    again(world)
    assert world.condition("Progressing")[1] == "WaitingForController"
    requests = world.space.get("persistentvolumeclaims", claim)["spec"]["resources"]["requests"]
    assert requests == {"storage": "5Gi"}
    applied: list[str] = []
    apply = KubeClient.apply

    def counted(self: KubeClient, manifest: dict[str, Any]) -> dict[str, Any]:
        applied.append(f"{manifest['kind']} {manifest['metadata']['name']}")
        return apply(self, manifest)

    monkeypatch.setattr(KubeClient, "apply", counted)
    again(world)
    assert applied == [], "1024Mi and 1Gi are the same"
    world.space.server.request("DELETE", f"{classes}/{name}")


def grown(world: World, claim: str, larger: dict[str, Any]) -> bool:
    try:
        world.space.patch("persistentvolumeclaims", claim, larger)
    except RefusedError as error:
        if error.code != 403:
            raise
        return False
    return True


def test_a_group_that_comes_back_finds_its_volumes_as_they_were(world: World) -> None:
    learner = {"entrypoint": "pkg.mod:Class", "partitions": 9}
    world.federate(learner=learner, learnerGroups=[{"name": "a", "storage": {"size": "2Gi"}}, {"name": "b"}])
    world.reconcile()
    world.space.patch("persistentvolumeclaims", CLAIM, {"spec": {"volumeName": "pv-1"}})
    world.edit(learnerGroups=[{"name": "b"}])
    again(world)
    eventually(lambda: "demo-a" not in world.replicas(), "the group is gone")
    other = {"size": "512Mi", "storageClassName": "slow"}
    world.edit(learnerGroups=[{"name": "a", "storage": other}, {"name": "b"}])
    again(world)
    assert world.condition("Progressing")[1] == "WaitingForController"
    assert world.replicas()["demo-a"] == 1
    spec = world.space.get("persistentvolumeclaims", CLAIM)["spec"]
    assert spec["resources"]["requests"] == {"storage": "2Gi"}
    assert "storageClassName" not in spec


@pytest.mark.parametrize(
    "size", ["1024Mi", "1Gi", "1.5Gi", "1.5G", "1000", "1024", "1024k", "1000000k", "1536", "7", "1024Pi", "0.5Ki"]
)
def test_sizes_are_written_as_the_server_would(world: World, size: str) -> None:
    path = world.space.path("persistentvolumeclaims") + "?dryRun=All"
    made = world.space.server.request("POST", path, {"metadata": {"name": "x"}, "spec": request(canonical(size))})
    assert made["spec"]["resources"]["requests"]["storage"] == canonical(size)


# ---- a storage class that was wrong


@pytest.mark.parametrize("claim", ["demo-controller", CLAIM])
def test_a_wrong_storage_class_is_corrected_while_nothing_is_stored(world: World, claim: str) -> None:
    def spec(storage_class: str) -> dict[str, Any]:
        storage = {"storageClassName": storage_class}
        return {"controller": {"storage": storage}, "learnerGroups": [GROUPS[0], {**GROUPS[1], "storage": storage}]}

    world.federate(**spec("typo"))
    world.reconcile()
    world.edit(**spec("fast"))
    again(world)
    status, reason, message = world.condition("Progressing")
    assert (status, reason) == ("False", "VolumeUnavailable")
    assert "is empty and still waits for storage class 'typo'" in message
    assert f"kubectl delete pvc {claim} -n {world.space.name}" in message
    again(world)
    assert world.condition("Progressing")[1] == "VolumeUnavailable", "told until it is done"
    for each in ("demo-controller", CLAIM, "metisfl-state-demo-a-1"):
        world.space.delete("persistentvolumeclaims", each)
    eventually(lambda: world.space.names("persistentvolumeclaims") == [], "the claims are gone")
    again(world)
    assert world.space.get("persistentvolumeclaims", claim)["spec"]["storageClassName"] == "fast"
    assert world.condition("Progressing")[:2] == ("True", "WaitingForController")


def test_the_class_of_a_volume_stays(world: World) -> None:
    world.federate(controller={"storage": {"storageClassName": "fast"}})
    world.reconcile()
    world.space.patch("persistentvolumeclaims", "demo-controller", {"spec": {"volumeName": "pv-1"}})
    world.edit(controller={"storage": {"storageClassName": "slow"}})
    again(world)
    assert world.condition("Progressing")[1] == "ApplyRejected"
    assert "has a volume of storage class 'fast', which cannot be changed" in world.condition("Progressing")[2]
    world.edit(controller={"storage": {"storageClassName": "fast"}})
    again(world)
    assert world.condition("Progressing")[0] == "True"


def test_a_claim_that_is_kept_has_nothing_for_tools_that_prune(world: World) -> None:
    """Argo CD deletes what has its application's name in this label, no owner, and no place in the repository."""
    world.federate()
    world.reconcile()
    assert (
        "app.kubernetes.io/instance"
        in world.space.get("persistentvolumeclaims", "demo-controller")["metadata"]["labels"]
    )
    world.edit(controller={"storage": {"retain": True}})
    again(world)
    meta = world.space.get("persistentvolumeclaims", "demo-controller")["metadata"]
    assert "ownerReferences" not in meta
    assert "app.kubernetes.io/instance" not in meta["labels"]
    assert meta["labels"]["metisfl.dev/federation"] == "demo"


def test_storage_can_be_added_to_a_running_group(world: World) -> None:
    def uid(pod: str) -> str:
        return str(world.space.get("pods", pod)["metadata"]["uid"])

    def claims_of(name: str) -> list[str]:
        pod = world.space.find("pods", name)
        volumes = pod["spec"]["volumes"] if pod else []
        return [each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each]

    world.start()
    others = {pod: uid(pod) for pod in ("demo-b-0", "demo-controller-0")}
    world.edit(learnerGroups=GROUPS[::-1])
    again(world)
    assert world.condition("Progressing")[0] == "True"
    eventually(lambda: claims_of("demo-a-0") == [CLAIM], "the new pod mounts its claim")
    assert owners(world, CLAIM) == [world.controller.uid]
    assert {pod: uid(pod) for pod in others} == others


def test_learners_keep_running_while_their_added_storage_cannot_be_created(world: World) -> None:
    world.start()
    before = world.space.get("statefulsets", "demo-a")["metadata"]["uid"]
    world.space.create("persistentvolumeclaims", {"metadata": {"name": CLAIM}, "spec": request("1Gi")})
    world.edit(learnerGroups=GROUPS[::-1])
    again(world)
    assert world.condition("Progressing")[1] == "NameConflict"
    assert world.space.get("statefulsets", "demo-a")["metadata"]["uid"] == before
