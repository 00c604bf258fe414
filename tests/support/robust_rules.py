"""The rules that withstand attackers, as core's table has them: what each needs to withstand a number of them."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import PROPERTIES, AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import aligned_zeros
from metisfl_controller.aggregation.registry import rule_classes, rule_of
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.gathering import GatheringRule

ROBUST = tuple(rule.value for rule, properties in PROPERTIES.items() if properties.robust)
UNWEIGHTED = tuple(rule for rule in ROBUST if not PROPERTIES[AggregationRule(rule)].weighted)
BY_COORDINATE = tuple(rule for rule in ROBUST if PROPERTIES[AggregationRule(rule)].by_coordinate)
COMPARING = tuple(rule for rule in ROBUST if getattr(rule_classes()[AggregationRule(rule)], "compares", False))
"""Those that compare updates as vectors."""

_PARAMETERS: dict[str, Callable[[int], dict[str, Any]]] = {
    # As large as the share of attackers among the fewest learners.
    "TrimmedMean": lambda attackers: {"fraction": f"{attackers / (2 * attackers + 1) - 1e-12:.12f}"},
    "GeometricMedian": lambda attackers: {"iterations": 300},
    "CenteredClip": lambda attackers: {"iterations": 50},
}
"""Of the rules whose table says nothing of attackers."""


def robust_rule(name: str, encoding: Encoding, attackers: int = 2) -> GatheringRule:
    """The rule, made to withstand so many."""
    properties = PROPERTIES[AggregationRule(name)]
    members: dict[str, Any] = {"rule": name}
    if properties.updates_per_attacker is not None:
        members[properties.member] = {"byzantine": attackers}
    elif name in _PARAMETERS:
        members[properties.member] = _PARAMETERS[name](attackers)
    rule = rule_of(
        RuleContext.without_federation(AggregationSpec.model_validate(members), encoding, aligned_zeros, Path())
    )
    assert isinstance(rule, GatheringRule)
    return rule


def learners_needed(name: str, attackers: int) -> int:
    """Without which the rule does not withstand so many."""
    factor = PROPERTIES[AggregationRule(name)].updates_per_attacker
    return 2 * attackers + 1 if factor is None else factor * attackers + 3
