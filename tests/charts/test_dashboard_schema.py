"""The dashboards follow Grafana's schema, in the form of the typed classes that Grafana generates from it."""

import json
from enum import Enum
from pathlib import Path
from types import UnionType
from typing import Literal, Union, get_args, get_origin, get_type_hints

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models import units
from grafana_foundation_sdk.models.dashboard import Dashboard

from metisfl_operator.reconcile.apply import holds

FILES = sorted((Path(__file__).parents[2] / "charts" / "metisfl" / "files" / "dashboards").glob("*.json"))


def is_valid(document):
    """The classes drop unknown fields, and do not check types themselves."""
    register_default_plugins()
    parsed = Dashboard.from_json(document)
    return holds(document, json.loads(JSONEncoder().encode(parsed))) and has_type(parsed, Dashboard)


def has_type(value, expected):
    origin, arguments = get_origin(expected), get_args(expected)
    if origin in (Union, UnionType):
        return any(has_type(value, each) for each in arguments)
    if origin is Literal:
        return value in arguments
    if origin is list:
        return isinstance(value, list) and all(has_type(each, arguments[0]) for each in value)
    if origin is None and issubclass(expected, Enum):
        return value in [each.value for each in expected]
    if isinstance(value, dict) and hasattr(expected, "from_json"):
        # The classes leave the items of some lists unparsed.
        parsed = expected.from_json(value)
        return holds(value, json.loads(JSONEncoder().encode(parsed))) and has_type(parsed, expected)
    fields = get_type_hints(type(value))
    return isinstance(value, int | float if expected is float else origin or expected) and all(
        has_type(getattr(value, name), each) for name, each in fields.items()
    )


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_a_dashboard_is_valid_and_each_panel_has_a_description_and_a_unit(file):
    document = json.loads(file.read_text())
    assert is_valid(document)
    assert document["templating"]["list"][0]["current"] == {"text": "default", "value": "default"}
    for panel in document["panels"]:
        assert panel["description"]
        assert panel["fieldConfig"]["defaults"]["unit"] in vars(units).values()


@pytest.mark.parametrize(
    ("right", "wrong"),
    [("legendFormat", "legend"), ("stepAfter", "step"), ("value_and_name", "both"), ('"w": 6', '"w": "6"')],
)
def test_a_mistake_is_noticed(right, wrong):
    assert not is_valid(json.loads(FILES[0].read_text().replace(right, wrong)))
