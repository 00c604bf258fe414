"""Decides what follows when a learner cannot take gradient steps, or declines the fine-tuning after them."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.spec.gradient_steps import LOCAL_TRAINING_KEPT, steps_refusal
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.state.members import Members


@dataclass(eq=False)
class StepsCheck:
    """Keeps such learners out of the run. In a step, one's local training would outweigh the others' gradients."""

    machine: Machine
    members: Members
    handle: Callable[[m.Event], None]
    warn: Callable[[m.Warn], None]

    def refusal(self, learner: str, remedy: str) -> str | None:
        """Return why a learner that cannot take steps is refused, or None if the run takes none.

        Before the first round, this also ends the run, while nothing is lost and either remedy is still possible.
        """
        steps = self.machine.stages.steps
        if steps is None or self.machine.phase is Phase.ENDED:
            return None

        is_earlier_member = self.machine.stages.current is Stage.UNDECIDED and learner in self.members.known
        if is_earlier_member and self.machine.begun_rounds <= steps.local_rounds:
            why = f"which can give a worse model if the sites differ; {learner} cannot take them"
            self.warn(m.Warn(WarningReason.SETTING_IGNORED, f"{LOCAL_TRAINING_KEPT}, {why}"))
            self.handle(m.LocalTrainingKept())
            return None

        message = steps_refusal(learner, remedy)
        if self.machine.phase is Phase.GATHERING:
            self.handle(m.Concluded(complete=False, reason=RunReason.GRADIENT_STEPS_REFUSED, message=message))
        return message

    def fine_tuning_refusal(self, learner: str) -> str | None:
        """Return why a learner that declines fine-tuning is refused, or None if the run can still end with its head."""
        if self.machine.stages.current is not Stage.FINE_TUNING or self.machine.phase is Phase.ENDED:
            return None
        return (
            f"{learner} cannot take part, because the study has begun to fine-tune its encoder, which can remember "
            "single texts. To allow that, set table.fineTuning: true in the site's policy"
        )
