"""Creates the selection policy in a spec."""

from collections.abc import Callable
from fractions import Fraction

from metisfl.spec.selection import SelectionSpec, SelectionType
from metisfl_controller.rounds.policies.selection.all import All
from metisfl_controller.rounds.policies.selection.custom import CustomSelection
from metisfl_controller.rounds.policies.selection.per_group import PerGroup
from metisfl_controller.rounds.policies.selection.poisson import Poisson
from metisfl_controller.rounds.policies.selection.policy import Selection
from metisfl_controller.rounds.policies.selection.power_of_choice import PowerOfChoice
from metisfl_controller.rounds.policies.selection.random import Random
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin


def selection_of(spec: SelectionSpec, seed_unless: Callable[[int], int] = int) -> Selection:
    """Create the policy that a spec selects. The spec must be valid, so that the member for its `type` is set.

    `seed_unless` returns the seed to use for the one in the spec.
    """
    match spec.type:
        case SelectionType.ALL:
            return All()
        case SelectionType.RANDOM:
            assert spec.random is not None
            return Random(Fraction(spec.random.fraction), seed_unless(spec.random.seed))
        case SelectionType.ROUND_ROBIN:
            assert spec.round_robin is not None
            return RoundRobin(spec.round_robin.learners)
        case SelectionType.POWER_OF_CHOICE:
            assert spec.power_of_choice is not None
            settings = spec.power_of_choice
            return PowerOfChoice(settings.candidates, settings.learners, settings.metric, seed_unless(settings.seed))
        case SelectionType.PER_GROUP:
            assert spec.per_group is not None
            return PerGroup(spec.per_group.learners)
        case SelectionType.POISSON:
            assert spec.poisson is not None
            return Poisson(float(spec.poisson.probability))
        case SelectionType.CUSTOM:
            assert spec.custom is not None
            return CustomSelection(spec.custom.model_copy(update={"seed": seed_unless(spec.custom.seed)}))
