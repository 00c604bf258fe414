"""`spec.selection`: who takes part in a round."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec.constraint import Constraint
from metisfl.spec.custom import CustomSelectionSpec
from metisfl.spec.fields import MetricName, PositiveFraction, SpecModel
from metisfl.spec.members import only_for

_Learners = Annotated[int, Field(ge=1, le=100_000)]
_Seed = Annotated[int, Field(ge=0, le=2_147_483_647)]


class SelectionType(StrEnum):
    ALL = "All"
    RANDOM = "Random"
    ROUND_ROBIN = "RoundRobin"
    POWER_OF_CHOICE = "PowerOfChoice"
    PER_GROUP = "PerGroup"
    POISSON = "Poisson"
    CUSTOM = "Custom"


class RandomSpec(SpecModel):
    """A share of the learners, drawn anew for each round."""

    fraction: PositiveFraction
    """Fraction of the ready learners to select, rounded up. Above 0 and at most 1, as a decimal string."""

    seed: _Seed = 0
    """Seed of the random selection. The same seed always selects the same learners."""


class PoissonSpec(SpecModel):
    """Each learner is drawn independently and in secret for each round."""

    probability: PositiveFraction
    """Probability with which a ready learner takes part in a round. Above 0 and at most 1, as a decimal string."""

    wait_for_deadline: bool | None = None
    """Whether each round lasts for roundDeadlineSeconds, even if all participants have answered. Otherwise, someone who
    watches when versions appear can tell whether a slow learner was drawn. Default: false."""


class RoundRobinSpec(SpecModel):
    """The learners take part in turn."""

    learners: _Learners
    """Number of learners per round. Those that have waited longest since their last round are selected."""


class PowerOfChoiceSpec(SpecModel):
    """Candidates are drawn by the size of their data, and those with the highest loss take part."""

    candidates: _Learners
    """Number of candidates to draw. Must not be less than learners."""

    learners: _Learners
    """Number of learners per round: the candidates with the highest last known value of the metric."""

    metric: MetricName = "loss"
    """Name of the metric, as reported by the learner's `evaluate` or `train`. It must be lower for better models. The
    last value that a learner reported counts, regardless of its age. Learners without one are selected first."""

    seed: _Seed = 0
    """Seed for drawing the candidates."""


class PerGroupSpec(SpecModel):
    """The same number of learners takes part from each learner group."""

    learners: _Learners
    """Number of learners to select from each group, in turn. From a smaller group, all learners are selected."""


class SelectionSpec(SpecModel):
    """Which learners take part in a round. Only the settings of the chosen type are allowed."""

    type: SelectionType = SelectionType.ALL
    """All: every learner that is ready. Random: a fraction of them, drawn again for each round. RoundRobin: a fixed
    number of learners, in turn. PowerOfChoice: the learners with the highest loss among candidates drawn by data size
    (arXiv 2010.01243). PerGroup: a fixed number of learners from each learner group. Poisson: each learner is drawn
    independently and in secret; only for privacy.differentialPrivacy with unit Learner. Custom: your own class. A
    restarted controller selects the same learners again, except with Poisson. PowerOfChoice may also select other
    learners after a restart, because the controller then knows only the training metrics."""

    random: RandomSpec | None = None
    """Required for type Random, which selects a random fraction of the learners for each round."""

    round_robin: RoundRobinSpec | None = None
    """Required for type RoundRobin, in which learners take turns."""

    power_of_choice: PowerOfChoiceSpec | None = None
    """Required for type PowerOfChoice, which draws candidates at random and selects those with the highest loss."""

    per_group: PerGroupSpec | None = None
    """Required for type PerGroup, which selects a fixed number of learners from each learner group."""

    poisson: PoissonSpec | None = None
    """Required for type Poisson, which selects each learner independently with a given probability."""

    custom: CustomSelectionSpec | None = None
    """Required for type Custom, in which your own class selects the learners."""

    min_learners: Annotated[int, Field(ge=1, le=100_000)] | None = None
    """Number of learners that must be ready before a round starts. By default, the quorum of a round with all
    learners, except for sites that have left for good."""


_MEMBERS = {
    "random": SelectionType.RANDOM,
    "roundRobin": SelectionType.ROUND_ROBIN,
    "powerOfChoice": SelectionType.POWER_OF_CHOICE,
    "perGroup": SelectionType.PER_GROUP,
    "poisson": SelectionType.POISSON,
    "custom": SelectionType.CUSTOM,
}

CONSTRAINTS: tuple[Constraint, ...] = (
    *(
        only_for(
            ("spec", "selection"),
            {member: kind},
            f"{member} is required for type {kind}, and not allowed for other types",
            required=True,
        )
        for member, kind in _MEMBERS.items()
    ),
    Constraint(
        path=("spec", "selection", "powerOfChoice"),
        message="powerOfChoice.candidates must not be less than powerOfChoice.learners",
        holds=lambda choice: choice["candidates"] >= choice["learners"],
        cel="self.candidates >= self.learners",
    ),
)
