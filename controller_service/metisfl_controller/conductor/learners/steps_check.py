"""Decides what follows when a learner cannot take gradient steps (`training.gradientSteps`)."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.spec.gradient_steps import LOCAL_TRAINING_KEPT, steps_refusal
from metisfl_controller.conductor.background import Background
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.method import Method


@dataclass(eq=False)
class StepsCheck:
    """Keeps such a learner out of a run with steps, where its local training would outweigh the others' gradients."""

    machine: Machine
    committed: CommittedState
    handle: Callable[[m.Event], None]
    background: Background
    warn: Callable[[m.Warn], None]

    def refusal(self, learner: str, remedy: str) -> str | None:
        """Return why a learner that cannot take steps is refused, or None if the run takes none.

        Before the first round, this also ends the run, while nothing is lost and either remedy is still possible.
        """
        steps = self.machine.gradient_steps
        if steps is None or self.machine.phase is Phase.ENDED:
            return None

        is_earlier_member = self.committed.store.method is Method.UNDECIDED and learner in self.committed.members.known
        if is_earlier_member and self.machine.begun_rounds <= steps.local_rounds:
            why = f"which can give a worse model if the sites differ; {learner} cannot take them"
            self.warn(m.Warn(WarningReason.SETTING_IGNORED, f"{LOCAL_TRAINING_KEPT}, {why}"))
            self.handle(m.LocalTrainingKept())
            self.background.start(self.committed.in_store(self.committed.store.keep_local_training))
            return None

        message = steps_refusal(learner, remedy)
        if self.machine.phase is Phase.GATHERING:
            self.handle(m.Concluded(complete=False, reason=RunReason.GRADIENT_STEPS_REFUSED, message=message))
        return message
