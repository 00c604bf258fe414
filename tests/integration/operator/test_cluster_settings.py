"""What an administrator sets for all federations: labels, annotations and pull secrets. Also the drain of a node."""

import base64
import json
from dataclasses import replace

import pytest

from metisfl_operator.settings import MetadataSettings
from tests.integration.operator.control_plane import RefusedError

KINDS = (
    "statefulsets",
    "services",
    "configmaps",
    "secrets",
    "persistentvolumeclaims",
    "networkpolicies",
    "poddisruptionbudgets",
)


def metadata_of(space, kind):
    found = [space.get(kind, name)["metadata"] for name in space.names(kind) if "demo" in name]
    assert found, kind
    return found


def test_chosen_labels_and_annotations_reach_all_objects(world):
    chosen = MetadataSettings(labels={"team": "a"}, inheritedLabels=["cost-*", "app.*"], inheritedAnnotations=["*"])
    space, world.reconciler.settings = world.space, replace(world.reconciler.settings, metadata=chosen)
    groups = [{"name": "a", "storage": {"size": "1Gi"}}, {"name": "b", "aggregator": {"learners": 2}}]
    world.federate(controller={"protectFromEviction": True, "storage": {"retain": True}}, learnerGroups=groups)
    labels = {"cost-centre": "4711", "other": "x", "app.kubernetes.io/instance": "application"}
    annotations = {"contact": "Zoë", "kubectl.kubernetes.io/last-applied-configuration": "{}"}
    space.patch("federations", "demo", {"metadata": {"labels": labels, "annotations": annotations}})

    def reconcile():
        world.reconcile()
        world.reconciler.reconcile(space.name, "demo-b-0")

    reconcile()
    space.pods("demo-a-0", "demo-controller-0", "demo-b-0-controller-0", "demo-b-0-learners-0", "demo-b-0-learners-1")
    for kind in (*KINDS, "pods"):
        for meta in metadata_of(space, kind):
            assert meta["labels"].items() & labels.items() == {("cost-centre", "4711")}, meta["name"]
            assert meta["annotations"].items() & annotations.items() == {("contact", "Zoë")}
            assert meta["labels"]["team"] == "a"

    space.patch("federations", "demo", {"status": {"startTime": "2024-05-01T10:00:00Z"}}, "status")
    space.patch("federations", "demo", {"metadata": {"labels": {"cost-centre": None}}})
    reconcile()
    assert not [meta for kind in KINDS for meta in metadata_of(space, kind) if "cost-centre" in meta["labels"]]
    templates = [space.get("statefulsets", name)["spec"]["template"] for name in space.names("statefulsets")]
    assert all("cost-centre" in each["metadata"]["labels"] for each in templates), "no pod restarts for a label"


def test_pull_secrets_reach_the_pods_that_use_the_registry(world, tmp_path):
    def mount(name, **registries):
        (tmp_path / name).write_text(json.dumps({"auths": {key: {"auth": value} for key, value in registries.items()}}))

    def copied():
        secret = world.space.get("secrets", "demo--pull")
        assert secret["type"] == "kubernetes.io/dockerconfigjson"
        return json.loads(base64.b64decode(secret["data"][".dockerconfigjson"]))["auths"]

    mount("00.json", first="one")
    mount("01.json", first="hidden", second="two")
    world.reconciler.settings = replace(world.reconciler.settings, pull_secrets=tmp_path)
    derived = {"name": "a", "replicas": 2, "image": "example.test/derived:1", "imagePullSecrets": [{"name": "own"}]}
    world.start(learnerGroups=[derived, {"name": "b", "image": "elsewhere.test/own:1"}])
    for pod, secrets in {"controller-0": ["demo--pull"], "a-0": ["own", "demo--pull"], "b-0": []}.items():
        found = world.space.get("pods", f"demo-{pod}")["spec"].get("imagePullSecrets", [])
        assert [each["name"] for each in found] == secrets
    assert copied() == {"first": {"auth": "one"}, "second": {"auth": "two"}}
    mount("00.json", first="renewed")
    world.reconcile()
    assert copied()["first"] == {"auth": "renewed"}
    world.reconciler.settings = replace(world.reconciler.settings, pull_secrets=None)
    world.reconcile()
    assert not world.space.find("secrets", "demo--pull")


def test_only_a_ready_controller_blocks_a_drain(world):
    space, pod = world.space, "demo-controller-0"
    if space.server.minor < 27:
        pytest.skip("this server has no unhealthyPodEvictionPolicy")
    world.start(controller={"protectFromEviction": True})

    def evict(healthy):
        status = {"observedGeneration": 1, "currentHealthy": healthy, "desiredHealthy": 1, "expectedPods": 1}
        space.patch("poddisruptionbudgets", "demo-controller", {"status": status}, "status")
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return space.server.request("POST", f"{space.path('pods', pod)}/eviction", eviction)["status"]

    with pytest.raises(RefusedError, match="disruption budget"):
        evict(healthy=1)
    space.patch("pods", pod, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}, "status")
    assert evict(healthy=0) == "Success"
