"""`spec.protocol`: how training is organised."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec.conditions import equals
from metisfl.spec.constraint import Constraint
from metisfl.spec.fields import DecimalString, PositiveDecimalString, PositiveFraction, SpecModel
from metisfl.spec.members import only_for


class ProtocolType(StrEnum):
    SYNCHRONOUS = "Synchronous"
    SEMI_SYNCHRONOUS = "SemiSynchronous"
    ASYNCHRONOUS = "Asynchronous"

    @property
    def unit(self) -> str:
        """The word for what creates one model version, as messages count it."""
        return "version" if self is ProtocolType.ASYNCHRONOUS else "round"


class LateUpdates(StrEnum):
    DROP = "Drop"
    NEXT_ROUND = "NextRound"


class StalenessType(StrEnum):
    CONSTANT = "Constant"
    POLYNOMIAL = "Polynomial"
    HINGE = "Hinge"


PUBLISHED_MIXING = "0.6"
"""The value of `mixing` in a spec that only sets `staleness`."""

QuorumPercent = Annotated[int, Field(ge=1, le=100)]
DeadlineSeconds = Annotated[int, Field(ge=1, le=604_800)]


class SynchronousSpec(SpecModel):
    """All participants train from the same version; the round closes when all have reported."""

    quorum_percent: QuorumPercent = 100
    """Percentage of a round's participants, rounded up, whose updates are sufficient if the others are lost or late.
    Learners that overSelect adds are not counted."""

    round_deadline_seconds: DeadlineSeconds | None = None
    """Time limit for a round. At the deadline, the round closes if a quorum of updates has arrived. Otherwise it gets
    another attempt, with replacements for the missing learners if there are any. After three attempts the federation
    fails. The deadline does not run while the quorum needs absent sites, or pods that cannot run. By default, it is
    600 seconds, and is extended for as long as the quorum needs learners that are working."""

    over_select: Annotated[int, Field(ge=0, le=10_000)] = 0
    """Number of learners to select in addition to those needed. The round closes as soon as the needed number of
    updates has arrived; lateUpdates sets what happens to the remaining learners."""

    late_updates: LateUpdates = LateUpdates.DROP
    """What happens to learners that are still training when the round closes. Drop: they stop and take part in the next
    round. NextRound: they continue, and their updates count in the next round with full weight; an update that misses
    that round too is dropped. A learner that takes more than twice as long as a round never contributes with either
    value."""

    overlap: bool | None = None
    """Each learner trains for the next round while its update and the next version are transferred. It starts from the
    last version that it has received, plus its own last update. On slow network links, rounds take less time, but
    training needs somewhat more rounds. Default: false."""


class SemiSynchronousSpec(SpecModel):
    """Every learner trains for about as long as the slowest: rounds in which the fast ones do more batches."""

    lambda_: Annotated[PositiveDecimalString, Field(alias="lambda")] = "1"
    """Training time of a round, as a multiple of the time that the slowest learner needs for one epoch. The time is at
    most roundDeadlineSeconds, if that is set. A learner trains for one epoch in its first round, and after a restart of
    the controller. Each learner trains on as many whole batches as fit into this time, and at least one."""

    recompute_every_rounds: Annotated[int, Field(ge=1, le=1_000_000)] = 1
    """Number of rounds after which the training time and each learner's number of batches are recomputed from the
    latest timings."""

    quorum_percent: QuorumPercent = 100
    """Percentage of a round's participants, rounded up, whose updates are sufficient if the others are lost or late."""

    round_deadline_seconds: DeadlineSeconds | None = None
    """Time limit for a round. At the deadline, the round closes if a quorum of updates has arrived. Otherwise it gets
    another attempt, with replacements for the missing learners if there are any. After three attempts the federation
    fails. The deadline does not run while the quorum needs absent sites, or pods that cannot run. By default, it is
    600 seconds, and is extended for as long as the quorum needs learners that are working."""


class StalenessSpec(SpecModel):
    """How the weight of an update decreases with its staleness τ, the number of model versions created since the
    version it was trained from."""

    type: StalenessType = StalenessType.POLYNOMIAL
    """Weight of an update that is τ versions old. Constant: 1. Polynomial: (1 + τ)^-exponent. Hinge: 1 up to τ = b,
    then 1 / (a·(τ - b) + 1)."""

    exponent: DecimalString | None = None
    """For type Polynomial: the exponent. Default: 0.5."""

    a: DecimalString | None = None
    """For type Hinge: how quickly the weight decreases. Default: 10."""

    b: Annotated[int, Field(ge=0, le=1000)] | None = None
    """For type Hinge: staleness up to which updates have their full weight. Default: 4."""

    @property
    def exponent_or_default(self) -> str:
        return self.exponent or "0.5"

    @property
    def a_or_default(self) -> str:
        return self.a or "10"

    @property
    def b_or_default(self) -> int:
        return 4 if self.b is None else self.b


class AsynchronousSpec(SpecModel):
    """Learners train at their own pace, and their updates are added to the global model as they arrive. By
    default, the steps are balanced: a version adds Σ c_k·Δ_k to the model, where Δ_k is the change that learner k has
    made. The step sizes c_k are such that each learner's share of all steps follows aggregation.weighting, whatever its
    speed. They add up to at most 1 in a version. Tensors that are not trained move by the same fractions towards the
    learners' values. A learner waits while its next update would count as less than a quarter of a round. Set mixing
    or staleness to use the published formulas of FedAsync and FedBuff instead, which do not make it wait. With
    differential privacy, a learner always waits until all others have trained as often."""

    buffer_size: Annotated[int, Field(ge=1, le=10_000)] = 1
    """Number of updates that make a new version. With differential privacy, a version has at most as many updates as
    there are learners."""

    mixing: PositiveFraction | None = None
    """Selects the published formulas, in which a learner's influence grows with its speed. The value says how far a
    new version moves towards updates that are not stale, above 0 and at most 1. Let x be the newest version, and s(τ)
    the weight for an update's staleness. With bufferSize 1, the next version is (1 - α)·x + α·x_k, where x_k is the
    learner's model and α = mixing·s(τ) (FedAsync, arXiv 1903.03934). With a larger buffer, it is x + mixing·Σ
    n_k·s(τ_k)·Δ_k / Σ n_k, where n_k is the learner's weight by aggregation.weighting (FedBuff, arXiv 2106.06639).
    Default if staleness is set: 0.6."""

    staleness: StalenessSpec | None = None
    """Selects the published formulas, and says how the weight of an update decreases with its staleness, the number of
    model versions created since the version it was trained from. Default if mixing is set: type Polynomial, exponent
    0.5."""

    max_staleness: Annotated[int, Field(ge=0, le=1000)] | None = None
    """Maximum staleness of an update. Older updates are dropped with a warning, and their learners start again from the
    newest version. The staleness of a punctual update is about the number of learners divided by bufferSize. By default
    there is no limit."""

    round_deadline_seconds: DeadlineSeconds | None = None
    """If no update arrives for this long, idle learners are asked again. After three such periods the federation
    fails. Others wait for a learner, and reserve its share, for at most three such periods after it began to train.
    By default, a period is 600 seconds, and these limits do not apply to a learner that is working."""

    @property
    def uses_published_formula(self) -> bool:
        """Whether updates are scaled as in FedAsync and FedBuff."""
        return self.mixing is not None or self.staleness is not None

    @property
    def mixing_or_default(self) -> str:
        return self.mixing or PUBLISHED_MIXING

    @property
    def staleness_or_default(self) -> StalenessSpec:
        return self.staleness or StalenessSpec()


class ProtocolSpec(SpecModel):
    """When learners train, and when their updates are aggregated. Only the settings of the chosen type are allowed."""

    type: ProtocolType = ProtocolType.SYNCHRONOUS
    """Synchronous: training runs in rounds, and all participants of a round start from the same version.
    SemiSynchronous: the same, but all participants train for about the same time. Asynchronous: learners train at their
    own pace, and updates are aggregated as they arrive."""

    synchronous: SynchronousSpec | None = None
    """For type Synchronous: how many updates a round waits for and for how long, what happens to late updates, and
    whether learners train for the next round in advance."""

    semi_synchronous: SemiSynchronousSpec | None = None
    """For type SemiSynchronous: every learner trains for about as long as the slowest one, so faster learners process
    more batches."""

    asynchronous: AsynchronousSpec | None = None
    """For type Asynchronous: updates are added to the global model as they arrive, one or several per version. Fields
    that count rounds, such as termination.maxRounds, count model versions instead."""

    @property
    def member(self) -> SynchronousSpec | SemiSynchronousSpec | AsynchronousSpec:
        """The member that `type` selects, or its defaults."""
        match self.type:
            case ProtocolType.SYNCHRONOUS:
                return self.synchronous_or_default
            case ProtocolType.SEMI_SYNCHRONOUS:
                return self.semi_synchronous_or_default
            case ProtocolType.ASYNCHRONOUS:
                return self.asynchronous_or_default

    @property
    def outlives_versions(self) -> bool:
        """Whether the result of a task may still count after newer versions than its base were created."""
        late = self.synchronous_or_default.late_updates is LateUpdates.NEXT_ROUND
        return late or self.type is ProtocolType.ASYNCHRONOUS

    @property
    def synchronous_or_default(self) -> SynchronousSpec:
        return self.synchronous or SynchronousSpec()

    @property
    def semi_synchronous_or_default(self) -> SemiSynchronousSpec:
        return self.semi_synchronous or SemiSynchronousSpec()

    @property
    def asynchronous_or_default(self) -> AsynchronousSpec:
        return self.asynchronous or AsynchronousSpec()


ASYNCHRONOUS = equals("protocol.type", ProtocolType.ASYNCHRONOUS)
SEMI_SYNCHRONOUS = equals("protocol.type", ProtocolType.SEMI_SYNCHRONOUS)
LATE_UPDATES = equals("protocol.synchronous.lateUpdates", LateUpdates.NEXT_ROUND)

_MEMBERS = {
    "synchronous": ProtocolType.SYNCHRONOUS,
    "semiSynchronous": ProtocolType.SEMI_SYNCHRONOUS,
    "asynchronous": ProtocolType.ASYNCHRONOUS,
}


_STALENESS_MEMBERS = {
    "exponent": StalenessType.POLYNOMIAL,
    "a": StalenessType.HINGE,
    "b": StalenessType.HINGE,
}

CONSTRAINTS: tuple[Constraint, ...] = (
    only_for(
        ("spec", "protocol"),
        _MEMBERS,
        "of the fields synchronous, semiSynchronous and asynchronous, set only the one that matches protocol.type",
    ),
    *(
        only_for(
            ("spec", "protocol", "asynchronous", "staleness"),
            {member: type_},
            f"staleness.{member} is for type {type_} only",
        )
        for member, type_ in _STALENESS_MEMBERS.items()
    ),
)
