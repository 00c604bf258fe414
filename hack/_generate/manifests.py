"""Write manifests/rbac and manifests/operator, the chart with its default values, for `kubectl apply -k manifests`; and
manifests/monitoring, what the chart has for Prometheus and Grafana, for `kubectl apply -k manifests/monitoring`."""

from typing import Any

import yaml
from helm_python import Chart

from . import ROOT

NAMESPACE = "metisfl-system"
HEADER = "# Generated from charts/metisfl by hack/manifests; edit the chart.\n"
FILES = {
    "manifests/rbac/rbac.yaml": ("serviceaccount.yaml", "rbac.yaml", "client-role.yaml"),
    "manifests/operator/deployment.yaml": ("deployment.yaml",),
    # `metisfl install` prints it.
    "driver/metisfl_driver/cluster/operator.yaml": (
        "serviceaccount.yaml",
        "rbac.yaml",
        "client-role.yaml",
        "deployment.yaml",
        "networkpolicy.yaml",
    ),
    "manifests/operator/networkpolicy.yaml": ("networkpolicy.yaml",),
    "manifests/monitoring/monitors.yaml": ("monitors.yaml",),
    "manifests/monitoring/rules.yaml": ("rules.yaml",),
    "manifests/monitoring/dashboards.yaml": ("dashboards.yaml",),
}
MONITORING: dict[str, Any] = {
    "metrics": {"monitor": {"enabled": True}},
    "rules": {"enabled": True},
    "dashboards": {"enabled": True},
}


def manifests() -> dict[str, str]:
    """Path in the repository to text."""
    with Chart.load(ROOT / "charts" / "metisfl") as chart:
        rendered = chart.render(MONITORING, name="metisfl", namespace=NAMESPACE)
    return {path: HEADER + "---\n".join(map(_text, _objects(rendered, templates))) for path, templates in FILES.items()}


def _objects(rendered: dict[str, str], templates: tuple[str, ...]) -> list[dict[str, Any]]:
    texts = (rendered[f"metisfl/templates/{template}"] for template in templates)
    return [_without_helm(found) for text in texts for found in yaml.safe_load_all(text) if found]


def _without_helm(node: Any) -> Any:
    """The object as somebody without Helm would write it."""
    if isinstance(node, dict):
        pairs = ((key, _without_helm(value)) for key, value in node.items() if key != "helm.sh/chart")
        return {key: value for key, value in pairs if (key, value) != ("app.kubernetes.io/managed-by", "Helm")}
    if isinstance(node, list):
        return [_without_helm(child) for child in node]
    return node


def _text(manifest: dict[str, Any]) -> str:
    text: str = yaml.safe_dump(manifest, sort_keys=False, width=120)
    return text


def main() -> None:
    for path, text in manifests().items():
        target = ROOT / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text, encoding="utf-8")
