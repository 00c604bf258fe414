"""Warns if the final version has diverged, or lacks the examples of learners that have failed."""

from __future__ import annotations

from dataclasses import dataclass

from metisfl.api.warnings import WarningReason
from metisfl_controller.conductor.learners.member_examples import member_examples
from metisfl_controller.conductor.monitoring.final_version.divergence import TrainingLoss, divergence, loss_name
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import RoundRecord
from metisfl_controller.state.registry import Registry

FINAL_REASONS = (WarningReason.MODEL_DIVERGED, WarningReason.EXAMPLES_LEFT_OUT)
"""These warnings no longer apply when a run is continued."""

_FAILURES = (WarningReason.TASK_FAILED, WarningReason.UPDATE_REFUSED, WarningReason.LEARNER_LOST)
_NAMED_LEARNERS = 3
_UNUSABLE = (
    "the final model is probably unusable; check the learning rates, the noise and the learners' data, or use an "
    "earlier version"
)


@dataclass(frozen=True)
class FinalReview:
    """Reads the history, so that it also covers the rounds of an earlier controller."""

    plan: Plan
    registry: Registry
    committed: CommittedState

    async def warn(self, version: int, *, knows_members: bool) -> None:
        """`knows_members`: False if the learners that have joined are only a sample of a population."""
        store = self.committed.store
        rounds = await self.committed.in_store(lambda: [*store.rounds(0, 1), *store.rounds(version - 1, 1)])
        if not rounds:
            return
        first, final = rounds[0], rounds[-1]
        if message := self._lost_loss(final.version) or self._divergence(first, final):
            self.committed.warnings.add(WarningReason.MODEL_DIVERGED, message)
        # The participants of a Poisson sample are secret.
        if knows_members and self.plan.sampling_rate is None:
            self._warn_of_missing_examples(final)

    def _lost_loss(self, version: int) -> str:
        """The message if the loss has become NaN or infinite at all learners. Such values are not stored."""
        metrics = self.committed.version_metrics
        name = loss_name(metrics)
        if name is None or name in metrics.get(version, {}):
            return ""
        for warning in self.committed.warnings:
            if warning.reason == WarningReason.METRIC_LEFT_OUT and warning.last_round == version:
                return f"no learner has reported a finite {name} for version {version}, so {_UNUSABLE}"
        return ""

    def _divergence(self, first: RoundRecord, final: RoundRecord) -> str:
        """The message if the loss has risen too far. Without a held-out loss, the training loss takes its place."""
        of_learners = self.committed.version_metrics
        if loss_name(of_learners) is None:
            of_learners = {each.version: dict(each.training_means) for each in (first, final)}
        same_learners = self.plan.selects_all and not self.plan.over_select
        training = TrainingLoss.of(first.training_means, final.training_means)
        rise = divergence(self.committed.evaluator_metrics, final.version, same_learners=True, training=training)
        rise = rise or divergence(of_learners, final.version, same_learners=same_learners, training=training)
        if not rise:
            return ""
        if training is not None and training.last < training.first / 2:
            return (
                f"{rise}, while the training loss has fallen to {training.last:.3g}: the model has overfitted, or the "
                "learning rates or the noise are too high; use an earlier version, which evaluation.best can keep"
            )
        return f"{rise}, so {_UNUSABLE}"

    def _warn_of_missing_examples(self, final: RoundRecord) -> None:
        examples = member_examples(self.plan, self.registry, self.committed)
        failures = self._latest_failures()
        missing = {}
        for name, count in examples.items():
            if name not in final.contributed and self._is_left_out(name, final, failures.get(name)):
                missing[name] = count
        # A failure behind an aggregator shows in the examples that the aggregator reports.
        for name in {member.partition("/")[0] for member in failures if "/" in member}:
            if name in final.contributed and name in examples:
                examples[name] = max(examples[name], self.committed.examples[name])
                missing[name] = examples[name] - final.contributed[name].examples

        names = by_number(name for name, count in missing.items() if count)
        if not names:
            return
        names.sort(key=missing.__getitem__, reverse=True)
        named = ", ".join(names[:_NAMED_LEARNERS])
        if len(names) > _NAMED_LEARNERS:
            named += f" and {len(names) - _NAMED_LEARNERS} more"
        count, total = sum(missing.values()), sum(examples.values())
        whole = "training examples"
        if len(examples) < self.plan.expected_learners:
            whole = "known training examples"
        self.committed.warnings.add(
            WarningReason.EXAMPLES_LEFT_OUT,
            f"the final version {final.version} was made without {100 * count / total:.3g} % of the {whole} "
            f"({count:,} of {total:,}), which are at {named}; to include them, continue the run for another round",
        )

    def _latest_failures(self) -> dict[str, int]:
        """The last round that each learner has missed because of a failure."""
        rounds: dict[str, int] = {}
        for warning in self.committed.warnings:
            if warning.reason in _FAILURES:
                rounds[warning.learner] = max(warning.last_round, rounds.get(warning.learner, 0))
        return rounds

    def _is_left_out(self, name: str, final: RoundRecord, failed_in: int | None) -> bool:
        """Whether a failure, and not the selection or the protocol, is why this learner has not contributed."""
        if name in final.lost:
            return not self.plan.over_select or failed_in == final.number
        learner = self.registry.learners.get(name)
        if learner is None:
            return self.plan.selects_all  # It has not returned since the controller was restarted.
        if not learner.ready and (learner.message or learner.failure):
            return True
        if self.plan.buffering is not None:
            return failed_in is not None and bool(learner.failure)
        return failed_in is not None and self.plan.selects_all
