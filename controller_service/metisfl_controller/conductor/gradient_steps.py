"""Decides for each round whether it is a gradient step (`training.gradientSteps`), or local training.

Nothing is stored: the decision follows from the round's number, the spec, and what the learners have said in Ready.
"""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.warnings import WarningReason
from metisfl.spec.gradient_steps import excluding_setting, scheduled_rate
from metisfl.text import listed
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList

_REQUIREMENTS = (
    "a learner needs gradientSteps: true in its site's policy if there is one, and a TorchLearner without "
    "its own train(), personal tensors or 16-bit parameters"
)


@dataclass(eq=False)
class GradientSteps:
    """All learners of a round do the same, because a local training would outweigh the others' gradients in the sum."""

    specs: Specs
    registry: Registry
    warnings: WarningList
    rate: float | None = None
    """The learning rate of the current round's step, or None if its learners train locally."""
    _round: int = 0

    def begin(self, round: int) -> None:
        """Decide for a round that begins, or begins again."""
        self._round = round
        self.rate = None
        spec = self.specs.in_effect()
        steps = spec.training.gradient_steps
        if steps is None or round <= steps.local_rounds:
            return

        if setting := excluding_setting(spec):
            self._warn(f"they cannot be combined with {setting}; remove one of the two")
        elif unable := self._unable_learners():
            self._warn(f"{listed(unable)} cannot take them: {_REQUIREMENTS}")
        else:
            self.rate = scheduled_rate(steps, round, spec.termination.max_rounds)

    def finish(self, round: int) -> None:
        """Decide for a round that an earlier controller has begun, and whose masked sum it has stored."""
        if round != self._round:
            self.begin(round)

    def _unable_learners(self) -> list[str]:
        """Return the learners that cannot take steps. One that is only away counts, so that the method stays."""
        learners = self.registry.learners.values()
        return sorted(each.id for each in learners if each.only_trains_locally and not each.has_left)

    def _warn(self, why: str) -> None:
        self.warnings.add(
            WarningReason.SETTING_IGNORED,
            f"the learners train locally instead of taking training.gradientSteps, which can give a worse model if "
            f"the sites differ; {why}",
            round=self._round,
        )
