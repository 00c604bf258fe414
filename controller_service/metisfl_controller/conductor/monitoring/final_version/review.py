"""Finds out whether the run's result has diverged."""

from dataclasses import dataclass
from functools import partial

from metisfl.api.warnings import WarningReason
from metisfl.text import number
from metisfl_controller.conductor.monitoring.final_version.divergence import (
    TrainingLoss,
    divergence,
    has_doubled,
    loss_name,
)
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.warnings import WarningList

_UNUSABLE = "the model is probably unusable; check the learning rates, the noise and the learners' data"


@dataclass(frozen=True)
class FinalReview:
    """Reviews the run's result from the stored history, which includes the rounds of earlier controllers."""

    plan: Plan
    store_thread: StoreThread
    evaluations: Evaluations
    warnings: WarningList

    async def review(self, version: int) -> str:
        """Return the evidence that this version has diverged, or an empty text. A mere suspicion becomes a warning."""
        rounds = await self.store_thread.read(partial(_compared_rounds, version=version))
        if not rounds:
            return ""
        if missing := self._missing_loss_message(version):
            return missing

        message = self._divergence_message(*rounds)
        verdicts = {
            has_doubled(self.evaluations.evaluator_metrics, version, same_learners=True),
            has_doubled(self.evaluations.version_metrics, version, same_learners=self._has_same_learners),
        }
        if verdicts - {None} == {True}:
            return message
        if message:
            self.warnings.add(WarningReason.LOSS_HAS_RISEN, message)
        return ""

    @property
    def _has_same_learners(self) -> bool:
        return self.plan.selects_all and not self.plan.over_select

    def _missing_loss_message(self, version: int) -> str:
        """Return a message if this version was evaluated, and nobody has reported a finite loss, or else an empty text.

        Values that are not finite are not stored, so this is inferred from the warning MetricLeftOut.
        """
        sources = (self.evaluations.version_metrics, self.evaluations.evaluator_metrics)
        names = [name for metrics in sources if (name := loss_name(metrics))]
        reported = {name for metrics in sources for name in metrics.get(version, {})}
        if not names or reported.intersection(names):
            return ""
        for warning in self.warnings:
            covers_version = warning.last_round == version or (bool(reported) and warning.last_round > version)
            if warning.reason == WarningReason.METRIC_LEFT_OUT and covers_version and names[0] in warning.message:
                return f"no learner has reported a finite {names[0]} for version {version}, so {_UNUSABLE}"
        return ""

    def _divergence_message(self, first: RoundRecord, last: RoundRecord, newest: RoundRecord) -> str:
        """Return a message if the loss has risen too far up to the round `last`, or else an empty text.

        Without a held-out loss, the training loss is judged instead.
        """
        learner_metrics = self.evaluations.version_metrics
        if loss_name(learner_metrics) is None:
            learner_metrics = {record.version: dict(record.training_means) for record in (first, last)}

        # The evaluators' metrics are checked before those of the learners.
        same_learners = self._has_same_learners
        training_loss = TrainingLoss.of(first.training_means, last.training_means)
        rise = divergence(self.evaluations.evaluator_metrics, last.version, same_learners=True, training=training_loss)
        rise = rise or divergence(learner_metrics, last.version, same_learners=same_learners, training=training_loss)
        if not rise:
            return ""

        # The best version of a model that overfits at once is the first, so only later rounds show the cause.
        training_loss = TrainingLoss.of(first.training_means, newest.training_means)
        if training_loss is not None and training_loss.last < training_loss.first / 2:
            advice = "use an earlier version, which evaluation.best can keep"
            if self.plan.keeps_best:
                advice = "train a simpler model, or on more examples or persons"
            return (
                f"{rise}, while the training loss has fallen to {number(training_loss.last, 3)}: the model has "
                f"overfitted, or the learning rates or the noise are too high; {advice}"
            )
        return f"{rise}, so {_UNUSABLE}"


def _compared_rounds(history: HistoryReader, version: int) -> tuple[RoundRecord, RoundRecord, RoundRecord] | None:
    """Return the first round, the one that has created `version`, and the newest one; None before the first round."""
    versions = (1, version, history.newest_number() or version)
    rounds = [record for each in versions for record in history.rounds(each - 1, 1)]
    return (rounds[0], rounds[1], rounds[-1]) if len(rounds) > 1 else None
