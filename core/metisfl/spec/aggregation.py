"""`spec.aggregation`: how updates become the next global model."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec import participants, robust, server_optimizer
from metisfl.spec.aggregation_rules import PROPERTIES, AggregationRule, RuleProperties
from metisfl.spec.conditions import Json, equals, has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.custom import CustomAggregationSpec
from metisfl.spec.fields import DecimalBelowOne, PositiveDecimalString, SpecModel, as_document
from metisfl.spec.members import only_for
from metisfl.spec.robust import (
    BulyanSpec,
    CenteredClipSpec,
    GeometricMedianSpec,
    KrumSpec,
    MultiKrumSpec,
    TrimmedMeanSpec,
)
from metisfl.spec.server_optimizer import ServerOptimizerSpec


class Weighting(StrEnum):
    TRAINING_EXAMPLES = "TrainingExamples"
    COMPLETED_BATCHES = "CompletedBatches"
    PARTICIPANTS = "Participants"


class FedStrideSpec(SpecModel):
    """How FedStride bounds memory."""

    models: Annotated[int, Field(ge=1, le=64)] = 1
    """Maximum number of models that are held in memory and aggregated in one pass."""


class FedNovaSpec(SpecModel):
    """What FedNova must know of local training."""

    local_momentum: DecimalBelowOne = "0"
    """Momentum of the learners' SGD, at least 0 and below 1. The normalisation ignores FedProx's penalty, which is
    a good approximation if proximalMu · learningRate · steps is small."""


class FedRecSpec(SpecModel):
    """How FedRec keeps its sums exact."""

    recompute_every: Annotated[int, Field(ge=1, le=1_000_000)] = 1000
    """Number of replaced models after which the sums are recomputed from the learners' latest models. They are
    recomputed earlier if values were much larger before, and in every round if aggregation is deterministic."""


class AggregationSpec(SpecModel):
    """How updates are combined into the next global model."""

    rule: AggregationRule = AggregationRule.FED_AVG
    """FedAvg: the weighted mean of the participants' models (arXiv 1602.05629). FedStride: the same, with a limit on
    the number of models in memory. FedNova: the mean of normalised updates, for learners that take different numbers of
    local steps (arXiv 2007.07481). FedRec: the mean of every learner's latest model, from whichever round; these models
    are stored on the controller's volume. Scaffold: FedAvg in which learners correct their steps with control variates
    to reduce client drift (arXiv 1910.06378); the learners must support this. Custom: your own class. The other rules
    are robust against malicious learners. Median and TrimmedMean: the median or trimmed mean of each parameter (arXiv
    1803.01498). Krum and MultiKrum: the updates closest to the others (NeurIPS 2017). Bulyan: a trimmed mean of the
    updates that Krum selects (arXiv 1802.07927). GeometricMedian: the point with the smallest sum of distances to the
    updates (arXiv 1912.13445). CenteredClip: the mean of updates that are clipped around their centre (arXiv
    2012.10333)."""

    fed_stride: FedStrideSpec | None = None
    """For rule FedStride, which averages the models while holding only a limited number of them in memory."""

    fed_nova: FedNovaSpec | None = None
    """For rule FedNova, which normalises the updates of learners that take different numbers of steps."""

    fed_rec: FedRecSpec | None = None
    """For rule FedRec, which averages the most recent model of every learner."""

    trimmed_mean: TrimmedMeanSpec | None = None
    """For rule TrimmedMean, which averages each parameter without its highest and lowest values."""

    krum: KrumSpec | None = None
    """For rule Krum, which selects a single update. Given K updates, of which f may be malicious, Krum selects the
    update with the smallest sum of squared distances to its K - f - 2 nearest neighbours."""

    multi_krum: MultiKrumSpec | None = None
    """For rule MultiKrum, which averages the best-ranked updates. Like Krum, it ranks the updates by how close they are
    to their nearest neighbours."""

    bulyan: BulyanSpec | None = None
    """For rule Bulyan, which combines Krum with a trimmed mean. Given K updates, of which f may be malicious, Bulyan
    applies the Krum rule repeatedly to select K - 2f of them. For each parameter, it then averages the K - 4f selected
    values that are closest to the median."""

    geometric_median: GeometricMedianSpec | None = None
    """For rule GeometricMedian, which moves the global model by the vector that has the smallest weighted sum of
    distances to the updates."""

    centered_clip: CenteredClipSpec | None = None
    """For rule CenteredClip, which estimates the centre of the updates iteratively. In each iteration, each update's
    difference from the centre is clipped to a norm of at most `radius`, and the mean of these differences is added to
    the centre. The final centre is added to the global model."""

    custom: CustomAggregationSpec | None = None
    """For rule Custom, in which your own class aggregates the updates. That rule requires this field."""

    weighting: Weighting = Weighting.TRAINING_EXAMPLES
    """Weight of each update. TrainingExamples: the number of examples it was trained on. CompletedBatches: the number
    of batches it was trained on. Participants: the same for all. Median, TrimmedMean, Krum, MultiKrum, Bulyan and
    CenteredClip always use the same weight for all."""

    deterministic: bool = False
    """Add updates in the order of the learners instead of their order of arrival, so that the same updates always
    produce the same model, bit for bit. Updates that arrive out of order wait in memory, or on disk if the memory is
    needed for other data. In this mode, masked updates keep 32 bits with any codec, because rounding to 16 bits is
    random."""

    server_optimizer: ServerOptimizerSpec = ServerOptimizerSpec()

    clip_norm: PositiveDecimalString | None = None
    """Maximum L2 norm of an update over the trainable floating-point tensors. Larger updates are scaled down to it
    before they are added. By default updates are not clipped."""

    keep_updates: Annotated[int, Field(ge=0, le=100)] = 0
    """Number of latest updates of each learner to keep on the controller's volume for inspection. Each is as large as
    the model. If the disk is full, updates are not kept and training continues."""

    @property
    def properties(self) -> RuleProperties:
        return PROPERTIES[self.rule]

    @property
    def updates_needed(self) -> int:
        """The least number of updates with which a round has a result."""
        if self.custom is not None:
            return self.custom.min_updates
        return robust.updates_needed(as_document(self))

    @property
    def fed_stride_or_default(self) -> FedStrideSpec:
        return self.fed_stride or FedStrideSpec()

    @property
    def fed_rec_or_default(self) -> FedRecSpec:
        return self.fed_rec or FedRecSpec()

    @property
    def fed_nova_or_default(self) -> FedNovaSpec:
        return self.fed_nova or FedNovaSpec()


def _custom_rule_has_enough_learners(spec: Json) -> bool:
    custom = spec.get("aggregation", {}).get("custom")
    return custom is None or participants.suffice(spec, custom.get("minUpdates", 1))


CONSTRAINTS: tuple[Constraint, ...] = (
    *(
        only_for(
            ("spec", "aggregation"),
            {properties.member: rule},
            f"{properties.member} is for rule {rule} only",
            selector="rule",
        )
        for rule, properties in PROPERTIES.items()
        if properties.member
    ),
    require(
        equals("rule", AggregationRule.CUSTOM).implies(has("custom")),
        "rule Custom requires custom.entrypoint, the class of your rule",
        ("spec", "aggregation"),
    ),
    require(
        has("custom").implies(server_optimizer.PLAIN_STEP),
        "serverOptimizer and clipNorm cannot be used with rule Custom, whose class computes the whole step",
        ("spec", "aggregation"),
    ),
    Constraint(
        path=("spec",),
        message="aggregation.custom.minUpdates must not exceed the number of learners in a round: add learners, or "
        "select more of them",
        holds=_custom_rule_has_enough_learners,
        cel="!has(self.aggregation.custom) || "
        f"[self.aggregation.custom.minUpdates].all(needed, {participants.SUFFICE})",
    ),
    *server_optimizer.CONSTRAINTS,
    *robust.CONSTRAINTS,
)
