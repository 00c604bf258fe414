"""The chart: what it renders is what Kubernetes takes, from the oldest supported version to the newest."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from helm_python import Chart
from helm_python.chart import lint
from helm_python.errors import HelmError

from hack._generate import chart_readme
from metisfl import __version__
from metisfl_driver.cluster.crd import crd
from metisfl_operator import names
from metisfl_operator.settings import Settings as OperatorSettings
from tests.support.network_policies import Peer, admits
from tests.support.pod_security import violations

Render = Callable[..., list[dict[str, Any]]]

# From the oldest that the validator knows to its newest.
VERSIONS = [f"1.{minor}" for minor in range(25, 38)]
FEW = ("1.25", "1.37")
CUSTOM: dict[str, Any] = {
    "namespaces": ["team-a", "team-b"],
    "crds": {"keep": False},
    "images": {
        "operator": "registry.example/op:1",
        "pullPolicy": "Always",
        "pullSecrets": [{"name": "pull"}],
        "sharePullSecrets": True,
    },
    "replicas": 2,
    "commonLabels": {"cost-centre": "4711"},
    "commonAnnotations": {"contact": "a: b"},
    "federations": {"upgrade": "Immediate", "requireQueue": True, "inheritedLabels": ["example.org/*"]},
    "logFormat": "text",
    "networkPolicies": {"restrictLearnerEgress": True, "learnerEgress": [{"ports": [{"port": 5432}]}]},
    "metrics": {"monitor": {"enabled": True, "kind": "ServiceMonitor", "labels": {"h": "i"}}},
    "rules": {"enabled": True, "labels": {"h": "i"}},
    "dashboards": {"enabled": True, "annotations": {"folder": "x"}},
    "serviceAccount": {"annotations": {"a": "b"}},
    "podAnnotations": {"a": "b"},
    "podLabels": {"c": "d"},
    "nodeSelector": {"e": "f"},
    "tolerations": [{"key": "g", "operator": "Exists"}],
    "affinity": {"nodeAffinity": {}},
    "priorityClassName": "high",
}


def one(objects: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    (found,) = [manifest for manifest in objects if manifest["kind"] == kind]
    return found


def operator_pod(objects: list[dict[str, Any]]) -> dict[str, Any]:
    pod: dict[str, Any] = one(objects, "Deployment")["spec"]["template"]["spec"]
    return pod


@pytest.mark.extended
@pytest.mark.parametrize("values", [{}, CUSTOM], ids=["default", "custom"])
@pytest.mark.parametrize("version", [pytest.param(v, marks=[] if v in FEW else pytest.mark.slow) for v in VERSIONS])
def test_objects_are_valid(render: Render, values: dict[str, Any], version: str) -> None:
    for manifest in render(**values):
        group = manifest["apiVersion"].partition("/")[0]
        if group not in ("apiextensions.k8s.io", "monitoring.coreos.com"):
            kubernetes_validate.validate(manifest, version, strict=True)


@pytest.mark.parametrize("values", [{}, CUSTOM], ids=["default", "custom"])
def test_lint_finds_nothing(root: Path, values: dict[str, Any]) -> None:
    report = lint(root / "charts" / "metisfl", values, strict=True)
    assert report["errors"] == []
    assert [m for m in report["messages"] if m["severity"] > 1] == []


def test_the_crd_is_the_generated_one_and_is_kept(render: Render) -> None:
    found = one(render(), "CustomResourceDefinition")
    assert found["metadata"].pop("annotations") == {"helm.sh/resource-policy": "keep"}
    assert found == crd()


def test_the_crd_can_go_with_the_release(render: Render) -> None:
    assert "annotations" not in one(render(crds={"keep": False}), "CustomResourceDefinition")["metadata"]


def test_the_crd_can_be_left_to_others(render: Render) -> None:
    assert "CustomResourceDefinition" not in {manifest["kind"] for manifest in render(crds={"enabled": False})}


OWN_NODE = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "zone"}]}}


@pytest.mark.parametrize(
    ("values", "strategy"),
    [
        ({}, {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}),
        ({"affinity": OWN_NODE}, {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}),
        ({"strategy": {"type": "Recreate"}}, {"type": "Recreate"}),
    ],
)
def test_an_upgrade_does_not_wait_for_a_lost_node(render: Render, values: dict, strategy: dict) -> None:
    assert one(render(**values), "Deployment")["spec"]["strategy"] == strategy


@pytest.mark.parametrize(
    ("given", "added"),
    [
        ([], ["unreachable", "not-ready"]),
        ([{"operator": "Exists", "effect": "NoSchedule"}], ["unreachable", "not-ready"]),
        ([{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}], ["not-ready"]),
        ([{"operator": "Exists"}], []),
    ],
)
def test_the_operator_soon_leaves_a_lost_node_unless_told_otherwise(render: Render, given: list, added: list) -> None:
    soon = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 15}
    expected = [*given, *({"key": f"node.kubernetes.io/{taint}", **soon} for taint in added)]
    assert operator_pod(render(tolerations=given))["tolerations"] == expected


def test_the_operator_runs_alone_and_restricted(render: Render) -> None:
    deployment = one(render(), "Deployment")["spec"]
    assert deployment["replicas"] == 1
    pod = deployment["template"]["spec"]
    (container,) = pod["containers"]
    assert violations(pod) == []
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert container["livenessProbe"]["httpGet"]["path"] == "/healthz"


def test_user_and_group_can_be_left_to_the_platform(render: Render) -> None:
    """As OpenShift's restricted-v2 wants it."""
    for values, user in (({}, 10001), ({"runAsUser": 2000}, 2000), ({"runAsUser": None}, None)):
        pod = one(render(**values), "Deployment")["spec"]["template"]["spec"]
        assert pod["securityContext"].get("runAsUser") == pod["securityContext"].get("runAsGroup") == user
        assert OperatorSettings.from_environment(environment(render(**values))).run_as_user == user


def test_no_permission_is_given_by_wildcard(render: Render) -> None:
    rules = [rule for values in ({}, CUSTOM) for manifest in render(**values) for rule in manifest.get("rules", [])]
    assert rules
    for rule in rules:
        assert "*" not in rule["apiGroups"] + rule["resources"] + rule["verbs"]


def test_the_operator_cannot_create_or_change_pods(render: Render) -> None:
    rules = one([m for m in render() if m["metadata"]["name"] == "metisfl"], "ClusterRole")["rules"]
    granted = {(resource, verb) for rule in rules for resource in rule["resources"] for verb in rule["verbs"]}
    assert {verb for resource, verb in granted if resource == "secrets"} == {
        "get",
        "list",
        "watch",
        "create",
        "patch",
        "delete",
    }
    assert {verb for resource, verb in granted if resource == "pods"} == {"get", "list", "watch", "delete"}


def test_named_namespaces_get_roles_and_no_cluster_role(render: Render) -> None:
    objects = render(namespaces=["team-a", "team-b"], rbac={"aggregate": False})
    roles = {
        (m["metadata"]["namespace"], m["metadata"]["name"]) for m in objects if m["kind"] in ("Role", "RoleBinding")
    }
    assert {namespace for namespace, name in roles if name != "metisfl-leader"} == {"team-a", "team-b"}
    assert not [m for m in objects if m["kind"] in ("ClusterRole", "ClusterRoleBinding")]
    (container,) = operator_pod(objects)["containers"]
    assert [arg for arg in container["args"] if "namespace" in arg] == ["--namespace=team-a", "--namespace=team-b"]
    assert {"name": "METISFL_NAMESPACES", "value": "team-a,team-b"} in container["env"]


def test_every_role_is_bound_to_the_operators_account(render: Render) -> None:
    for values in ({}, {"namespaces": ["team-a"]}, {"serviceAccount": {"name": "other"}}):
        objects = render(**values)
        account = one(objects, "ServiceAccount")["metadata"]["name"]
        assert operator_pod(objects)["serviceAccountName"] == account
        for binding in (m for m in objects if m["kind"].endswith("RoleBinding")):
            assert binding["subjects"] == [
                {"kind": "ServiceAccount", "name": account, "namespace": "metisfl-system"},
            ]


def test_two_releases_do_not_share_names(render: Render) -> None:
    def names(objects: list[dict[str, Any]]) -> set[tuple[str, str]]:
        return {(m["kind"], m["metadata"]["name"]) for m in objects if m["kind"] != "CustomResourceDefinition"}

    assert not names(render(name="one")) & names(render(name="two"))


def test_labels_of_the_chart_are_not_set_twice(render: Render) -> None:
    with pytest.raises(HelmError, match=r"podLabels: app\.kubernetes\.io/name is set by the chart"):
        render(podLabels={"app.kubernetes.io/name": "mine"})


@pytest.mark.parametrize(
    "values",
    [
        {"imagse": {}},
        {"images": {"operator": " "}},
        {"federations": {"upgrade": "Never"}},
        {"images": {"pullPolicy": "Sometimes"}},
        {"logFormat": "xml"},
        {"namespaces": "team-a"},
        {"rbac": {"create": "yes"}},
        {"metrics": {"monitor": {"kind": "Probe"}}},
        {"metrics": {"port": 70000}},
        {"networkPolicies": {"httpFrom": {}}},
        {"dashboards": {"enabled": True, "folder": "x"}},
    ],
    ids=str,
)
def test_unknown_and_wrong_values_are_refused(chart: Chart, values: dict[str, Any]) -> None:
    with pytest.raises(HelmError):
        chart.validate_schema(values)


def test_every_value_is_in_the_schema_and_explained(chart: Chart, root: Path) -> None:
    def paths(node: dict[str, Any], prefix: str = "") -> list[str]:
        found = []
        for key, value in node.items():
            if f"{prefix}{key}" not in explained and isinstance(value, dict) and value:
                found += paths(value, f"{prefix}{key}.")
            else:
                found.append(f"{prefix}{key}")
        return found

    text = (root / "charts" / "metisfl" / "values.yaml").read_text()
    explained = dict(chart_readme.documented(text))
    values = yaml.safe_load(text)
    assert paths(values) == list(explained)
    chart.validate_schema(values)


def test_the_readme_tells_of_these_values(root: Path) -> None:
    chart = root / "charts" / "metisfl"
    written = (chart / "README.md").read_text()
    assert written == chart_readme.readme(chart), "run hack/chart-readme"


def environment(objects: list[dict[str, Any]]) -> dict[str, str]:
    (container,) = operator_pod(objects)["containers"]
    found = {entry["name"]: entry["value"] for entry in container["env"]}
    # Only a pod knows its namespace.
    return found | {"METISFL_LEASE": f"metisfl-system/{found['METISFL_LEASE']}"}


@pytest.mark.parametrize(
    ("images", "expected"),
    [
        ({}, "localhost/metisfl-ROLE:dev"),
        ({"registry": "example.test/a/"}, f"example.test/a/metisfl-ROLE:{__version__}"),
        ({"registry": "example.test", "tag": "1.0"}, "example.test/metisfl-ROLE:1.0"),
        ({"registry": "a", "operator": "operator:1", "controller": "controller:1", "learner": "learner:1"}, "ROLE:1"),
    ],
)
def test_images_follow_the_chart_unless_they_are_named(render: Render, images: dict[str, str], expected: str) -> None:
    objects = render(images=images, crds={"enabled": False})
    assert operator_pod(objects)["containers"][0]["image"] == expected.replace("ROLE", "operator")
    for role in ("controller", "learner"):
        assert environment(objects)[f"METISFL_{role.upper()}_IMAGE"] == expected.replace("ROLE", role)


def test_common_labels_and_annotations_are_on_every_object(render: Render) -> None:
    objects = [*render(**CUSTOM), *render(**CUSTOM | {"namespaces": [], "crds": {}})]
    for each in (*objects, *(m["spec"]["template"] for m in objects if m["kind"] == "Deployment")):
        assert each["metadata"]["labels"]["cost-centre"] == "4711", each["metadata"]
        assert each["metadata"]["annotations"]["contact"] == "a: b", each["metadata"]


def test_the_values_for_federations_reach_the_operator(render: Render) -> None:
    objects = render(**CUSTOM)
    found = OperatorSettings.from_environment(environment(objects))
    assert (found.upgrade_at_once, found.require_queue) == (True, True)
    assert (found.metadata.labels, found.metadata.inherited_labels) == ({"cost-centre": "4711"}, ("example.org/*",))
    assert str(found.pull_secrets) == operator_pod(objects)["containers"][0]["volumeMounts"][-1]["mountPath"]


@pytest.mark.parametrize("choice", [{}, {"sharePullSecrets": None}], ids=["default", "reused-values"])
def test_pull_secrets_are_not_shared_unless_that_was_chosen(render: Render, choice: dict[str, None]) -> None:
    private = render(images={"pullSecrets": [{"name": "pull"}], **choice})
    assert operator_pod(private)["imagePullSecrets"] == [{"name": "pull"}]
    assert [volume["name"] for volume in operator_pod(private)["volumes"]] == ["scratch"]
    assert OperatorSettings.from_environment(environment(private)).pull_secrets is None


@pytest.mark.parametrize(
    ("replicas", "pods"),
    [(1, "deployment/metisfl"), (2, "-l app.kubernetes.io/name=metisfl-operator --prefix --tail=-1")],
)
def test_the_notes_show_the_log_of_every_replica(chart: Chart, replicas: int, pods: str) -> None:
    """For a Deployment, kubectl picks one pod, which may not be the leader."""
    notes = chart.render({"replicas": replicas}, name="metisfl", namespace="ops")["metisfl/templates/NOTES.txt"]
    assert f"    kubectl logs -n ops {pods}" in notes.splitlines()


def test_replicas_prefer_different_nodes(render: Render) -> None:
    deployment = one(render(replicas=2), "Deployment")
    kubernetes_validate.validate(deployment, FEW[-1], strict=True)
    assert deployment["spec"]["replicas"] == 2
    assert "podAntiAffinity" in deployment["spec"]["template"]["spec"]["affinity"]


def test_the_operator_understands_its_settings(render: Render) -> None:
    found = OperatorSettings.from_environment(environment(render()))
    assert found.metrics_port == 8082
    assert found.network is not None
    assert found.network.learner_egress is None
    assert found.network.http_from[0]["podSelector"]["matchLabels"] == {"app.kubernetes.io/name": "prometheus"}
    found = OperatorSettings.from_environment(environment(render(**CUSTOM)))
    assert found.network is not None
    assert found.network.learner_egress == ({"ports": [{"port": 5432}]},)
    found = OperatorSettings.from_environment(environment(render(networkPolicies={"enabled": False})))
    assert found.network is None


@pytest.mark.parametrize(("values", "namespace"), [({}, "monitoring"), ({"prometheusNamespace": "ops"}, "ops")])
def test_prometheus_is_admitted_from_one_namespace(render: Render, values: dict[str, str], namespace: str) -> None:
    objects = render(networkPolicies=values)
    network = OperatorSettings.from_environment(environment(objects)).network
    assert network is not None
    (peer,) = network.http_from
    assert peer["namespaceSelector"] == {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    assert one(objects, "NetworkPolicy")["spec"]["ingress"][1]["from"] == [peer]


def test_further_peers_do_not_replace_prometheus(render: Render) -> None:
    def peers(**values: Any) -> list[str]:
        network = OperatorSettings.from_environment(environment(render(networkPolicies=values))).network
        assert network is not None
        return [next(iter(peer)) for peer in network.http_from]

    address = [{"ipBlock": {"cidr": "10.0.0.10/32"}}]
    assert peers(httpFrom=address) == ["namespaceSelector", "ipBlock"]
    assert peers(httpFrom=address, allowPrometheus=False) == ["ipBlock"]


@pytest.mark.parametrize("seconds", [None, 0, 31_536_000])
def test_the_default_time_to_live_reaches_the_operator(render: Render, seconds: int | None) -> None:
    variables = environment(render(federations={"ttlSecondsAfterFinished": seconds}))
    assert OperatorSettings.from_environment(variables).ttl_seconds_after_finished == seconds


def test_the_operators_own_policy_lets_probes_and_prometheus_in(render: Render) -> None:
    objects = render()
    policy = one(objects, "NetworkPolicy")["spec"]
    labels = one(objects, "Deployment")["spec"]["template"]["metadata"]["labels"]
    assert policy["podSelector"]["matchLabels"].items() <= labels.items()
    (container,) = operator_pod(objects)["containers"]
    offered = {port["containerPort"] for port in container["ports"]}
    assert {port["port"] for rule in policy["ingress"] for port in rule["ports"]} == offered


def test_without_metrics_there_is_no_port_and_no_monitor_of_the_operator(render: Render) -> None:
    objects = render(metrics={"port": 0, "monitor": {"enabled": True}})
    (container,) = operator_pod(objects)["containers"]
    assert [port["name"] for port in container["ports"]] == ["health"]
    assert one(objects, "PodMonitor")["metadata"]["name"] == "metisfl-controllers"


def test_by_default_no_egress_is_allowed_or_limited(render: Render) -> None:
    objects = render()
    assert one(objects, "NetworkPolicy")["spec"]["policyTypes"] == ["Ingress"]
    network = OperatorSettings.from_environment(environment(objects)).network
    assert network is not None
    assert not network.allow_isolated_learners


@pytest.mark.parametrize(("rules", "reaches_api_server"), [([{}], True), ([], False)])
def test_on_request_the_operator_works_in_a_namespace_that_denies_all(
    render: Render, rules: Any, reaches_api_server: bool
) -> None:
    objects = render(networkPolicies={"operatorEgress": rules}, crds={"enabled": False})
    own = [each for each in objects if each["kind"] == "NetworkPolicy"]
    deny = {"metadata": own[0]["metadata"], "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}}
    policies = [*own, deny]
    labels = one(objects, "Deployment")["spec"]["template"]["metadata"]["labels"]
    operator = Peer("10.0.0.1", deny["metadata"]["namespace"], labels)
    assert admits(policies, "egress", operator, Peer("10.0.0.2", "team", names.labels("f", names.CONTROLLER)), 8080)
    assert admits(policies, "egress", operator, Peer("192.0.2.1"), 6443) is reaches_api_server
