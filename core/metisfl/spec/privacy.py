"""`spec.privacy`: secure aggregation and differential privacy."""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec import groups, participants
from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import properties_of, rules_that
from metisfl.spec.conditions import Json
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import PositiveDecimalString, PositiveFraction, SpecModel
from metisfl.spec.protocol import LateUpdates, ProtocolType
from metisfl.spec.transport import CodecName

MAX_LEARNERS = 1000
"""With masks, the controller sends everybody's keys to everybody. With CKKS, larger sums would not be exact."""


class SecureAggregationType(StrEnum):
    MASKS = "Masks"
    CKKS = "Ckks"


class SecureAggregationSpec(SpecModel):
    """The controller adds the learners' updates without being able to read any of them."""

    type: SecureAggregationType = SecureAggregationType.MASKS
    """Masks: learners add pairwise masks that cancel out in the sum (arXiv 1611.04482). A round tolerates lost learners
    if more than half of its participants, and at least minContributors, remain. With more than 50 participants, it
    tolerates the loss of a fifth. Ckks: learners use homomorphic encryption with a model key that they share, so the
    controller cannot read the model either. Encrypted models are eight times as large as in float32."""

    min_contributors: Annotated[int, Field(ge=3, le=MAX_LEARNERS)] = 3
    """Minimum number of updates in a sum. With fewer, the round is repeated. If up to k learners could collude, use at
    least k + 2: whoever knows all updates in a sum but one can compute the last one."""

    clipping_range: PositiveDecimalString = "8"
    """For type Masks: largest change of a parameter in one round. Larger changes are clipped to it, with a warning.
    Masked values are integers: with the default range and 50 learners, the error of their mean is below 0.0000002."""


class PrivacyUnit(StrEnum):
    EXAMPLE = "Example"
    PERSON = "Person"
    LEARNER = "Learner"


class MetricsMode(StrEnum):
    EXACT = "Exact"
    PRIVATE = "Private"


class DifferentialPrivacySpec(SpecModel):
    """Noise limits what the models reveal about one unit of the data."""

    unit: PrivacyUnit = PrivacyUnit.EXAMPLE
    """The unit of data that is protected. Example: one training example. Learners clip the gradient of each example and
    add noise (DP-SGD, arXiv 1607.00133), so their updates are protected from the controller, too. Person: all rows of
    one person at a learner, in the same way. table.person or the learner's code identifies the persons, and batch sizes
    and numbers of examples count persons. Learner: all data of one learner. The controller clips the updates and adds
    noise (arXiv 1710.06963), so learners must trust it. This unit needs thousands of learners."""

    epsilon: PositiveDecimalString
    """Privacy budget of the whole run. Smaller values give stronger protection. The run ends before it would exceed the
    budget."""

    delta: PositiveFraction = "0.00001"
    """Probability with which the guarantee may fail. Keep it well below 1 divided by the number of units."""

    clip_norm: PositiveDecimalString = "1"
    """Maximum L2 norm of an example's gradient, of a person's mean gradient or, with unit Learner, of a learner's
    update. Larger ones are scaled down to this norm."""

    noise_multiplier: PositiveDecimalString | None = None
    """Standard deviation of the noise, as a multiple of clipNorm. By default, the smallest value that keeps
    termination.maxRounds rounds within the budget."""

    metrics: MetricsMode | None = None
    """Exact, the default: the metrics of held-out examples have no noise. Private: each learner sends only a histogram
    with noise, from which accuracy, auc and the confusion matrix follow. Held-out examples then have the same
    guarantee as training examples."""

    evaluated_versions: Annotated[int, Field(ge=1, le=1000)] | None = None
    """With metrics Private: how many versions are evaluated, the last one and evenly spaced ones before it. The noise
    grows with the square root of this number. Default: 1."""

    @property
    def private_evaluations(self) -> int:
        """0 if metrics are exact."""
        return (self.evaluated_versions or 1) if self.metrics is MetricsMode.PRIVATE else 0


class PrivacySpec(SpecModel):
    """Secure aggregation and differential privacy, which limit what updates and models reveal about the learners'
    data."""

    secure_aggregation: SecureAggregationSpec | None = None
    """Hide each learner's update from the controller, which learns at most their sum. Requires protocol Synchronous or
    SemiSynchronous, and a rule that needs only the sum of the updates."""

    differential_privacy: DifferentialPrivacySpec | None = None
    """Train with differential privacy, within a budget."""


def is_ckks(spec: Json) -> bool:
    return bool(spec.get("privacy", {}).get("secureAggregation", {}).get("type") == SecureAggregationType.CKKS)


_NOT_SET = "!has(self.privacy) || !has(self.privacy.secureAggregation)"
NOT_CKKS = f"({_NOT_SET} || self.privacy.secureAggregation.type != '{SecureAggregationType.CKKS}')"


def _requires(what: str, reason: str, holds: Callable[[Json], bool], cel: str, *, setting: str = "") -> Constraint:
    """`holds` and `cel` judge `spec` where it has secure aggregation. `setting` follows its name in the message."""
    return Constraint(
        path=("spec",),
        message=f"privacy.secureAggregation{setting} requires {what}: {reason}",
        holds=lambda spec: "secureAggregation" not in spec.get("privacy", {}) or holds(spec),
        cel=f"{_NOT_SET} || {cel}",
    )


def _masks_require(what: str, reason: str, holds: Callable[[Json], bool], cel: str) -> Constraint:
    """`metisfl.spec.encryption` has the constraints for CKKS."""
    return _requires(
        what, reason, lambda spec: is_ckks(spec) or holds(spec), f"!{NOT_CKKS} || {cel}", setting=".type Masks"
    )


def _late_updates(spec: Json) -> str:
    return str(spec.get("protocol", {}).get("synchronous", {}).get("lateUpdates", LateUpdates.DROP))


def _min_contributors(spec: Json) -> int:
    needed: int = spec["privacy"]["secureAggregation"].get("minContributors", 3)
    return needed


def _selection_suffices(spec: Json) -> bool:
    needed = _min_contributors(spec)
    return participants.suffice(spec, needed) and participants.per_group_suffices(spec, needed)


def _aggregated(spec: Json) -> bool:
    return any("aggregator" in group for group in spec["learnerGroups"])


def _groups_suffice(spec: Json) -> bool:
    """Updates are masked within groups, so each must be large enough."""
    training = (group for group in spec["learnerGroups"] if group.get("role", "Learner") == "Learner")
    return all(group.get("aggregator", {"learners": 0})["learners"] >= _min_contributors(spec) for group in training)


_AGGREGATED = "self.learnerGroups.exists(g, has(g.aggregator))"
_GROUPS_SUFFICE = (
    "self.learnerGroups.all(g, (has(g.role) && g.role == 'Evaluator') || (has(g.aggregator) && "
    "g.aggregator.learners >= self.privacy.secureAggregation.minContributors))"
)
_MASKABLE = rules_that(lambda rule: rule.sum_is_enough)

CONSTRAINTS: tuple[Constraint, ...] = (
    _masks_require(
        "protocol Synchronous or SemiSynchronous",
        "masks cancel out only in the sum of a whole round",
        lambda spec: spec.get("protocol", {}).get("type") != ProtocolType.ASYNCHRONOUS,
        f"self.protocol.type != '{ProtocolType.ASYNCHRONOUS}'",
    ),
    _masks_require(
        "protocol.synchronous.lateUpdates Drop",
        "the masks of an update do not fit into the next round's sum",
        lambda spec: _late_updates(spec) != LateUpdates.NEXT_ROUND,
        "!has(self.protocol.synchronous) || !has(self.protocol.synchronous.lateUpdates) || "
        f"self.protocol.synchronous.lateUpdates != '{LateUpdates.NEXT_ROUND}'",
    ),
    _masks_require(
        f"aggregation.rule {', '.join(_MASKABLE[:-1])} or {_MASKABLE[-1]}",
        "other rules use single updates, and the controller learns only their sum",
        lambda spec: properties_of(spec.get("aggregation", {})).sum_is_enough,
        f"self.aggregation.rule in {list(_MASKABLE)}",
    ),
    _masks_require(
        "aggregation.weighting TrainingExamples or Participants",
        "learners weight their updates themselves, and the largest weight must be known before they are trained",
        lambda spec: spec.get("aggregation", {}).get("weighting") != Weighting.COMPLETED_BATCHES,
        f"self.aggregation.weighting != '{Weighting.COMPLETED_BATCHES}'",
    ),
    _requires(
        "aggregation.keepUpdates 0",
        "the controller cannot read the updates",
        lambda spec: not spec.get("aggregation", {}).get("keepUpdates"),
        "self.aggregation.keepUpdates == 0",
    ),
    _masks_require(
        "transport.codec Float32",
        "masked values always have 32 bits",
        lambda spec: spec.get("transport", {}).get("codec", CodecName.FLOAT32) == CodecName.FLOAT32,
        f"self.transport.codec == '{CodecName.FLOAT32}'",
    ),
    _requires(
        "minContributors learners in each round",
        "add learners, select more of them, or reduce minContributors",
        lambda spec: _groups_suffice(spec) if _aggregated(spec) else _selection_suffices(spec),
        f"({_AGGREGATED} ? {_GROUPS_SUFFICE} : "
        "[self.privacy.secureAggregation.minContributors].all(needed, "
        f"{participants.SUFFICE} && {participants.PER_GROUP_SUFFICES}))",
    ),
    _requires(
        f"at most {MAX_LEARNERS} learners",
        "with masks, each receives the keys of all others in every round; with CKKS, larger sums would not be exact",
        lambda spec: groups.total_size(spec) <= MAX_LEARNERS,
        f"{groups.SUM_OF_SIZES} <= {MAX_LEARNERS}",
    ),
)
