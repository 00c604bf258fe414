"""What an administrator sets for all federations: labels, annotations and pull secrets. Also the drain of a node."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from metisfl_driver.cluster.access import connect
from metisfl_driver.cluster.pod_runtime import PodChoices, pod_runtime
from metisfl_driver.cluster.volume_pods import pod_template
from metisfl_operator.resources.settings_request import settings_request
from metisfl_operator.settings import MetadataSettings, NetworkSettings
from tests.integration.operator.control_plane import RefusedError
from tests.support.network_policies import Peer, admits
from tests.support.waiting import eventually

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


def answered_runtime(world, stack):
    """Return what a command finds for its pod, while the test lets the operator answer."""
    cluster = connect(None, world.space.name, world.space.server.kubeconfig)
    with ThreadPoolExecutor() as threads:
        found = threads.submit(stack.enter_context, pod_runtime(cluster, PodChoices(None, None, 60)))
        (request,) = eventually(lambda: set(world.space.names("federations")) - {"demo"}, "there is a request")
        world.reconciler.reconcile(world.space.name, request)
        return found.result()


def test_a_commands_pod_gets_the_operators_settings_in_a_new_namespace(world, tmp_path):
    space = world.space
    (tmp_path / "00.json").write_text('{"auths": {"example.test": {"auth": "one"}}}')
    chosen = {"pull_secrets": tmp_path, "run_as_user": 77, "metadata": MetadataSettings(labels={"team": "a"})}
    world.reconciler.settings = replace(world.reconciler.settings, **chosen)
    rule = {"type": "Container", "max": {"cpu": "300m"}, "min": {"memory": "1G"}, "maxLimitRequestRatio": {"cpu": "2"}}
    limit_range = {"metadata": {"name": "sizes"}, "spec": {"limits": [rule]}}
    space.server.request("POST", f"/api/v1/namespaces/{space.name}/limitranges", limit_range)

    with ExitStack() as stack:
        template = pod_template(answered_runtime(world, stack), {}, "data", {"name": "put"})
        pod = space.create("pods", template | {"metadata": template["metadata"] | {"name": "put"}})
        (secret,) = pod["spec"]["imagePullSecrets"]
        assert b'"one"' in base64.b64decode(space.get("secrets", secret["name"])["data"][".dockerconfigjson"])
    (container,) = pod["spec"]["containers"]
    assert container["image"] == "example.test/controller:1"
    assert container["resources"] == {kind: {"cpu": "300m", "memory": "1G"} for kind in ("requests", "limits")}
    assert (pod["metadata"]["labels"], pod["spec"]["securityContext"]["runAsUser"]) == ({"team": "a"}, 77)
    assert not space.names("federations")
    assert not space.names("statefulsets")


def test_a_commands_pod_gets_the_pull_secret_of_a_federation_without_pods(world):
    world.federate(controller={"imagePullSecrets": [{"name": "own"}]})
    with ExitStack() as stack:
        assert answered_runtime(world, stack).pull_secrets == ["own"]


def test_the_request_of_a_killed_command_is_deleted(world):
    world.space.create("federations", settings_request("demo"))
    world.clock[0] = datetime.now(UTC)
    world.later(world.next_pass_seconds() + 1)
    assert world.space.names("federations")
    world.reconcile()
    assert not world.space.names("federations")


def test_on_request_learners_reach_their_controller_and_dns_under_a_policy_that_denies_all(world):
    space = world.space

    def pod(name):
        return Peer("10.0.0.1", space.name, space.get("statefulsets", name)["spec"]["template"]["metadata"]["labels"])

    def reached_by(group):
        world.reconcile()
        policies = [space.get("networkpolicies", name) for name in space.names("networkpolicies")]
        targets = {
            "controller": (pod("demo-controller"), 50051),
            "dns": (Peer("10.0.0.2", "kube-system"), 53, "UDP"),
            "other dns": (Peer("192.0.2.1"), 53, "UDP"),
            "web": (Peer("192.0.2.1"), 443),
        }
        return {name for name, target in targets.items() if admits(policies, "egress", pod(f"demo-{group}"), *target)}

    def edit(**spec):
        space.patch("networkpolicies", "rule", {"spec": spec})

    def allow(allowed):
        network = NetworkSettings(allow_isolated_learners=allowed)
        world.reconciler.settings = replace(world.reconciler.settings, network=network)

    everything = {"controller", "dns", "other dns", "web"}
    world.federate(learnerGroups=[{"name": "a", "podLabels": {"zone": "closed"}}, {"name": "b"}])
    assert reached_by("a") == everything
    deny = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}
    space.create("networkpolicies", {"metadata": {"name": "rule"}, "spec": deny})
    assert reached_by("a") == set()
    for allowed, expected in ((True, everything - {"web"}), (False, set())):
        allow(allowed)
        assert reached_by("a") == reached_by("b") == expected
    allow(True)

    own_dns = {"to": [{"namespaceSelector": {}}], "ports": [{"port": 53, "protocol": "UDP"}]}
    edit(podSelector={"matchLabels": {"zone": "closed"}}, egress=[own_dns])
    assert (reached_by("a"), reached_by("b")) == ({"controller", "dns"}, everything)
    edit(policyTypes=["Ingress"])
    assert reached_by("a") == everything
