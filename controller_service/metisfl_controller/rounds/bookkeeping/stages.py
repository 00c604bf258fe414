"""Decides the stage of each round, and whether the run ends before a stage that a site does not allow.

The number of a round is not enough for a restarted controller. At the version of the last step, a site that declines
fine-tuning ends the run, unless the others have already begun with it. So the stage is stored whenever it changes.
"""

from collections.abc import Callable

from metisfl.api.reasons import RunReason
from metisfl.spec.gradient_steps import scheduled_rate
from metisfl.spec.training import GradientStepsSpec
from metisfl.text import listed
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.stage import Stage


class Stages:
    """Follows a run through its stages. `stored` is the stage that an earlier controller left."""

    def __init__(self, plan: Plan, stored: Stage, emit: Callable[[m.Command], None]) -> None:
        self.plan = plan
        self.current = stored
        """The stage of the latest round that has begun."""
        self.step_rate: float | None = None
        """The learning rate of that round's gradient step; None if it trains locally."""
        self._emit = emit
        self._declining: set[str] = set()
        """The learners that do not allow fine-tuning, including those that have left since."""

    @property
    def steps(self) -> GradientStepsSpec | None:
        """The steps that the run takes; None if all of its rounds train locally."""
        return None if self.current is Stage.ONLY_LOCAL_TRAINING else self.plan.gradient_steps

    def resume(self, version: int, *, has_open_sum: bool) -> None:
        """Make the stored stage agree with the newest version, and with the next round if that has a protected sum.

        Earlier releases did not store the stage of each round, and a run without checkpoints loses versions.
        """
        has_begun_next = has_open_sum or self._stage_of(version + 1) is self.current
        self.begin(version + 1 if has_begun_next else version)

    def observe(self, event: m.Event) -> None:
        match event:
            case m.LearnerReady(learner) if event.declines_fine_tuning:
                self._declining.add(learner)
            case m.LearnerReady(learner):
                self._declining.discard(learner)
            case m.LocalTrainingKept():
                self._enter(Stage.ONLY_LOCAL_TRAINING)
            case _:
                pass

    def conclusion(self, version: int) -> Conclusion | None:
        """Return why the run ends if fine-tuning would begin with this version and a site declines it, or else None."""
        is_turning = self.current is Stage.GRADIENT_STEPS and self._stage_of(version + 1) is Stage.FINE_TUNING
        if not (is_turning and self._declining):
            return None
        sites = listed(sorted(self._declining))
        message = f"the head is trained, and the encoder stays frozen, because table.fineTuning is not set at {sites}"
        return Conclusion(RunReason.FINE_TUNING_DECLINED, message)

    def begin(self, round: int) -> None:
        """Enter the stage of a round that begins."""
        self._enter(self._stage_of(round))
        self.step_rate = None
        if self.steps and self.current is Stage.GRADIENT_STEPS:
            self.step_rate = scheduled_rate(self.steps, round, self.plan.max_rounds)

    def _stage_of(self, round: int) -> Stage:
        steps = self.steps
        if steps and round > steps.local_rounds:
            return Stage.FINE_TUNING if steps.are_over(round - 1) else Stage.GRADIENT_STEPS
        if self.current in (Stage.UNDECIDED, Stage.ONLY_LOCAL_TRAINING):
            return self.current
        return Stage.LOCAL_TRAINING

    def _enter(self, stage: Stage) -> None:
        if stage is not self.current:
            self.current = stage
            self._emit(m.RecordStage(stage))
