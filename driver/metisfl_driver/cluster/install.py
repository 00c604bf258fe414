"""Manifests that install the operator like the chart does with its default values. Pure."""

from collections.abc import Mapping
from importlib.resources import files
from typing import Any

import yaml

from metisfl.spec.reading.documents import yaml_text
from metisfl.variables import OperatorVariable
from metisfl_driver.cluster.crd import crd

CHART_NAMESPACE = "metisfl-system"
_IMAGE_VARIABLES = {OperatorVariable.CONTROLLER_IMAGE: "controller", OperatorVariable.LEARNER_IMAGE: "learner"}


def default_image(role: str) -> str:
    """The image of this release for `role`: controller or learner."""
    (deployment,) = (manifest for manifest in _operator_objects() if manifest["kind"] == "Deployment")
    variables = deployment["spec"]["template"]["spec"]["containers"][0]["env"]
    return str(next(variable["value"] for variable in variables if _IMAGE_VARIABLES.get(variable["name"]) == role))


def installation(namespace: str, images: Mapping[str, str], with_crd: bool) -> str:
    """Return the YAML that installs the operator with `kubectl apply -f -`.

    `images` replaces the chart's images, and has the roles operator, controller and learner as keys.
    """
    objects = [_in_namespace(manifest, namespace) for manifest in _operator_objects()]
    for manifest in objects:
        if manifest["kind"] == "Deployment":
            _set_images(manifest["spec"]["template"]["spec"]["containers"][0], images)

    prerequisites: list[dict[str, Any]] = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}]
    if with_crd:
        prerequisites.append(crd())
    return "---\n".join(yaml_text(document) for document in (*prerequisites, *objects))


def _operator_objects() -> list[Any]:
    """Return the objects that the chart renders with its default values."""
    text = files("metisfl_driver.cluster").joinpath("operator.yaml").read_text(encoding="utf-8")
    return list(yaml.safe_load_all(text))


def _in_namespace(node: Any, namespace: str) -> Any:
    """Return a copy of a manifest, or of a part of one, with `namespace` in place of the chart's namespace."""
    if isinstance(node, list):
        return [_in_namespace(child, namespace) for child in node]
    if not isinstance(node, dict):
        return node
    copy = {key: _in_namespace(value, namespace) for key, value in node.items()}
    if copy.get("namespace") == CHART_NAMESPACE:
        copy["namespace"] = namespace
    return copy


def _set_images(container: dict[str, Any], images: Mapping[str, str]) -> None:
    """Set the operator's own image in its `container`, and the variables that name the other default images."""
    if "operator" in images:
        container["image"] = images["operator"]
    for variable in container["env"]:
        role = _IMAGE_VARIABLES.get(variable["name"], "")
        if role in images:
            variable["value"] = images[role]
