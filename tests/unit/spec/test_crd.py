"""The generated CRD: bounded everywhere, documented everywhere, and never older than the models."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from metisfl.spec.constraints import CONSTRAINTS
from metisfl.spec.field_table import FIXED
from metisfl.spec.status import ConditionType
from metisfl_driver.cluster.crd import crd, crd_yaml, schema

ROOT = Path(__file__).parents[3]
NOT_STRUCTURAL = {"$ref", "$defs", "anyOf", "allOf", "oneOf", "const", "title", "propertyNames", "patternProperties"}


def nodes(node: dict[str, Any], path: str = "") -> Iterator[tuple[str, dict[str, Any]]]:
    """Every schema in a schema, with its path."""
    yield path, node
    for name, child in node.get("properties", {}).items():
        yield from nodes(child, f"{path}.{name}")
    for keyword, mark in (("items", "[]"), ("additionalProperties", "{}")):
        if keyword in node:
            yield from nodes(node[keyword], path + mark)


def under(*prefixes: str) -> list[tuple[str, dict[str, Any]]]:
    found = [(path, node) for path, node in nodes(schema()) if path.startswith(prefixes)]
    assert found
    return found


def test_structural() -> None:
    for path, node in under(""):
        assert not NOT_STRUCTURAL & node.keys(), path
        assert node["type"] in {"object", "array", "string", "integer", "boolean"}, path  # and no floats
        assert node.get("additionalProperties") is not False, path
        for bound in ("exclusiveMinimum", "exclusiveMaximum"):
            assert node.get(bound, True) is True, path


def test_bounded() -> None:
    """The API server estimates the cost of a rule by these bounds, and etcd has to hold what they allow."""
    for path, node in under(".spec", ".status"):
        match node["type"]:
            case "string":
                assert {"maxLength", "enum"} & node.keys() or node.get("format") == "date-time", path
            case "integer":
                assert "minimum" in node, path
            case "array":
                assert "maxItems" in node, path
            case "object":
                assert {"properties", "maxProperties"} & node.keys(), path


def test_spec_numbers_have_both_bounds() -> None:
    for path, node in under(".spec."):
        assert node["type"] != "integer" or {"minimum", "maximum"} <= node.keys(), path


def test_patterns_repeat_at_most_1000_times() -> None:
    """API servers compile patterns with Go's regexp, which refuses more."""
    for path, node in under(""):
        counts = re.findall(r"\{(\d+)(?:,(\d*))?\}", node.get("pattern", ""))
        assert all(int(count) <= 1000 for pair in counts for count in pair if count), path


def test_every_field_of_the_spec_is_explained() -> None:
    silent = [path for path, node in nodes(schema()) if not node.get("description") and path.count(".") > 1]
    # Elements of lists and maps are explained where the list is.
    assert [path for path in silent if not path.endswith(("[]", "{}"))] == []


def test_every_rule_is_in_the_schema() -> None:
    written = {rule["message"] for _, node in nodes(schema()) for rule in node.get("x-kubernetes-validations", [])}
    assert {rule.message for rule in CONSTRAINTS if rule.cel} | {fixed.message for fixed in FIXED} <= written


def test_groups_are_a_map_keyed_by_name() -> None:
    groups = schema()["properties"]["spec"]["properties"]["learnerGroups"]
    assert groups["x-kubernetes-list-type"] == "map"
    assert groups["x-kubernetes-list-map-keys"] == ["name"]


def test_conditions_are_full_metav1_conditions() -> None:
    condition = schema()["properties"]["status"]["properties"]["conditions"]["items"]
    assert set(condition["properties"]) == {
        "type",
        "status",
        "reason",
        "message",
        "observedGeneration",
        "lastTransitionTime",
    }
    assert condition["properties"]["status"]["enum"] == ["True", "False", "Unknown"]
    assert all(word in condition["properties"]["type"]["description"] for word in ConditionType)


def test_the_status_is_a_subresource() -> None:
    (version,) = crd()["spec"]["versions"]
    assert version["subresources"] == {"status": {}}


@pytest.mark.parametrize(
    ("copy", "rules"),
    [
        ("manifests/crd/federations.yaml", True),
        ("charts/metisfl/files/federations.yaml", True),
        ("charts/metisfl/files/federations-without-rules.yaml", False),
    ],
)
def test_copies_are_fresh(copy: str, rules: bool) -> None:
    assert (ROOT / copy).read_text() == crd_yaml(rules=rules), f"{copy} is stale: run hack/crd"


@pytest.mark.extended
def test_without_rules_there_is_no_cel() -> None:
    assert "x-kubernetes-validations" in crd_yaml()
    assert "x-kubernetes-validations" not in crd_yaml(rules=False)


@pytest.mark.extended
def test_yaml_says_the_same() -> None:
    assert yaml.safe_load(crd_yaml()) == crd()
