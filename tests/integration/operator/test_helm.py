"""What the charts look up in the cluster when Helm installs or upgrades them."""

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from helm_python import Chart, Config
from helm_python.errors import HelmError

from metisfl import __version__
from tests.integration.operator.control_plane import BINARIES, CRDS
from tests.support.waiting import eventually

ROOT = Path(__file__).parents[3]
SITE = ROOT / "charts" / "metisfl-site"
BUNDLE = {"bundle": {"content": "first"}}
NEW_BUNDLE = {"bundle": {"content": "second"}}


def arguments(namespace: Any) -> str:
    return " ".join(namespace.get("statefulsets", "clinic")["spec"]["template"]["spec"]["containers"][0]["args"])


def test_a_new_bundle_does_not_remove_the_policy(helm: Config, namespace: Any) -> None:
    helm.install(SITE, "clinic", {**BUNDLE, "policy": {"minBatchSize": 16}}, namespace=namespace.name)
    with pytest.raises(HelmError, match=r"would remove the site's policy.*--reuse-values"):
        helm.upgrade(SITE, "clinic", NEW_BUNDLE)
    helm.upgrade(SITE, "clinic", NEW_BUNDLE, reuse_values=True)
    assert "--policy" in arguments(namespace)
    assert "This site has no policy" in str(helm.upgrade(SITE, "clinic", {**NEW_BUNDLE, "removePolicy": True}))
    assert "--policy" not in arguments(namespace)


def test_an_upgrade_that_shares_more_warns(helm: Config, namespace: Any) -> None:
    careful = {"shareMetrics": False, "shareSums": False, "aggregator": {"enabled": True}}
    helm.install(SITE, "clinic", {**BUNDLE, **careful}, namespace=namespace.name)
    assert "no longer has shareSums" not in str(helm.upgrade(SITE, "clinic", {**NEW_BUNDLE, **careful}))
    notes = str(helm.upgrade(SITE, "clinic", NEW_BUNDLE))
    for lost in ("shareMetrics=false", "shareSums=false", "aggregator.enabled=true"):
        assert f"no longer has {lost}" in notes
    assert "delete pvc" not in notes


def standing(**dataset: Any) -> dict[str, Any]:
    spec = {"inbox": "/inbox", "coordinator": "key", "datasets": {"tumours": dataset}}
    return {"replicas": 0, "site": {"name": "a", "spec": spec}}


def test_an_upgrade_does_not_drop_the_limits_of_a_standing_site(helm: Config, namespace: Any) -> None:
    helm.install(SITE, "keys", standing(identity={"key": "key", "peers": "peers"}), namespace=namespace.name)
    with pytest.raises(HelmError, match=r"removes site.spec.datasets.tumours.identity\. "):
        helm.upgrade(SITE, "keys", standing())
    policy = {"minExamples": 50, "table": {"minCount": 11}, "parameters": {"a": ["1"], "b": ["2"]}}
    helm.install(SITE, "clinic", standing(policy=policy, shareSums=False), namespace=namespace.name)
    for values, lost in (
        (standing(shareSums=False), "tumours.policy"),
        (standing(policy=policy | {"table": {}}, shareSums=False), "tumours.policy.table.minCount"),
        (standing(policy=policy), "tumours.shareSums=false"),
        (standing(policy=policy, shareSums=False, shareErrors=True), "tumours.shareErrors=false"),
        (BUNDLE, "tumours.policy, site.spec.datasets.tumours.shareSums=false"),
    ):
        with pytest.raises(HelmError, match=rf"removes site.spec.datasets.{lost}\. .*removePolicy=true"):
            helm.upgrade(SITE, "clinic", values)

    def served() -> str:
        return str(namespace.get("configmaps", "clinic-site")["data"]["site.yaml"])

    # As the README says, --reuse-values brings back a parameter that is no longer allowed.
    tighter = standing(policy=policy | {"parameters": {"a": ["1"]}}, shareSums=False)
    helm.upgrade(SITE, "clinic", tighter, reuse_values=True)
    assert '"b":["2"]' in served()
    helm.upgrade(SITE, "clinic", tighter)
    assert '"b"' not in served()
    assert "tumours: no policy" in str(helm.upgrade(SITE, "clinic", {**standing(), "removePolicy": True}))


def test_an_upgrade_names_the_values_that_cannot_change(helm: Config, namespace: Any) -> None:
    helm.install(SITE, "clinic", {**BUNDLE, "persistence": {"size": "1024Mi"}}, namespace=namespace.name)
    helm.upgrade(SITE, "clinic", NEW_BUNDLE, reuse_values=True)
    for change in ({"size": "2Gi"}, {"storageClassName": "fast"}):
        with pytest.raises(HelmError, match="cannot change persistence: keep size=1Gi"):
            helm.upgrade(SITE, "clinic", {**BUNDLE, "persistence": change})


def test_a_site_can_change_its_labels_and_registry(helm: Config, namespace: Any) -> None:
    if namespace.server.minor < 21:
        pytest.skip("here, Helm 4 conflicts with the StatefulSet controller over claim templates that have labels")
    helm.install(SITE, "clinic", {**BUNDLE, "commonLabels": {"team": "a"}}, namespace=namespace.name)
    helm.upgrade(SITE, "clinic", {**BUNDLE, "commonLabels": {"team": "b"}, "image": {"registry": "example.test"}})
    spec = namespace.get("statefulsets", "clinic")["spec"]
    assert spec["volumeClaimTemplates"][0]["metadata"]["labels"] == {"team": "a"}
    assert spec["template"]["metadata"]["labels"]["team"] == "b"
    assert spec["template"]["spec"]["containers"][0]["image"] == f"example.test/metisfl-learner:{__version__}"


def define(server: Any, kind: str, plural: str) -> None:
    """A type of Prometheus Operator, without its schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "monitoring.coreos.com",
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    server.request("POST", CRDS, {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec})
    established = f"{CRDS}/{plural}.monitoring.coreos.com"
    eventually(lambda: "InitialNamesAccepted" in str(server.request("GET", established)), f"{plural} are served")


def test_the_chart_says_that_monitors_need_prometheus_operator(helm: Config, namespace: Any) -> None:
    values = {"crds": {"enabled": False}, "metrics": {"monitor": {"enabled": True, "kind": "ServiceMonitor"}}}
    with pytest.raises(HelmError, match=r"metrics\.monitor\.enabled needs Prometheus Operator.*dashboards\.md"):
        helm.install(ROOT / "charts" / "metisfl", "metisfl", values, namespace=namespace.name)


def test_kustomize_replaces_all_three_images(control_plane: Any) -> None:
    if control_plane.minor < 21:
        pytest.skip("the Kustomize in this version's kubectl takes no folder as a resource")
    overlay = ROOT / "examples" / "platforms" / "kustomize"
    if not (BINARIES / "kubectl").exists():
        pytest.skip("run `make apiserver` for kubectl")
    text = subprocess.check_output([BINARIES / "kubectl", "kustomize", overlay], text=True)
    images = set(re.findall(r"(?:image|value): (\S+/metisfl-\S+)", text))
    assert images == {f"registry.example/team/metisfl-{role}:VERSION" for role in ("operator", "controller", "learner")}


def test_the_chart_finds_what_prometheus_selects(helm: Config, namespace: Any) -> None:
    server = namespace.server
    for kind in ("Prometheus", "PodMonitor", "PrometheusRule"):
        define(server, kind, f"{kind.lower()}{'es' if kind == 'Prometheus' else 's'}")
    monitoring = f"/apis/monitoring.coreos.com/v1/namespaces/{namespace.name}"
    selectors = {f"{each}Selector": {"matchLabels": {"release": f"stack-{each}"}} for each in ("podMonitor", "rule")}
    prometheus = {"apiVersion": "monitoring.coreos.com/v1", "kind": "Prometheus", "metadata": {"name": "stack"}}
    server.request("POST", f"{monitoring}/prometheuses", {**prometheus, "spec": selectors})
    values = {"crds": {"enabled": False}, "metrics": {"monitor": {"enabled": True}}, "rules": {"enabled": True}}
    with Chart.load(ROOT / "charts" / "metisfl") as chart:
        helm.install(chart, "metisfl", values, namespace=namespace.name)
    try:
        for plural, wanted in (("podmonitors", ["stack-podMonitor"] * 2), ("prometheusrules", ["stack-rule"])):
            items = server.request("GET", f"{monitoring}/{plural}")["items"]
            assert [item["metadata"]["labels"]["release"] for item in items] == wanted
    finally:
        helm.uninstall("metisfl")


@pytest.mark.slow
def test_this_server_accepts_the_definition_that_the_chart_chooses(
    helm: Config, namespace: Any, tmp_path: Path
) -> None:
    chart = shutil.copytree(ROOT / "charts" / "metisfl", tmp_path / "metisfl")
    for file in (chart / "files").glob("federations*.yaml"):  # The real definition is installed already.
        file.write_text(file.read_text().replace("metisfl.dev", "trial.example"))
    helm.install(chart, "trial", namespace=namespace.name)
    try:
        installed = namespace.server.request("GET", f"{CRDS}/federations.trial.example")
        assert ("x-kubernetes-validations" in str(installed)) == namespace.server.accepts_rules
    finally:
        helm.uninstall("trial")
