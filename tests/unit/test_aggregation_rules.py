"""Every aggregation rule has all its parts. Each test names the file in which one is missing."""

import re
from pathlib import Path

import pytest

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import PROPERTIES, AggregationRule
from metisfl.spec.structural import structural_schema

ROOT = Path(__file__).parents[2]
FIELDS = structural_schema(AggregationSpec)["properties"]
PAGES = ("docs/training/aggregation.md",)

every_rule = pytest.mark.parametrize("rule", AggregationRule)


@every_rule
def test_has_a_row(rule: AggregationRule) -> None:
    assert rule in PROPERTIES, f"{rule} has no row in PROPERTIES of core/metisfl/spec/aggregation_rules.py"


@every_rule
def test_has_a_class(rule: AggregationRule) -> None:
    from metisfl_controller.aggregation.registry import rule_classes

    assert rule in rule_classes(), (
        f"no class in controller_service/metisfl_controller/aggregation/rules implements {rule}"
    )


@every_rule
def test_is_specified(rule: AggregationRule) -> None:
    where = "AggregationSpec of core/metisfl/spec/aggregation.py"
    assert re.search(rf"\b{rule}\b", FIELDS["rule"]["description"]), f"{rule} is not explained at `rule` of {where}"
    member = PROPERTIES[rule].member
    assert member is None or member in FIELDS, f"{where} has no member {member}, as {rule}'s row says"


def test_every_member_belongs_to_a_rule() -> None:
    described = {name for name, field in FIELDS.items() if "For rule " in field["description"]}
    named = {properties.member for properties in PROPERTIES.values() if properties.member}
    assert described - named == set(), "these members are in no row of core/metisfl/spec/aggregation_rules.py"
    assert named - described == set(), "these members are in no field of AggregationSpec that begins with `For rule`"


@every_rule
def test_is_documented(rule: AggregationRule) -> None:
    rows = [line for page in PAGES for line in (ROOT / page).read_text().splitlines()]
    assert any(line.startswith(f"| `{rule}` |") for line in rows), (
        f"{rule} has no row in the tables of {' or '.join(PAGES)}"
    )
