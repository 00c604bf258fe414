"""Ends a run: records its outcome, delivers its results, and stops the learners."""

from dataclasses import dataclass, field, replace

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import FINAL_REASONS, WarningReason
from metisfl.faults import Fault, check, fault_in
from metisfl.result import choose_result
from metisfl.spec import FederationSpec
from metisfl.spec.termination import MetricSource
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.masked_metrics import MaskedMetrics
from metisfl_controller.conductor.monitoring.final_version.review import FinalReview
from metisfl_controller.conductor.monitoring.final_version.training_faults import always_failed, never_changed
from metisfl_controller.conductor.monitoring.monitoring import Monitoring
from metisfl_controller.conductor.outputs import Outputs
from metisfl_controller.conductor.runtime import Runtime
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.conductor.validating import validate_result
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import Outcome

_REASONS = {
    Fault.MODEL_DIVERGED: RunReason.MODEL_DIVERGED,
    Fault.MODEL_NEVER_CHANGED: RunReason.MODEL_NEVER_CHANGED,
    Fault.LEARNER_ALWAYS_FAILED: RunReason.LEARNER_ALWAYS_FAILED,
}
"""The reason with which a run ends, for each fault that its review can find."""


@dataclass(eq=False, kw_only=True)
class Ending:
    """Executes the state machine's commands FindEarlierResults, FindResult and End."""

    specs: Specs
    machine: Machine
    committed: CommittedState
    versions: Versions
    connections: Connections
    tables: TableWork
    masked_metrics: MaskedMetrics
    monitoring: Monitoring
    outputs: Outputs
    runtime: Runtime
    is_delivering: bool = field(default=False, init=False)
    """The run has ended, but it only becomes Complete after its model has been copied to spec.output and its metrics
    to spec.tracking, or if that takes too long."""

    async def find_earlier_results(self) -> None:
        """Tell the state machine which versions learners should evaluate again, once the metrics so far are stored."""
        versions = await self.committed.results.uncompared_results(MetricSource.LEARNERS)
        self.connections.handle(m.EarlierResultsFound(tuple(versions)))

    async def find_result(self, published: int) -> None:
        """Tell the state machine which version is the result, once the metrics so far are stored."""
        results = self.committed.results
        await results.find_best()
        if earlier := await results.uncompared_results(MetricSource.EVALUATORS):
            # It may still be the result, and no evaluator has measured it on today's examples.
            self.connections.handle(m.ResultFound(earlier[0], frozenset()))
            return
        last, _ = await results.publishable(published, "")
        assert last is not None
        best = results.best.version if results.best else None
        version = choose_result(last=last, best=best, has_personal_tensors=results.has_personal_tensors)
        evaluators = self.committed.evaluations.evaluators
        evaluated_by = frozenset(name for name, versions in evaluators.items() if version in versions)
        self.connections.handle(m.ResultFound(version, evaluated_by))

    async def end(self, command: m.End) -> None:
        """Record the outcome with its last warnings, wait until the results are delivered, and stop the learners."""
        self.versions.abandon()
        self.monitoring.long_work.update_warnings()
        outcome = await self._outcome(command)
        await self.committed.results.find_best(outcome)
        spec = self.specs.in_effect()
        if spec.kind.facts.has_rounds:
            if command.complete:
                await self.monitoring.best_version.before_end()
            if spec.parent is None:  # A group's versions are judged by its parent.
                outcome = await self._reviewed(outcome)
                if outcome.state == FederationState.COMPLETE and (result := self._result_of(outcome)) is not None:
                    await self.masked_metrics.complete_details(result, spec)
                    await self._validate(result, spec)
        elif spec.evaluates_only and command.complete and outcome.published_version is not None:
            await self._validate(outcome.published_version, spec)
        await self.monitoring.monitor.before_end(self.machine.plan, outcome.published_version)
        await self.monitoring.active_time.before_end(command.reason)

        self.is_delivering = True
        await self.committed.results.record_outcome(outcome)
        await self.outputs.finish(self.connections.send)
        self.is_delivering = False

        self.runtime.log.info("%s: %s", outcome.state, outcome.message, extra={"reason": outcome.reason})
        self.connections.send_all(self.outputs.handover.stop)
        if self.tables.sums is not None:
            self.tables.sums.end()

    async def _validate(self, version: int, spec: FederationSpec) -> None:
        committed = self.committed
        await validate_result(version, spec, committed.store_thread, committed.model_format, self.masked_metrics)

    def _result_of(self, outcome: Outcome) -> int | None:
        results = self.committed.results
        best = results.best.version if results.best else None
        return choose_result(
            last=outcome.published_version, best=best, has_personal_tensors=results.has_personal_tensors
        )

    async def _reviewed(self, outcome: Outcome) -> Outcome:
        """Return the outcome, which is turned into a failure if the run's result is untrained or has a fault."""
        committed = self.committed
        is_complete = outcome.state == FederationState.COMPLETE
        result = self._result_of(outcome)
        for reason in FINAL_REASONS:  # They describe an earlier end.
            committed.warnings.withdraw(reason, "")
        if is_complete and await committed.store_thread.read(lambda history: history.is_untrained(result)):
            message = f"{outcome.message}; no round was committed, so there is no trained model"
            return replace(outcome, state=FederationState.FAILED, message=message)

        review = FinalReview(self.machine.plan, committed.store_thread, committed.evaluations, committed.warnings)
        divergence = await review.review(result) if result else ""
        if not is_complete:
            if divergence:
                committed.warnings.add(WarningReason.LOSS_HAS_RISEN, divergence)
            return outcome

        problems = {Fault.MODEL_DIVERGED: divergence}
        if outcome.published_version:
            problems |= self._problems_of_training()
        for fault, problem in problems.items():
            if stop := check(fault, problem, self.specs.latest().accept):
                failed = replace(outcome, state=FederationState.FAILED, reason=_REASONS[fault])
                return replace(failed, message=stop.message, fault=fault)
            if problem:
                committed.warnings.add(fault, problem)
        return outcome

    def _problems_of_training(self) -> dict[Fault, str]:
        """Return how the rounds have fallen short of what the spec asks for, by fault. Empty texts are no problems."""
        spec = self.specs.latest()
        warnings = list(self.committed.warnings)
        contributions = self.committed.membership.contributions
        latest = self.committed.checkpoints.latest
        assert latest is not None
        problems = {Fault.MODEL_NEVER_CHANGED: never_changed(spec, latest.version, warnings, contributions)}
        if self.monitoring.monitor.population.is_known:
            problems[Fault.LEARNER_ALWAYS_FAILED] = always_failed(spec, self.machine.plan, warnings, contributions)
        return problems

    async def _outcome(self, command: m.End) -> Outcome:
        """Return the run's outcome, with the version to publish and the message for users.

        This also updates the learners' weights, so that they describe the published version.
        """
        stalled = self.monitoring.long_work.causes()  # Learners are about to cancel their tasks.
        published, message = await self.committed.results.publishable(command.published, command.message)
        if stalled and not command.complete:
            message = f"{message}; {stalled}"
        may_name_learners = not command.complete and not self.specs.in_effect().noise.facts.secret_participants
        if may_name_learners and (causes := self.connections.registry.causes(message)):
            message = f"{message}; {causes}"

        await self.committed.membership.weigh_up_to(published)
        if command.reason is RunReason.MAX_ROUNDS_REACHED and self.specs.in_effect().balances_steps:
            # A limit that was chosen for rounds allows far less training if it counts versions.
            steps = self.committed.membership.weights.total_steps
            message += f"; the training is worth about {steps:,.1f} synchronous rounds"

        return Outcome(
            state=FederationState.COMPLETE if command.complete else FederationState.FAILED,
            reason=command.reason,
            message=message,
            completed_at=self.runtime.clock(),
            published_version=published,
            # A learner's fault arrives as the text of its failure.
            fault=None if command.complete else command.fault or fault_in(message),
        )
