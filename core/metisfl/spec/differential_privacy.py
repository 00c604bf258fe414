"""What `spec.privacy.differentialPrivacy` requires of the other parts of a spec."""

from metisfl.secure_aggregation.graph import LARGEST_COMPLETE, most_colluders
from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.conditions import FieldCondition, Json, above, below, equals, has, twins
from metisfl.spec.constraint import Constraint, Setting, require
from metisfl.spec.groups import HAS_EVALUATORS
from metisfl.spec.overlap import OVERLAP
from metisfl.spec.privacy import (
    MASKS,
    NOISE_AT_CONTROLLER,
    NOISE_AT_LEARNERS,
    SECURE_AGGREGATION,
    MetricsMode,
    PrivacyUnit,
)
from metisfl.spec.protocol import LATE_UPDATES, ProtocolType
from metisfl.spec.selection import SelectionType
from metisfl.spec.table import StatisticsMode
from metisfl.spec.termination import ENDS_BY_METRIC, MetricSource
from metisfl.spec.training import LOCAL_BASELINE

_FIELD = "privacy.differentialPrivacy"
_UNITS = {unit: Setting(f"{_FIELD} with unit {unit}", equals(f"{_FIELD}.unit", unit)) for unit in PrivacyUnit}
_PRIVATE_METRICS = Setting(f"{_FIELD}.metrics Private", equals(f"{_FIELD}.metrics", MetricsMode.PRIVATE))
_PRIVATE_STATISTICS = equals("table.statistics", StatisticsMode.PRIVATE)
_POISSON = equals("selection.type", SelectionType.POISSON)
_SYNCHRONOUS = equals("protocol.type", ProtocolType.SYNCHRONOUS)
_SHARED = Setting(f"{_FIELD}.sharedNoise", has(f"{_FIELD}.sharedNoise"))


def _withstands_colluders(spec: Json) -> bool:
    privacy = spec["privacy"]
    colluders: int = privacy["differentialPrivacy"]["sharedNoise"].get("colluders", 1)
    return colluders <= most_colluders(privacy["secureAggregation"].get("minContributors", 3))


_WITHSTANDS_COLLUDERS = twins(
    _withstands_colluders,
    f"[self.{_FIELD}.sharedNoise.colluders].all(c, c + 2 <= self.privacy.secureAggregation.minContributors && "
    f"(5 * c <= {LARGEST_COMPLETE} || 5 * c <= self.privacy.secureAggregation.minContributors))",
)


def _learners_require(what: str, reason: str, condition: FieldCondition) -> list[Constraint]:
    """One constraint with this requirement for each unit with which learners add the noise."""
    return [_UNITS[unit].requires(what, reason, condition) for unit in PrivacyUnit if unit is not PrivacyUnit.LEARNER]


def _by_evaluators(criterion: str) -> FieldCondition:
    """Return the condition that the termination criterion at this path is unset or uses the evaluators' metrics."""
    return has(criterion).implies(equals(f"{criterion}.source", MetricSource.EVALUATORS))


def _keeps_its_state(group: Json) -> bool:
    """Return whether a group has `storage`, or needs none because it is external or only evaluates."""
    return "storage" in group or group.get("external", False) or group.get("role") == "Evaluator"


CONSTRAINTS: tuple[Constraint, ...] = (
    require(below("delta", 1), "delta must be below 1", ("spec", "privacy", "differentialPrivacy")),
    require(
        _PRIVATE_STATISTICS.implies(NOISE_AT_LEARNERS),
        "table.statistics Private requires privacy.differentialPrivacy, with a unit other than Learner",
    ),
    require(
        _UNITS[PrivacyUnit.PERSON].chosen.implies(_PRIVATE_STATISTICS.implies(has("table.person"))),
        f"if {_FIELD}.unit is Person and table.statistics is Private, table.person must be set: the statistics are "
        "collected before the learner's code can say which person each row belongs to",
    ),
    require(
        has("evaluatedVersions").implies(equals("metrics", MetricsMode.PRIVATE)),
        "evaluatedVersions requires metrics Private",
        ("spec", "privacy", "differentialPrivacy"),
    ),
    _PRIVATE_METRICS.requires(
        "a unit other than Learner",
        "the noise in private metrics hides one example or person, not a whole learner",
        NOISE_AT_LEARNERS,
    ),
    _PRIVATE_METRICS.requires(
        "that no learner group has role Evaluator", "the metrics of evaluators are exact", ~HAS_EVALUATORS
    ),
    _PRIVATE_METRICS.requires(
        "a selection other than PowerOfChoice",
        "that selection ranks learners by their individual metrics, which they do not send in this mode",
        ~equals("selection.type", SelectionType.POWER_OF_CHOICE),
    ),
    _PRIVATE_METRICS.requires(
        "evaluatedVersions above 1 if termination.targetMetric or termination.plateau is set",
        "otherwise, only the last version has metrics",
        ENDS_BY_METRIC.implies(above(f"{_FIELD}.evaluatedVersions", 1)),
    ),
    *_learners_require(
        "noiseMultiplier, or protocol Synchronous",
        "with other protocols, the noise cannot be derived from the privacy budget, because the number of steps is "
        "not known in advance",
        has(f"{_FIELD}.noiseMultiplier") | _SYNCHRONOUS,
    ),
    *_learners_require(
        "evaluation.localBaseline false",
        "the baseline would train on the same examples again, and so spend more of the privacy budget",
        ~LOCAL_BASELINE,
    ),
    _SHARED.requires(
        "secureAggregation with type Masks, and unit Example or Person",
        "a single update has too little noise, so nobody may read it",
        MASKS & NOISE_AT_LEARNERS,
    ),
    _SHARED.requires(
        f"at most minContributors - 2 colluders, and also at most {LARGEST_COMPLETE // 5} or a fifth of "
        "minContributors, whichever is larger",
        "at least two learners that do not collude must share the noise, and in large rounds, the masks do not "
        "protect against more colluders",
        SECURE_AGGREGATION.implies(_WITHSTANDS_COLLUDERS),
    ),
    _SHARED.requires(
        "training.steps 1, proximalMu 0, and protocol Synchronous without overlap",
        "a second step would start from a model with only one learner's share of the noise",
        equals("training.steps", 1) & ~above("training.proximalMu", 0) & _SYNCHRONOUS & ~OVERLAP,
    ),
    _SHARED.requires(
        "aggregation.rule FedAvg and weighting TrainingExamples, without aggregation.clipNorm",
        "the shares only add up to the whole noise if they are neither weighted nor clipped",
        equals("aggregation.rule", AggregationRule.FED_AVG)
        & equals("aggregation.weighting", Weighting.TRAINING_EXAMPLES)
        & ~has("aggregation.clipNorm"),
    ),
    _SHARED.requires(
        "a federation without parent",
        "all shares of the noise must be in one masked sum",
        ~has("parent"),
    ),
    _UNITS[PrivacyUnit.LEARNER].requires(
        "selection.type Poisson",
        "the accountant assumes that each learner is drawn independently and in secret",
        _POISSON,
    ),
    require(
        _POISSON.implies(NOISE_AT_CONTROLLER),
        "selection.type Poisson requires privacy.differentialPrivacy with unit Learner; otherwise, use Random",
    ),
    _UNITS[PrivacyUnit.LEARNER].requires(
        "protocol Synchronous without overSelect and late updates",
        "one learner's participation must not affect whether another learner's update is used",
        _SYNCHRONOUS & ~above("protocol.synchronous.overSelect", 0) & ~LATE_UPDATES,
    ),
    _UNITS[PrivacyUnit.LEARNER].requires(
        "aggregation.rule FedAvg and weighting Participants, without aggregation.clipNorm and keepUpdates",
        "the noise is calibrated for a sum of equally weighted updates, each clipped to "
        "privacy.differentialPrivacy.clipNorm",
        equals("aggregation.rule", AggregationRule.FED_AVG)
        & equals("aggregation.weighting", Weighting.PARTICIPANTS)
        & ~has("aggregation.clipNorm")
        & equals("aggregation.keepUpdates", 0),
    ),
    _UNITS[PrivacyUnit.LEARNER].requires(
        "a federation without secureAggregation", "the controller clips each update", ~SECURE_AGGREGATION
    ),
    _UNITS[PrivacyUnit.LEARNER].requires(
        "that termination.targetMetric and termination.plateau use the metrics of evaluators (source Evaluators), and "
        "that evaluation.localBaseline is false",
        "if the training learners sent metrics during the run, they would reveal who took part in each round",
        ~LOCAL_BASELINE & _by_evaluators("termination.targetMetric") & _by_evaluators("termination.plateau"),
    ),
)

CLUSTER_CONSTRAINTS: tuple[Constraint, ...] = (
    *_learners_require(
        "storage in each learner group that trains in pods",
        "a new pod must know how much of the privacy budget its predecessor has spent; add `storage: {}`",
        twins(
            lambda spec: all(map(_keeps_its_state, spec["learnerGroups"])),
            "self.learnerGroups.all(g, has(g.storage) || (has(g.external) && g.external) || "
            "(has(g.role) && g.role == 'Evaluator'))",
        ),
    ),
)
