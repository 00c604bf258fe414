"""Follows the privacy that a federation spends (`spec.privacy.differentialPrivacy`)."""

from __future__ import annotations

from metisfl.api import PrivacyDocument
from metisfl.differential_privacy.accountant import as_divergences
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.privacy import DifferentialPrivacySpec, PrivacyUnit
from metisfl_controller.conductor.background import Background
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.privacy import Spent


class PrivacyAccount:
    """Does nothing without `spec`. With unit Example, learners enforce their own budgets and report what they spent."""

    def __init__(
        self,
        spec: DifferentialPrivacySpec | None,
        committed: CommittedState,
        metrics: ControllerMetrics,
        background: Background,
    ) -> None:
        self._spec = spec
        self._committed = committed
        self._metrics = metrics
        self._background = background
        self._saving = False
        self.spent = committed.store.spent_before
        if spec is not None:
            metrics.privacy(self.spent.epsilon, float(spec.epsilon))

    @property
    def at_learners(self) -> bool:
        """Whether learners add the noise."""
        return self._spec is not None and self._spec.unit is PrivacyUnit.EXAMPLE

    @property
    def document(self) -> PrivacyDocument | None:
        if (spec := self._spec) is None:
            return None
        budget, delta = float(spec.epsilon), float(spec.delta)
        return PrivacyDocument(unit=spec.unit, epsilon=self.spent.epsilon, budget=budget, delta=delta)

    def fill(self, task: pb.Task, learner: str, rounds: int) -> None:
        """Add the plan to a TRAIN task. `rounds`: the number of the last planned one."""
        if not self.at_learners:
            return
        task.privacy.rounds = rounds
        store = self._committed.store
        if learner in self._committed.contributions:
            # In case it has lost its volume.
            task.privacy.divergences.extend(self.spent.divergences)
        elif store.earlier_uids:
            # It may have taken part in the earlier federation under another name.
            task.privacy.divergences.extend(store.spent_before.divergences)

    def reported(self, report: pb.TrainingReport) -> None:
        """A whole update has arrived, whether or not it counts. The store writes in order, so the loss is on disk
        before a version or a masked sum that contains the update."""
        if self.at_learners:
            self.record(Spent(report.privacy.epsilon, as_divergences(report.privacy.divergences)))

    def record(self, spent: Spent) -> None:
        assert self._spec is not None
        if self.spent.covers(spent):
            return
        self.spent = self.spent.at_least(spent)
        self._metrics.privacy(self.spent.epsilon, float(self._spec.epsilon))
        if not self._saving:
            self._saving = True
            self._background.start(self._committed.in_store(self._save))

    def _save(self) -> None:
        # Reset first, so that a later change is either in this write or in another one.
        self._saving = False
        self._committed.store.privacy.write(self.spent)
