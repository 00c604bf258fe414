"""What `spec.privacy.differentialPrivacy` requires of the other parts of a spec."""

from __future__ import annotations

from collections.abc import Callable

from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.privacy import MetricsMode, PrivacyUnit
from metisfl.spec.protocol import LateUpdates, ProtocolType
from metisfl.spec.selection import SelectionType
from metisfl.spec.table import StatisticsMode
from metisfl.spec.termination import MetricSource

_FIELD = "self.privacy.differentialPrivacy"


def _settings(spec: Json) -> Json:
    settings: Json = spec.get("privacy", {}).get("differentialPrivacy", {})
    return settings


def _requires(unit: PrivacyUnit, what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    """`holds` and `cel` judge `spec` if it has differential privacy with this unit."""

    def applies(spec: Json) -> bool:
        return bool(_settings(spec)) and _settings(spec).get("unit", PrivacyUnit.EXAMPLE) == unit

    return Constraint(
        path=("spec",),
        message=f"privacy.differentialPrivacy with unit {unit} requires {what}: {reason}",
        holds=lambda spec: not applies(spec) or holds(spec),
        cel=f"!has(self.privacy) || !has({_FIELD}) || {_FIELD}.unit != '{unit}' || {cel}",
    )


def _learners_require(what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> list[Constraint]:
    """The same for each unit with which learners add the noise."""
    return [_requires(unit, what, reason, holds, cel) for unit in PrivacyUnit if unit is not PrivacyUnit.LEARNER]


def _private_metrics_require(what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    return Constraint(
        path=("spec",),
        message=f"privacy.differentialPrivacy.metrics Private requires {what}: {reason}",
        holds=lambda spec: _settings(spec).get("metrics") != MetricsMode.PRIVATE or holds(spec),
        cel=f"!has(self.privacy) || !has({_FIELD}) || !has({_FIELD}.metrics) || {_FIELD}.metrics != 'Private' || {cel}",
    )


def _has_noise_at_learners(spec: Json) -> bool:
    return bool(_settings(spec)) and _settings(spec).get("unit") != PrivacyUnit.LEARNER


def _has_private_statistics(spec: Json) -> bool:
    return bool(spec.get("table", {}).get("statistics") == StatisticsMode.PRIVATE)


def _is_synchronous(spec: Json) -> bool:
    return bool(spec.get("protocol", {}).get("type", ProtocolType.SYNCHRONOUS) == ProtocolType.SYNCHRONOUS)


def _has_no_baseline(spec: Json) -> bool:
    return not spec.get("evaluation", {}).get("localBaseline", False)


def _is_poisson(spec: Json) -> bool:
    return bool(spec.get("selection", {}).get("type") == SelectionType.POISSON)


def _takes_exactly_the_sample(synchronous: Json) -> bool:
    return not synchronous.get("overSelect") and synchronous.get("lateUpdates") != LateUpdates.NEXT_ROUND


def _is_plain_sum(aggregation: Json) -> bool:
    is_mean = (aggregation["rule"], aggregation["weighting"]) == (AggregationRule.FED_AVG, Weighting.PARTICIPANTS)
    return is_mean and "clipNorm" not in aggregation and not aggregation["keepUpdates"]


def _ends_by_evaluators(termination: Json) -> bool:
    return all(termination[name]["source"] == MetricSource.EVALUATORS for name in _CRITERIA if name in termination)


def _keeps_its_state(group: Json) -> bool:
    return "storage" in group or group.get("external", False) or group.get("role") == "Evaluator"


_POISSON = f"self.selection.type == '{SelectionType.POISSON}'"
_NO_PRIVATE_STATISTICS = f"!has(self.table) || self.table.statistics != '{StatisticsMode.PRIVATE}'"
_CRITERIA = ("targetMetric", "plateau")
_SYNCHRONOUS = f"self.protocol.type == '{ProtocolType.SYNCHRONOUS}'"
_NO_BASELINE = "!has(self.evaluation.localBaseline) || !self.evaluation.localBaseline"

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec", "privacy", "differentialPrivacy"),
        message="delta must be below 1",
        holds=lambda settings: float(settings.get("delta", 0)) < 1,
        cel="double(self.delta) < 1.0",
    ),
    Constraint(
        path=("spec",),
        message="table.statistics Private requires privacy.differentialPrivacy, with a unit other than Learner",
        holds=lambda spec: not _has_private_statistics(spec) or _has_noise_at_learners(spec),
        cel=f"{_NO_PRIVATE_STATISTICS} || (has(self.privacy) && has({_FIELD}) && {_FIELD}.unit != 'Learner')",
    ),
    _requires(
        PrivacyUnit.PERSON,
        "table.person for table.statistics Private",
        "the statistics are collected before the learner's code can name the persons",
        lambda spec: not _has_private_statistics(spec) or "person" in spec["table"],
        f"{_NO_PRIVATE_STATISTICS} || has(self.table.person)",
    ),
    Constraint(
        path=("spec", "privacy", "differentialPrivacy"),
        message="evaluatedVersions requires metrics Private",
        holds=lambda settings: "evaluatedVersions" not in settings or settings.get("metrics") == MetricsMode.PRIVATE,
        cel="!has(self.evaluatedVersions) || (has(self.metrics) && self.metrics == 'Private')",
    ),
    _private_metrics_require(
        "a unit other than Learner",
        "the noise hides one example or person in a learner's histogram",
        _has_noise_at_learners,
        f"{_FIELD}.unit != 'Learner'",
    ),
    _private_metrics_require(
        "no learner group with role Evaluator",
        "the metrics of evaluators are exact",
        lambda spec: all(group.get("role") != "Evaluator" for group in spec["learnerGroups"]),
        "self.learnerGroups.all(g, !has(g.role) || g.role != 'Evaluator')",
    ),
    _private_metrics_require(
        "a selection other than PowerOfChoice",
        "learners send no metrics of their own",
        lambda spec: spec["selection"]["type"] != SelectionType.POWER_OF_CHOICE,
        f"self.selection.type != '{SelectionType.POWER_OF_CHOICE}'",
    ),
    _private_metrics_require(
        "evaluatedVersions above 1 for termination.targetMetric and plateau",
        "otherwise, only the last version has metrics",
        lambda spec: (
            _settings(spec).get("evaluatedVersions", 1) > 1 or spec["termination"].keys().isdisjoint(_CRITERIA)
        ),
        f"(has({_FIELD}.evaluatedVersions) && {_FIELD}.evaluatedVersions > 1) || "
        "(!has(self.termination.targetMetric) && !has(self.termination.plateau))",
    ),
    *_learners_require(
        "noiseMultiplier, or protocol Synchronous",
        "with other protocols, the number of steps is not known in advance",
        lambda spec: "noiseMultiplier" in _settings(spec) or _is_synchronous(spec),
        f"has({_FIELD}.noiseMultiplier) || {_SYNCHRONOUS}",
    ),
    *_learners_require(
        "evaluation.localBaseline false",
        "the baseline is a second training on the same examples",
        _has_no_baseline,
        _NO_BASELINE,
    ),
    _requires(
        PrivacyUnit.LEARNER,
        "selection.type Poisson",
        "the accountant assumes that each learner is drawn independently and in secret",
        _is_poisson,
        _POISSON,
    ),
    Constraint(
        path=("spec",),
        message="selection.type Poisson requires privacy.differentialPrivacy with unit Learner; otherwise, use Random",
        holds=lambda spec: not _is_poisson(spec) or _settings(spec).get("unit") == PrivacyUnit.LEARNER,
        cel=f"!({_POISSON}) || (has(self.privacy) && has({_FIELD}) && {_FIELD}.unit == '{PrivacyUnit.LEARNER}')",
    ),
    _requires(
        PrivacyUnit.LEARNER,
        "protocol Synchronous without overSelect and late updates",
        "one learner must not decide whether another one counts",
        lambda spec: _is_synchronous(spec) and _takes_exactly_the_sample(spec["protocol"].get("synchronous", {})),
        f"{_SYNCHRONOUS} && (!has(self.protocol.synchronous) || "
        "((!has(self.protocol.synchronous.overSelect) || self.protocol.synchronous.overSelect == 0) && "
        "(!has(self.protocol.synchronous.lateUpdates) || self.protocol.synchronous.lateUpdates == 'Drop')))",
    ),
    _requires(
        PrivacyUnit.LEARNER,
        "aggregation.rule FedAvg and weighting Participants, without aggregation.clipNorm and keepUpdates",
        "the noise hides one update of privacy.differentialPrivacy.clipNorm in a sum with equal weights",
        lambda spec: _is_plain_sum(spec["aggregation"]),
        "self.aggregation.rule == 'FedAvg' && self.aggregation.weighting == 'Participants' && "
        "!has(self.aggregation.clipNorm) && self.aggregation.keepUpdates == 0",
    ),
    _requires(
        PrivacyUnit.LEARNER,
        "no secureAggregation",
        "the controller clips each update",
        lambda spec: "secureAggregation" not in spec["privacy"],
        "!has(self.privacy.secureAggregation)",
    ),
    _requires(
        PrivacyUnit.LEARNER,
        "source Evaluators in targetMetric and plateau, and no localBaseline",
        "learners evaluate only the last version, because their metrics would name the participants",
        lambda spec: _has_no_baseline(spec) and _ends_by_evaluators(spec["termination"]),
        f"({_NO_BASELINE})"
        + "".join(
            f" && (!has(self.termination.{name}) || self.termination.{name}.source == 'Evaluators')"
            for name in _CRITERIA
        ),
    ),
)

CLUSTER_CONSTRAINTS: tuple[Constraint, ...] = (
    *_learners_require(
        "storage in each learner group that trains in pods",
        "a new pod must know what its predecessor has spent; add `storage: {}`",
        lambda spec: all(map(_keeps_its_state, spec["learnerGroups"])),
        "self.learnerGroups.all(g, has(g.storage) || (has(g.external) && g.external) || "
        "(has(g.role) && g.role == 'Evaluator'))",
    ),
)
