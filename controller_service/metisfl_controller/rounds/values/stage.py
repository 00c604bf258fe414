"""The stages of a run's training. With `training.gradientSteps`, rounds go through them in this order:

    local training → gradient steps → fine-tuning, if the steps have a `count`

Any other run stays in the first.
"""

from enum import StrEnum


class Stage(StrEnum):
    """How the learners train in a round. The values are stored."""

    LOCAL_TRAINING = "LocalTraining"
    GRADIENT_STEPS = "GradientSteps"
    FINE_TUNING = "FineTuning"
    """Local training after the last step."""

    UNDECIDED = "Undecided"
    """Local training in a run that began under release 0.10.0, which took no steps while a site could not take them.
    If such a site returns before the first step, ONLY_LOCAL_TRAINING follows."""

    ONLY_LOCAL_TRAINING = "OnlyLocalTraining"
    """Such a run keeps its method and its sites, so no other stage follows."""
