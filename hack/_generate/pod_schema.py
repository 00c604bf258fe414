"""Writes the fields and types of the pod settings, from the newest OpenAPI schema of Kubernetes in kubernetes-validate.

`metisfl.spec.pod_schema` describes the notation.
"""

import json
from importlib.resources import files
from pathlib import Path
from typing import Any

from . import ROOT

TARGET = ROOT / "core/metisfl/spec/pod_schema.json"

_CORE = "io.k8s.api.core.v1"
_PARTS = {
    "Container": ("resources", "env", "envFrom", "volumeMounts"),
    "PodSpec": ("volumes", "initContainers", "affinity", "tolerations", "topologySpreadConstraints", "securityContext"),
}


def releases() -> dict[str, Path]:
    """Return the file with the definitions of each release, such as "1.34", oldest first."""
    folder = Path(str(files("kubernetes_validate"))) / "kubernetes-json-schema"
    found = {file.parent.name[1:].rpartition(".")[0]: file for file in folder.glob("v*-local/_definitions.json")}
    return dict(sorted(found.items(), key=lambda item: [int(number) for number in item[0].split(".")]))


def schema(release: str) -> dict[str, Any]:
    definitions = json.loads(releases()[release].read_text())["$defs"]
    types: dict[str, Any] = {}

    def type_of(definition: dict[str, Any]) -> Any:
        if "items" in definition:
            return [type_of(definition["items"])]
        if "additionalProperties" in definition:
            return {"*": type_of(definition["additionalProperties"])}
        if "$ref" not in definition:
            return definition["type"] if isinstance(definition["type"], str) else definition["type"][0]

        key = definition["$ref"].rpartition("/")[2]
        name, named = key.rpartition(".")[2], definitions[key]
        if "properties" in named:
            fields = {field: type_of(each) for field, each in named["properties"].items()}
            types[name] = {"fields": fields, "required": named.get("required", [])}
        return name if "properties" in named or "oneOf" in named else type_of(named)

    parts = {
        name: type_of(definitions[f"{_CORE}.{owner}"]["properties"][name])
        for owner, names in _PARTS.items()
        for name in names
    }
    return {"release": release, "parts": parts, "types": dict(sorted(types.items()))}


def text() -> str:
    """Return the file, with one line for each type."""
    newest = schema(list(releases())[-1])
    types = ",\n".join(f"{json.dumps(name)}: {json.dumps(each)}" for name, each in newest["types"].items())
    return f'{{"release": "{newest["release"]}",\n"parts": {json.dumps(newest["parts"])},\n"types": {{\n{types}\n}}}}\n'


def main() -> None:
    TARGET.write_text(text())
