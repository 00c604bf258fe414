"""The chart for sites: what it renders is valid, restricted, and what `metisfl join` understands."""

import base64
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from click.testing import CliRunner
from helm_python import Chart
from helm_python.chart import lint
from helm_python.errors import HelmError

from hack._generate import chart_readme
from metisfl.sites.policy import PolicySpec, read_policy
from metisfl_cli.commands.join import join
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format import keys

CONTENT: dict[str, Any] = {"bundle": {"content": "kind: SiteBundle\n"}}
CUSTOM: dict[str, Any] = {
    "bundle": {"existingSecret": "mine"},
    "replicas": 3,
    "aggregator": {"enabled": True, "learners": 5},
    "entrypoint": "my_learner:MyLearner",
    "parameters": {"data": "/data/train set.parquet", "alpha": "0.5"},
    "sourceConfigMap": "code",
    "policy": {"maxTrainings": 1_000_000, "parameters": {"hidden": ["32"]}, "secureAggregation": {}},
    "fixedSeeds": True,
    "image": {"name": "registry.example/l:1", "pullPolicy": "Always", "pullSecrets": [{"name": "pull"}]},
    "proxy": {"https": "http://proxy:3128", "exceptions": "10.0.0.0/8"},
    "env": [{"name": "OMP_NUM_THREADS", "value": "2"}],
    "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    "podAnnotations": {"a": "b"},
    "podLabels": {"c": "d"},
    "nodeSelector": {"e": "f"},
    "tolerations": [{"key": "g", "operator": "Exists"}],
    "affinity": {"nodeAffinity": {}},
    "priorityClassName": "high",
    "persistence": {"size": "2Gi", "storageClassName": "fast"},
}


@pytest.fixture(scope="module")
def site(root: Path) -> Iterator[Chart]:
    with Chart.load(root / "charts" / "metisfl-site") as loaded:
        yield loaded


@pytest.fixture(scope="module")
def objects(site: Chart) -> Callable[..., dict[str, dict[str, Any]]]:
    def rendered(values: dict[str, Any]) -> dict[str, dict[str, Any]]:
        texts = site.render(values, name="hospital-b", namespace="fl")
        yamls = (text for path, text in texts.items() if not path.endswith("NOTES.txt"))
        return {found["kind"]: found for text in yamls for found in yaml.safe_load_all(text) if found}

    return rendered


def container_of(made: dict[str, dict[str, Any]]) -> dict[str, Any]:
    (container,) = made["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    found: dict[str, Any] = container
    return found


@pytest.mark.parametrize("values", [CONTENT, CUSTOM], ids=["small", "custom"])
@pytest.mark.parametrize("version", ["1.25", "1.30", "1.37"])
def test_objects_are_valid(objects: Callable[..., Any], values: dict[str, Any], version: str) -> None:
    for manifest in objects(values).values():
        kubernetes_validate.validate(manifest, version, strict=True)


@pytest.mark.parametrize("values", [CONTENT, CUSTOM], ids=["small", "custom"])
def test_lint_finds_nothing(root: Path, values: dict[str, Any]) -> None:
    report = lint(root / "charts" / "metisfl-site", values, strict=True)
    assert report["errors"] == []
    assert [m for m in report["messages"] if m["severity"] > 1] == []


def test_the_bundle_becomes_a_secret_or_is_one(objects: Callable[..., Any]) -> None:
    made = objects(CONTENT)
    assert base64.b64decode(made["Secret"]["data"]["bundle.yaml"]) == b"kind: SiteBundle\n"
    volumes = {v["name"]: v for v in made["StatefulSet"]["spec"]["template"]["spec"]["volumes"]}
    assert volumes["metisfl-bundle"]["secret"]["secretName"] == made["Secret"]["metadata"]["name"]
    assert "Secret" not in objects(CUSTOM)


@pytest.mark.parametrize("bundle", [{}, {"content": "x", "existingSecret": "y"}])
def test_a_site_needs_one_bundle(objects: Callable[..., Any], bundle: dict[str, str]) -> None:
    with pytest.raises(HelmError):
        objects({"bundle": bundle})


def test_pods_are_restricted_and_reached_by_nobody(objects: Callable[..., Any]) -> None:
    made = objects(CUSTOM)
    pod, container = made["StatefulSet"]["spec"]["template"]["spec"], container_of(made)
    assert pod["automountServiceAccountToken"] is False
    assert pod["securityContext"]["runAsUser"] > 0
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "runAsNonRoot": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert "ports" not in container
    assert made["NetworkPolicy"]["spec"]["ingress"] == []
    assert made["NetworkPolicy"]["spec"]["policyTypes"] == ["Ingress"]
    rules = [{"ports": [{"port": 443}]}]
    limited = objects({**CONTENT, "networkPolicy": {"egress": rules}})["NetworkPolicy"]["spec"]
    assert (limited["policyTypes"], limited["egress"]) == (["Ingress", "Egress"], rules)
    assert "NetworkPolicy" not in objects({**CONTENT, "networkPolicy": {"enabled": False}})


@pytest.mark.parametrize(
    ("resources", "expected"), [({}, ["gpu", "link"]), ({"claims": [{"name": "link"}]}, ["link"])], ids=str
)
def test_the_container_gets_all_claims_unless_it_chooses_some(
    objects: Callable[..., Any], resources: dict[str, Any], expected: list[str]
) -> None:
    claims = [{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}, {"name": "link", "resourceClaimName": "link"}]
    made = objects(CONTENT | {"resourceClaims": claims, "resources": resources})
    kubernetes_validate.validate(made["StatefulSet"], "1.36", strict=True)
    assert made["StatefulSet"]["spec"]["template"]["spec"]["resourceClaims"] == claims
    assert container_of(made)["resources"] == {
        "claims": [{"name": name} for name in expected],
        "requests": {"cpu": "50m", "memory": "256Mi"},
    }


def test_user_and_group_can_be_left_to_the_platform(objects: Callable[..., Any]) -> None:
    for values, user in (({}, 10001), ({"runAsUser": None}, None)):
        context = objects(CONTENT | values)["StatefulSet"]["spec"]["template"]["spec"]["securityContext"]
        assert context.get("runAsUser") == context.get("fsGroup") == user


@pytest.mark.parametrize("label", ["app.kubernetes.io/name", "app.kubernetes.io/instance", "helm.sh/chart"])
def test_labels_of_the_chart_are_not_set_twice(objects: Callable[..., Any], label: str) -> None:
    with pytest.raises(HelmError, match=f"podLabels: {label} is set by the chart"):
        objects({**CONTENT, "podLabels": {label: "mine"}})


def test_join_understands_how_it_is_called(objects: Callable[..., Any], tmp_path: Path) -> None:
    container = container_of(objects(CUSTOM))
    assert container["command"][:4] == ["python", "-m", "metisfl", "join"]
    assert "--parameters=data=/data/train set.parquet" in container["args"]
    missing = tmp_path / "bundle.yaml"
    result = CliRunner().invoke(join, [str(missing), *container["args"]])
    # Every option is known: what is wrong is the bundle.
    assert "bundle.yaml: cannot be read: No such file or directory" in result.output


def test_the_policy_reaches_the_process(objects: Callable[..., Any], tmp_path: Path) -> None:
    made = objects(CUSTOM)
    (tmp_path / "policy.yaml").write_text(made["ConfigMap"]["data"]["policy.yaml"])
    assert read_policy(tmp_path / "policy.yaml") == PolicySpec.model_validate(CUSTOM["policy"])
    volumes = {v["name"]: v for v in made["StatefulSet"]["spec"]["template"]["spec"]["volumes"]}
    assert volumes["metisfl-policy"]["configMap"]["name"] == made["ConfigMap"]["metadata"]["name"]
    (mount,) = (each for each in container_of(made)["volumeMounts"] if each["name"] == "metisfl-policy")
    assert f"--policy={mount['mountPath']}/policy.yaml" in container_of(made)["args"]
    assert "ConfigMap" not in objects(CONTENT)


def test_the_model_key_reaches_the_process(objects: Callable[..., Any]) -> None:
    made = objects(CONTENT | {"modelKeySecret": "ours"})
    volumes = {v["name"]: v for v in made["StatefulSet"]["spec"]["template"]["spec"]["volumes"]}
    assert volumes["metisfl-model-key"]["secret"]["secretName"] == "ours"
    (mount,) = (each for each in container_of(made)["volumeMounts"] if each["name"] == "metisfl-model-key")
    assert f"--key={mount['mountPath']}/key" in container_of(made)["args"]


def test_the_proxy_reaches_the_process(objects: Callable[..., Any]) -> None:
    environment = {entry["name"]: entry.get("value") for entry in container_of(objects(CUSTOM))["env"]}
    assert (environment["https_proxy"], environment["no_proxy"]) == ("http://proxy:3128", "10.0.0.0/8")
    assert environment["OMP_NUM_THREADS"] == "2"


@pytest.mark.parametrize(
    "values",
    [
        {"replica": 1},
        {"replicas": -1},
        {"entrypoint": "no class"},
        {"proxy": {"https": "proxy:3128"}},
        {"logFormat": "xml"},
    ],
    ids=str,
)
def test_unknown_and_wrong_values_are_refused(site: Chart, values: dict[str, Any]) -> None:
    with pytest.raises(HelmError):
        site.validate_schema(values)


def test_the_readme_tells_of_these_values(root: Path) -> None:
    chart = root / "charts" / "metisfl-site"
    assert (chart / "README.md").read_text() == chart_readme.readme(chart), "run hack/chart-readme"


def test_a_standing_site_serves_its_settings_and_refuses_values_that_it_would_ignore(
    objects: Callable[..., Any], tmp_path: Path
) -> None:
    coordinator = keys.public_line(keys.new_signing_key(tmp_path / "signing"))
    datasets = {"tumours": {"policy": {"maxTrainings": 1_000_000}}}
    values = {"site": {"name": "a", "spec": {"inbox": "/inbox", "coordinator": coordinator, "datasets": datasets}}}
    made = objects(values)
    for manifest in made.values():
        kubernetes_validate.validate(manifest, "1.30", strict=True)
    (tmp_path / "site.yaml").write_text(made["ConfigMap"]["data"]["site.yaml"])
    assert SiteFolder(tmp_path).settings().spec.policy("tumours").max_trainings == 1_000_000
    container = container_of(made)
    assert container["command"][-2:] == ["site", "serve"]
    assert f"{container['workingDir']}/site.yaml" in [each["mountPath"] for each in container["volumeMounts"]]
    with pytest.raises(HelmError, match="policy cannot be combined"):
        objects({**values, "policy": {"minBatchSize": 16}})


@pytest.fixture
def standing(root: Path) -> Any:
    return yaml.safe_load((root / "examples" / "remote-site" / "standing-site.yaml").read_text())


def test_the_example_of_a_standing_site_is_valid(objects: Callable[..., Any], standing: Any, tmp_path: Path) -> None:
    made = objects(standing)
    kubernetes_validate.validate(made["StatefulSet"], "1.30", strict=True)
    (tmp_path / "site.yaml").write_text(made["ConfigMap"]["data"]["site.yaml"])
    assert SiteFolder(tmp_path).settings().spec.policy("tumours").min_examples == 50


@pytest.mark.parametrize(
    ("dataset", "named"),
    [
        ({"polcy": {}}, "polcy"),
        ({"policy": {"minExample": 5}}, "minExample"),
        ({"policy": {"secureAggregation": {"minContributors": 2}}}, "minContributors"),
        ({"shareMetrics": "no"}, "shareMetrics"),
    ],
)
def test_mistakes_in_the_spec_of_a_site_are_refused(site: Chart, standing: Any, dataset: Any, named: str) -> None:
    site.validate_schema(standing)
    standing["site"]["spec"]["datasets"]["tumours"] = dataset
    with pytest.raises(HelmError, match=named):
        site.validate_schema(standing)


def test_the_schema_of_a_site_is_up_to_date(root: Path) -> None:
    chart = root / "charts" / "metisfl-site"
    assert (chart / "values.schema.json").read_text() == chart_readme.site_schema(chart), "run hack/chart-readme"
