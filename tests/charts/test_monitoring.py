"""Monitors, alerts and dashboards: they ask for metrics that exist, of pods that exist."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from helm_python import Chart
from prometheus_client import CollectorRegistry

from hack._generate.dashboards import dashboards
from metisfl.logs import logger
from metisfl_controller.metrics import ControllerMetrics
from metisfl_operator.metrics import OperatorMetrics

Render = Callable[..., list[dict[str, Any]]]

ROOT = Path(__file__).parents[2]
DASHBOARDS = dashboards()
EVERYTHING = {"metrics": {"monitor": {"enabled": True}}, "rules": {"enabled": True}, "dashboards": {"enabled": True}}


def exported() -> set[str]:
    """The names of all series that controller and operator can have."""
    registry = CollectorRegistry()
    ControllerMetrics(registry, "f", logger("test"))
    OperatorMetrics(registry).follow(dict, lambda: 0.0)
    suffixes = {"counter": ("_total",), "histogram": ("_bucket", "_sum", "_count"), "gauge": ("",)}
    return {f"{metric.name}{suffix}" for metric in registry.collect() for suffix in suffixes[metric.type]}


def queries(node: Any) -> Iterator[str]:
    if isinstance(node, dict):
        for key, value in node.items():
            if key in ("expr", "query") and isinstance(value, str):
                yield value
            else:
                yield from queries(value)
    elif isinstance(node, list):
        for child in node:
            yield from queries(child)


@pytest.mark.parametrize("name", DASHBOARDS)
def test_dashboards_are_the_generated_ones(name: str) -> None:
    path = ROOT / "charts" / "metisfl" / "files" / "dashboards" / name
    assert path.read_text() == DASHBOARDS[name], "stale: run hack/dashboards"


def test_every_query_is_about_a_metric_that_exists(render: Render) -> None:
    objects = render(**EVERYTHING)
    (rules,) = [m["spec"] for m in objects if m["kind"] == "PrometheusRule"]
    asked = [query for text in DASHBOARDS.values() for query in queries(json.loads(text))] + list(queries(rules))
    names = {name for query in asked for name in re.findall(r"metisfl_[a-z_]+", query)}
    assert names
    assert names - exported() == set()


def test_panels_do_not_overlap_and_fit() -> None:
    for text in DASHBOARDS.values():
        taken: set[tuple[int, int]] = set()
        for panel in json.loads(text)["panels"]:
            position = panel["gridPos"]
            cells = {
                (x, y)
                for x in range(position["x"], position["x"] + position["w"])
                for y in range(position["y"], position["y"] + position["h"])
            }
            assert not cells & taken, panel["title"]
            assert position["x"] + position["w"] <= 24, panel["title"]
            taken |= cells


def test_every_alert_says_what_it_means(render: Render) -> None:
    (rules,) = [m["spec"] for m in render(**EVERYTHING) if m["kind"] == "PrometheusRule"]
    alerts = [rule for group in rules["groups"] for rule in group["rules"]]
    assert len({alert["alert"] for alert in alerts}) == len(alerts) >= 6
    for alert in alerts:
        assert alert["annotations"].keys() - {"reason", "waiting_for"} == {"summary", "description", "runbook_url"}
        assert alert["labels"]["severity"] == "warning", "kube-prometheus-stack mutes info"


@pytest.mark.parametrize(
    ("kind", "endpoints"), [("PodMonitor", "podMetricsEndpoints"), ("ServiceMonitor", "endpoints")]
)
def test_monitors_find_the_operator_and_the_controllers(render: Render, kind: str, endpoints: str) -> None:
    objects = render(metrics={"monitor": {"enabled": True, "kind": kind, "labels": {"release": "x"}}})
    operator, controllers = (m for m in objects if m["kind"] == kind)
    assert {m["metadata"]["labels"]["release"] for m in (operator, controllers)} == {"x"}
    (deployment,) = [m for m in objects if m["kind"] == "Deployment"]
    services = [m for m in objects if m["kind"] == "Service"]
    found = services[0] if kind == "ServiceMonitor" else deployment["spec"]["template"]
    assert operator["spec"]["selector"]["matchLabels"].items() <= found["metadata"]["labels"].items()
    assert operator["spec"][endpoints][0]["port"] == "metrics"
    assert controllers["spec"]["namespaceSelector"] == {"any": True}
    assert controllers["spec"][endpoints][0]["port"] == "http"


def test_the_operator_and_the_monitor_of_controllers_get_the_same_token(render: Render) -> None:
    objects = render(metrics={"tokenSecret": "scraping", "monitor": {"enabled": True}})
    (monitor,) = [m for m in objects if m["metadata"]["name"] == "metisfl-controllers"]
    (deployment,) = [m for m in objects if m["kind"] == "Deployment"]
    variables = deployment["spec"]["template"]["spec"]["containers"][0]["env"]
    key = {"name": "scraping", "key": "token"}
    assert {"name": "METISFL_METRICS_TOKEN", "valueFrom": {"secretKeyRef": key}} in variables
    assert monitor["spec"]["podMetricsEndpoints"][0]["authorization"] == {"credentials": key}


def test_monitors_look_where_the_operator_works(render: Render) -> None:
    objects = render(namespaces=["team-a"], **EVERYTHING)
    (controllers,) = [m for m in objects if m["metadata"]["name"] == "metisfl-controllers"]
    assert controllers["spec"]["namespaceSelector"] == {"matchNames": ["team-a"]}


def test_dashboards_are_what_grafanas_sidecar_looks_for(render: Render) -> None:
    maps = [m for m in render(**EVERYTHING) if m["kind"] == "ConfigMap"]
    assert {name: text for m in maps for name, text in m["data"].items()} == DASHBOARDS
    assert all(m["metadata"]["labels"]["grafana_dashboard"] == "1" for m in maps)


def test_nothing_of_it_is_there_unless_asked_for(render: Render) -> None:
    kinds = {manifest["kind"] for manifest in render()}
    assert not kinds & {"PodMonitor", "ServiceMonitor", "PrometheusRule", "ConfigMap", "Service"}


def test_two_releases_share_no_name_dashboard_or_alert(chart: Any) -> None:
    def claimed(team: str) -> set[tuple[str, ...]]:
        texts = chart.render(
            {**EVERYTHING, "namespaces": [team], "crds": {"enabled": False}}, name="metisfl", namespace=f"{team}-system"
        )
        found = [
            each for path, text in texts.items() if path.endswith(".yaml") for each in yaml.safe_load_all(text) if each
        ]
        names = {(each["kind"], each["metadata"].get("namespace", ""), each["metadata"]["name"]) for each in found}
        for each in found:
            for file, text in each.get("data", {}).items():
                dashboard = json.loads(text)
                assert len(dashboard["uid"]) <= 40, "Grafana's limit"
                names |= {("file", file), ("uid", dashboard["uid"]), ("title", dashboard["title"])}
            if each["kind"] == "PrometheusRule":
                for query in queries(each):
                    assert len(re.findall(rf'metisfl_\w+{{namespace=~?"{team}', query)) == query.count("metisfl_")
                    names.add(("alert", query))
        return names

    assert not claimed("team-a") & claimed("team-b")


def test_grafanas_operator_gets_every_dashboard(render: Render) -> None:
    wanted = {"enabled": True, "instanceLabels": {"dashboards": "grafana"}}
    objects = render(dashboards={"enabled": True, "grafanaOperator": wanted})
    files = {
        (each["metadata"]["name"], file) for each in objects if each["kind"] == "ConfigMap" for file in each["data"]
    }
    specs = [each["spec"] for each in objects if each["kind"] == "GrafanaDashboard"]
    assert {(spec["configMapRef"]["name"], spec["configMapRef"]["key"]) for spec in specs} == files
    assert [spec["instanceSelector"] for spec in specs] == [{"matchLabels": {"dashboards": "grafana"}}] * len(
        DASHBOARDS
    )


def test_the_notes_name_the_label_that_kube_prometheus_stack_needs(chart: Any) -> None:
    def notes(values: dict[str, Any]) -> str:
        return str(chart.render(values, name="metisfl", namespace="metisfl-system")["metisfl/templates/NOTES.txt"])

    assert "metrics.monitor.labels.release" in notes(EVERYTHING)
    assert "rules.labels.release" in notes(EVERYTHING)
    assert "labels.release" not in notes({"rules": {"enabled": True, "labels": {"release": "stack"}}})
    assert "labels.release" not in notes(EVERYTHING | {"commonLabels": {"release": "stack"}})


def test_a_selected_label_replaces_the_common_one(chart: Any) -> None:
    selected = {"enabled": True, "labels": {"team": "monitoring"}}
    values = {"metrics": {"monitor": selected}, "rules": selected, "dashboards": selected}
    texts = chart.render(values | {"commonLabels": {"team": "research"}}, name="metisfl", namespace="metisfl-system")
    # The text is compared, because a YAML loader would hide a key that is there twice.
    for name in ("monitors", "rules", "dashboards"):
        assert "team: monitoring" in texts[f"metisfl/templates/{name}.yaml"]
        assert "team: research" not in texts[f"metisfl/templates/{name}.yaml"]


@pytest.mark.parametrize(
    ("name", "values"),
    [
        (
            "metisfl",
            {**EVERYTHING, "crds": {"enabled": False}, "namespaces": ["2024"], "serviceAccount": {"name": "2024"}},
        ),
        (
            "metisfl-site",
            {
                "bundle": {"existingSecret": "2024"},
                "sourceConfigMap": "2024",
                "persistence": {"storageClassName": "2024"},
            },
        ),
    ],
)
def test_numeric_names_stay_strings(name: str, values: dict[str, Any]) -> None:
    with Chart.load(ROOT / "charts" / name) as chart:
        texts = chart.render({**values, "priorityClassName": "2024"}, name="2024", namespace="2024")
    rendered = json.dumps([list(yaml.safe_load_all(text)) for path, text in texts.items() if path.endswith(".yaml")])
    assert '": "2024"' in rendered
    assert '": 2024' not in rendered
