"""Warns if the final version has diverged, or lacks the examples of some learners."""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.warnings import WarningReason
from metisfl.display.formatting import number
from metisfl.result import is_untrained
from metisfl_controller.conductor.monitoring.final_version.account import Account
from metisfl_controller.conductor.monitoring.final_version.divergence import TrainingLoss, divergence, loss_name
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import RoundRecord

_UNUSABLE = (
    "the final model is probably unusable; check the learning rates, the noise and the learners' data, or use an "
    "earlier version"
)


@dataclass(frozen=True)
class FinalReview:
    """Reviews the final version from the stored history, which includes the rounds of earlier controllers."""

    plan: Plan
    committed: CommittedState

    async def warn(self, version: int, account: Account | None) -> None:
        """Add the warnings about the final version. `account` is that of the run's result, or None if participants are
        secret."""
        store = self.committed.store
        # Read only the first round and the one that has created this version.
        rounds = await self.committed.in_store(
            lambda: [*store.history.rounds(0, 1), *store.history.rounds(version - 1, 1)]
        )
        if not rounds:
            return
        first_round = rounds[0]
        final_round = rounds[-1]

        message = self._missing_loss_message(final_round.version) or self._divergence_message(first_round, final_round)
        if message:
            self.committed.warnings.add(WarningReason.MODEL_DIVERGED, message)
        if account is not None and (message := account.examples_left_out(is_final=account.version == version)):
            self.committed.warnings.add(WarningReason.EXAMPLES_LEFT_OUT, message)

    def _missing_loss_message(self, version: int) -> str:
        """Return a warning's message if no learner has reported a finite loss for this version, or else an empty text.

        Values that are not finite are not stored, so this is inferred from the warning MetricLeftOut.
        """
        metrics = self.committed.version_metrics
        name = loss_name(metrics)
        if name is None or name in metrics.get(version, {}):
            return ""
        for warning in self.committed.warnings:
            if warning.reason == WarningReason.METRIC_LEFT_OUT and warning.last_round == version:
                return f"no learner has reported a finite {name} for version {version}, so {_UNUSABLE}"
        return ""

    def _divergence_message(self, first: RoundRecord, final: RoundRecord) -> str:
        """Return a warning's message if the loss has risen too far, or else an empty text.

        Without a held-out loss, the training loss is judged instead.
        """
        learner_metrics = self.committed.version_metrics
        if loss_name(learner_metrics) is None:
            learner_metrics = {record.version: dict(record.training_means) for record in (first, final)}

        # The evaluators' metrics are checked before those of the learners.
        same_learners = self.plan.selects_all and not self.plan.over_select
        training_loss = TrainingLoss.of(first.training_means, final.training_means)
        rise = divergence(self.committed.evaluator_metrics, final.version, same_learners=True, training=training_loss)
        rise = rise or divergence(learner_metrics, final.version, same_learners=same_learners, training=training_loss)
        if not rise:
            return ""

        result = self.committed.result
        if result is not None and is_untrained(result.version, initial_model_is_given=self.plan.initial_model_is_given):
            return f"{rise}, and no version is better than the untrained one; check the data and the learning rate"
        if result is not None and result.version < final.version:
            return f"{rise}, so use the run's result, which is version {result.version}, and not the final version"
        if training_loss is not None and training_loss.last < training_loss.first / 2:
            return (
                f"{rise}, while the training loss has fallen to {number(training_loss.last, 3)}: the model has "
                "overfitted, or the learning rates or the noise are too high; use an earlier version, which "
                "evaluation.best can keep"
            )
        return f"{rise}, so {_UNUSABLE}"
