"""The aggregation rules, and what validation needs to know about them: one row for each rule, without defaults.

To add a rule, add its name and its row here, its parameters to `metisfl.spec.aggregation`, its class to
`metisfl_controller.aggregation.rules`, and a row to the table in docs/training/aggregation.md.
tests/unit/test_aggregation_rules.py names missing parts.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, StrEnum, auto

from metisfl.spec.conditions import Json


class AggregationRule(StrEnum):
    FED_AVG = "FedAvg"
    FED_STRIDE = "FedStride"
    FED_NOVA = "FedNova"
    FED_REC = "FedRec"
    SCAFFOLD = "Scaffold"
    MEDIAN = "Median"
    TRIMMED_MEAN = "TrimmedMean"
    KRUM = "Krum"
    MULTI_KRUM = "MultiKrum"
    BULYAN = "Bulyan"
    GEOMETRIC_MEDIAN = "GeometricMedian"
    CENTERED_CLIP = "CenteredClip"
    CUSTOM = "Custom"


class WithoutRounds(Enum):
    """Whether a rule can be used with protocol Asynchronous."""

    NEVER = auto()
    """The rule needs all updates of a round at once."""

    UNBUFFERED = auto()
    """The rule needs whole models, which learners only send if bufferSize is 1."""

    ALWAYS = auto()


@dataclass(frozen=True, kw_only=True)
class RuleProperties:
    """What validation needs to know about an aggregation rule."""

    member: str | None
    """The member of `spec.aggregation` with the rule's parameters; None if it has none."""

    robust: bool
    """The rule tolerates attackers. It cannot be combined with a server optimiser or clipping."""

    weighted: bool
    """Updates are weighted by `aggregation.weighting`. Otherwise, all have the same weight."""

    by_coordinate: bool
    """The rule compares the values of each parameter separately, so it needs all of them. Codec TopK omits most."""

    updates_per_attacker: int | None
    """n, if a round needs n · byzantine + 3 updates, with `byzantine` from the rule's member; None if one update is
    enough."""

    control_variates: bool
    """Learners correct their steps with control variates."""

    sum_is_enough: bool
    """The rule only needs the weighted sum of the updates, which is the result of secure aggregation."""

    of_means: bool
    """The rule gives the same result if an update is the weighted mean of several learners' updates."""

    without_rounds: WithoutRounds


PROPERTIES: Mapping[AggregationRule, RuleProperties] = {
    AggregationRule.FED_AVG: RuleProperties(
        member=None,
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=True,
        of_means=True,
        without_rounds=WithoutRounds.ALWAYS,
    ),
    AggregationRule.FED_STRIDE: RuleProperties(
        member="fedStride",
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=True,
        of_means=True,
        without_rounds=WithoutRounds.ALWAYS,
    ),
    AggregationRule.FED_NOVA: RuleProperties(
        member="fedNova",
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=True,
        of_means=False,
        without_rounds=WithoutRounds.ALWAYS,
    ),
    AggregationRule.FED_REC: RuleProperties(
        member="fedRec",
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=True,
        without_rounds=WithoutRounds.UNBUFFERED,
    ),
    AggregationRule.SCAFFOLD: RuleProperties(
        member=None,
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=True,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.MEDIAN: RuleProperties(
        member=None,
        robust=True,
        weighted=False,
        by_coordinate=True,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.TRIMMED_MEAN: RuleProperties(
        member="trimmedMean",
        robust=True,
        weighted=False,
        by_coordinate=True,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.KRUM: RuleProperties(
        member="krum",
        robust=True,
        weighted=False,
        by_coordinate=False,
        updates_per_attacker=2,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.MULTI_KRUM: RuleProperties(
        member="multiKrum",
        robust=True,
        weighted=False,
        by_coordinate=False,
        updates_per_attacker=2,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.BULYAN: RuleProperties(
        member="bulyan",
        robust=True,
        weighted=False,
        by_coordinate=True,
        updates_per_attacker=4,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.GEOMETRIC_MEDIAN: RuleProperties(
        member="geometricMedian",
        robust=True,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.CENTERED_CLIP: RuleProperties(
        member="centeredClip",
        robust=True,
        weighted=False,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
    AggregationRule.CUSTOM: RuleProperties(
        member="custom",
        robust=False,
        weighted=True,
        by_coordinate=False,
        updates_per_attacker=None,
        control_variates=False,
        sum_is_enough=False,
        of_means=False,
        without_rounds=WithoutRounds.NEVER,
    ),
}


def properties_of(aggregation: Json) -> RuleProperties:
    """Properties of the rule in `spec.aggregation`."""
    return PROPERTIES[AggregationRule(aggregation.get("rule", AggregationRule.FED_AVG))]


def rules_that(condition: Callable[[RuleProperties], bool]) -> tuple[str, ...]:
    """Names of the rules whose properties meet a condition, in the order of the table."""
    return tuple(rule.value for rule, properties in PROPERTIES.items() if condition(properties))
