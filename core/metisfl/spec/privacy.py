"""`spec.privacy`: secure aggregation and differential privacy."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec import groups, participants
from metisfl.spec.aggregation import Weighting
from metisfl.spec.aggregation_rules import rules_that
from metisfl.spec.conditions import Json, equals, has, one_of, twins, value_at
from metisfl.spec.constraint import Constraint, Setting
from metisfl.spec.fields import PositiveDecimalString, PositiveFraction, SpecModel
from metisfl.spec.protocol import ASYNCHRONOUS, LATE_UPDATES
from metisfl.spec.transport import CodecName
from metisfl.text import alternatives

MAX_LEARNERS = 1000
"""The most learners with secure aggregation. With masks, the controller sends everybody's keys to everybody. With CKKS,
larger sums would not be exact."""

EARLIER_RANGE = "8"
"""The default `clippingRange` up to release 0.10.0. It is in the Federations and histories that those have stored."""


class SecureAggregationType(StrEnum):
    MASKS = "Masks"
    CKKS = "Ckks"
    NONE = "None"


class MetricsMasking(StrEnum):
    CLEAR = "Clear"
    MASKED = "Masked"


class SecureAggregationSpec(SpecModel):
    """The controller adds the learners' updates without being able to read any of them."""

    type: SecureAggregationType = SecureAggregationType.MASKS
    """Masks: learners add pairwise masks that cancel out in the sum (arXiv 1611.04482). A round tolerates lost learners
    if more than half of its participants, and at least minContributors, remain. With more than 50 participants, it
    tolerates the loss of a fifth. Ckks: learners use homomorphic encryption with a model key that they share, so the
    controller cannot read the model either. Encrypted models are eight times as large as in float32. None: the
    controller reads each update, which an external site must allow."""

    min_contributors: Annotated[int, Field(ge=3, le=MAX_LEARNERS)] = 3
    """Minimum number of updates in a sum. With fewer, the round is repeated. If up to k learners could collude, use at
    least k + 2: whoever knows all updates in a sum but one can compute the last one."""

    clipping_range: PositiveDecimalString | None = None
    """For type Masks: largest change of a parameter in one round. Larger changes are clipped to it, with a warning. By
    default, nothing is clipped: each round has the smallest of the ranges 8, 2048 and 524288 that its updates fit into.
    Masked values are integers: with a range of 8 and 50 learners, the error of their mean is below 0.0000002."""

    metrics: MetricsMasking | None = None
    """Clear, the default: the controller reads each learner's metrics. Masked: it learns only their totals over at
    least minContributors learners, and no training metrics. The metrics of evaluators are never masked."""


class PrivacyUnit(StrEnum):
    EXAMPLE = "Example"
    PERSON = "Person"
    LEARNER = "Learner"


class MetricsMode(StrEnum):
    EXACT = "Exact"
    PRIVATE = "Private"


class SharedNoiseSpec(SpecModel):
    """Each learner adds only a share of the noise, because masks hide its update. A round is one step of DP-SGD on the
    examples of all participants, and training.batchSize counts those of all together. The learners' own optimisers are
    not used; aggregation.serverOptimizer can take their place. ε then rests on the masks."""

    colluders: Annotated[int, Field(ge=1, le=MAX_LEARNERS // 5)] = 1
    """Number of learners that may tell the controller their noise. The noise is divided so that any n learners together
    add the whole amount, where n is secureAggregation.minContributors minus colluders. The minimum is 1, because each
    learner knows its own noise."""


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
    with noise, from which accuracy, auc and the confusion matrix follow, or for a regression a noisy sum for
    clipped_rmse. Held-out examples then have the same guarantee as training examples."""

    evaluated_versions: Annotated[int, Field(ge=1, le=1000)] | None = None
    """With metrics Private: how many versions are evaluated, the last one and evenly spaced ones before it. The noise
    grows with the square root of this number. Default: 1."""

    shared_noise: SharedNoiseSpec | None = None
    """Each learner adds only a part of the noise, so the model is nearly as accurate as with private training on all
    data in one place. Requires secure aggregation with masks, and unit Example or Person."""

    @property
    def colluders(self) -> int:
        """The number of colluders that shared noise withstands; 0 if each learner adds the whole noise."""
        return self.shared_noise.colluders if self.shared_noise else 0

    @property
    def private_evaluations(self) -> int:
        """The number of versions that are evaluated with noise; 0 if metrics are exact."""
        if self.metrics is not MetricsMode.PRIVATE:
            return 0
        return self.evaluated_versions or 1


class PrivacySpec(SpecModel):
    """Secure aggregation and differential privacy, which limit what updates and models reveal about the learners'
    data."""

    secure_aggregation: SecureAggregationSpec | None = None
    """Hide each learner's update from the controller, which learns at most their sum. Requires protocol Synchronous or
    SemiSynchronous, and a rule that needs only the sum of the updates. A study with an external group of role Learner
    has masks by default, unless it is a swarm or has differential privacy with noise from the learners. If it cannot
    have them, as with fewer than 3 external learners, it is refused until this is set."""

    differential_privacy: DifferentialPrivacySpec | None = None
    """Train with differential privacy, within a budget."""


def drop_earlier_range(spec: Json) -> None:
    """Remove `clippingRange` from a spec if it is EARLIER_RANGE, which release 0.10.0 took to be the same as none."""
    masks = value_at(spec, ("privacy", "secureAggregation"))
    if masks and masks.get("clippingRange") == EARLIER_RANGE:
        del masks["clippingRange"]


def _min_contributors(spec: Json) -> int:
    needed: int = spec["privacy"]["secureAggregation"].get("minContributors", 3)
    return needed


def _selection_suffices(spec: Json) -> bool:
    needed = _min_contributors(spec)
    return participants.suffice(spec, needed) and participants.per_group_suffices(spec, needed)


def _groups_suffice(spec: Json) -> bool:
    """Whether each group that trains has an aggregator with enough learners. Updates are masked within groups."""
    training_groups = (group for group in spec["learnerGroups"] if group.get("role", "Learner") == "Learner")
    for group in training_groups:
        learners = group["aggregator"]["learners"] if "aggregator" in group else 0
        if learners < _min_contributors(spec):
            return False
    return True


_GROUPS_SUFFICE = twins(
    _groups_suffice,
    "self.learnerGroups.all(g, (has(g.role) && g.role == 'Evaluator') || (has(g.aggregator) && "
    "g.aggregator.learners >= self.privacy.secureAggregation.minContributors))",
)
_SELECTION_SUFFICES = twins(
    _selection_suffices,
    "[self.privacy.secureAggregation.minContributors].all(needed, "
    f"{participants.SUFFICE} && {participants.PER_GROUP_SUFFICES})",
)
_MASKABLE = rules_that(lambda rule: rule.sum_is_enough)

SECURE_AGGREGATION = one_of("privacy.secureAggregation.type", (SecureAggregationType.MASKS, SecureAggregationType.CKKS))
MASKS = equals("privacy.secureAggregation.type", SecureAggregationType.MASKS)
CKKS = equals("privacy.secureAggregation.type", SecureAggregationType.CKKS)
MASKED_METRICS = equals("privacy.secureAggregation.metrics", MetricsMasking.MASKED)
DIFFERENTIAL_PRIVACY = has("privacy.differentialPrivacy")
NOISE_AT_CONTROLLER = equals("privacy.differentialPrivacy.unit", PrivacyUnit.LEARNER)
NOISE_AT_LEARNERS = DIFFERENTIAL_PRIVACY & ~NOISE_AT_CONTROLLER

_PLAIN = "(!has({0}.privacy) || !has({0}.privacy.secureAggregation) || {0}.privacy.secureAggregation.type == 'None')"
_NOISY = "(has({0}.privacy) && has({0}.privacy.differentialPrivacy))"
ONLY_TYPE_NONE_DIFFERS = (
    f"{_PLAIN.format('self')} && {_PLAIN.format('oldSelf')} && "
    f"{_NOISY.format('self')} == {_NOISY.format('oldSelf')} && "
    f"(!{_NOISY.format('self')} || self.privacy.differentialPrivacy == oldSelf.privacy.differentialPrivacy)"
)
"""CEL on `spec` for an edit that adds or removes type None. The operator refuses it if it has chosen masks."""

_SECURE = Setting("privacy.secureAggregation", SECURE_AGGREGATION)
# `metisfl.spec.encryption` has the constraints for CKKS.
_MASKS = Setting("privacy.secureAggregation.type Masks", MASKS)
_MASKED_METRICS = Setting("privacy.secureAggregation.metrics Masked", MASKED_METRICS)

CONSTRAINTS: tuple[Constraint, ...] = (
    _MASKS.requires(
        "protocol Synchronous or SemiSynchronous", "masks cancel out only in the sum of a whole round", ~ASYNCHRONOUS
    ),
    _MASKS.requires(
        "protocol.synchronous.lateUpdates Drop",
        "the masks of an update do not fit into the next round's sum",
        ~LATE_UPDATES,
    ),
    _MASKS.requires(
        f"aggregation.rule {alternatives(_MASKABLE)}",
        "other rules use single updates, and the controller learns only their sum",
        one_of("aggregation.rule", _MASKABLE),
    ),
    _MASKS.requires(
        "aggregation.weighting TrainingExamples or Participants",
        "learners weight their updates themselves, and the largest weight must be known before training starts",
        ~equals("aggregation.weighting", Weighting.COMPLETED_BATCHES),
    ),
    _SECURE.requires(
        "aggregation.keepUpdates 0", "the controller cannot read the updates", equals("aggregation.keepUpdates", 0)
    ),
    _MASKS.requires(
        "a transport.codec other than TopK",
        "masks cancel out only if all learners send values for the same parameters",
        ~equals("transport.codec", CodecName.TOPK),
    ),
    _SECURE.requires(
        "minContributors learners in each round",
        "add learners, select more of them, or reduce minContributors",
        (groups.AGGREGATED & _GROUPS_SUFFICE) | (~groups.AGGREGATED & _SELECTION_SUFFICES),
    ),
    _SECURE.requires(
        f"at most {MAX_LEARNERS} learners",
        "with masks, each learner receives the keys of all others in every round; with CKKS, larger sums would not be "
        "exact",
        twins(lambda spec: groups.total_size(spec) <= MAX_LEARNERS, f"{groups.SUM_OF_SIZES} <= {MAX_LEARNERS}"),
    ),
    _MASKED_METRICS.requires("privacy.secureAggregation.type Masks", "metrics are not encrypted", MASKS),
    _MASKED_METRICS.requires(
        "selection.type All",
        "the differences between totals over changing learners would show a single learner's metrics",
        equals("selection.type", "All"),
    ),
    _MASKED_METRICS.excludes(
        "privacy.differentialPrivacy.metrics Private",
        "the totals are exact",
        equals("privacy.differentialPrivacy.metrics", MetricsMode.PRIVATE),
    ),
)
