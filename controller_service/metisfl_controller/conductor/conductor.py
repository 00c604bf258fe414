"""Executes the state machine's commands, and reports events to it. Everything runs on one event loop."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, assert_never

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.federation.terms import required_capabilities
from metisfl.logs import ContextLogger
from metisfl.metrics.pooled import sums_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.aggregators import why_no_aggregators
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.termination import MetricSource
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Layout
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.kernels.runtime import OPENMP, Compiling
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.noisy import effective_aggregation
from metisfl_controller.aggregation.registry import kernels_of, usual_kernels
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.member_examples import member_examples
from metisfl_controller.conductor.learners.task_messages import task_message
from metisfl_controller.conductor.monitoring.active_time import ActiveTime
from metisfl_controller.conductor.monitoring.gauges import update_gauges, update_learner_metrics, update_model_metrics
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.schemes import training_and_summation
from metisfl_controller.conductor.summation.interface import Summation
from metisfl_controller.conductor.tables.analyses import Analyses
from metisfl_controller.conductor.tables.given_preparation import GivenPreparation
from metisfl_controller.conductor.tables.private_statistics import PrivateStatistics
from metisfl_controller.conductor.tables.statistics import Statistics
from metisfl_controller.conductor.tables.sums.host import Services
from metisfl_controller.conductor.versions.fold_order import FoldOrder, order_of
from metisfl_controller.conductor.versions.serving import Serving
from metisfl_controller.conductor.versions.update_writer import UpdateWriter
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.configuration import Configuration
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.output.delivery import Delivery
from metisfl_controller.output.urls import open_destination
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase, Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId, incarnation
from metisfl_controller.settings import TICK_SECONDS
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.kept_updates import KeptUpdates
from metisfl_controller.state.records import Outcome, StateError
from metisfl_controller.state.registry import Learner, Registry
from metisfl_controller.tracking.trackers import Trackers
from metisfl_controller.transfers.downloads import Download, frozen_download
from metisfl_controller.transfers.frozen import FrozenUploads
from metisfl_controller.transfers.given_model import GivenModelError, is_from_a_federation
from metisfl_controller.transfers.uploads import Uploads

CLOSE_SECONDS = 20.0

QUIET_SECONDS = 1.0
"""A compilation that takes less time than this is not reported."""


class Conductor:
    """Runs one federation. `run` drives it until it is cancelled. The servers and the parts call the other methods."""

    def __init__(
        self,
        *,
        configuration: Configuration,
        uid: str,
        registry: Registry,
        engine: Engine,
        committed: CommittedState,
        resumed: Resumed,
        uploads: Uploads,
        metrics: ControllerMetrics,
        clock: Clock,
        log: ContextLogger,
        open_given_model: Callable[[], Awaitable[BinaryIO]] | None = None,
        requested: RequestedRound | None = None,
        plan: Plan | None = None,
        code_sha256: str = "",
        code_folders: Sequence[Path] = (),
    ) -> None:
        """`open_given_model`: opens the initial model, if it does not come from a learner. Raises GivenModelError.
        `requested`: the round that an aggregator requested from an earlier controller. `plan`: replaces that of the
        configuration. `code_sha256` and `code_folders`: see `CodeCheck`."""
        federation = configuration.federation
        self.federation = federation
        """The federation in effect. Changes take effect in the next round."""
        self.configuration = configuration
        """The latest configuration."""
        self.uid = uid
        self.registry = registry
        self.uploads = uploads
        self.frozen = FrozenUploads(committed.store.frozen)
        self._frozen_download: Download | None = None
        self._open_given_model = open_given_model
        self._given_model: asyncio.Task[BinaryIO | None] | None = None
        self.metrics = metrics
        self.clock = clock
        self._engine = engine
        self._resumed = resumed = replace(resumed, request=requested.request if requested else None)
        self._log = log
        self._background = Background()
        self.transport = committed.transport
        self.committed = committed
        self.monitor = Monitor(federation.spec, registry, committed)
        self.privacy = PrivacyAccount(federation.spec, committed, metrics, self._background)
        self.handover = Handover(lambda: self.configuration.federation.spec, registry, committed)
        self.code_check = CodeCheck(
            lambda: self.configuration.federation.spec, committed, registry, code_sha256, code_folders
        )
        self.connections = Connections(
            registry,
            self.committed,
            self._handle,
            clock,
            log,
            required_capabilities(federation.spec),
            hides_activity=federation.spec.noise.facts.secret_participants,
            stop=self.handover.stop,
            no_aggregators=why_no_aggregators(federation.spec),
        )
        encrypted = self.transport.scheme.facts.encrypted
        self.validator = UploadValidator(
            engine=engine,
            uploads=uploads,
            registry=registry,
            metrics=metrics,
            background=self._background,
            expects=lambda task: self.machine.expects(task),
            will_expect=lambda task: self.machine.will_expect(task),
            why_late=lambda task: self.machine.why_late(task),
            handle=self._handle,
            on_report=self.privacy.reported,
            encrypted_flaw=(lambda *upload: self.summation.flaw(*upload)) if encrypted else None,
            log=log,
        )
        serving = Serving(engine, self.committed, on_request=federation.spec.parent is not None)
        self.served = serving.served
        self.unrounded = serving.unrounded
        self.update_writer = self._update_writer(committed.store.directory)
        self._versions = Versions(
            engine=engine,
            uploads=uploads,
            accepted=self.validator.accepted,
            committed=self.committed,
            serving=serving,
            metrics=metrics,
            clock=clock,
            log=log,
            rule_of=self._rule_of,
            order_of=self._order_of,
            update_writer=self.update_writer,
            compile_for=self._compile_for,
        )
        self.summation: Summation
        training, self.summation = training_and_summation(
            federation.spec, self._versions, self.connections, self._background, self.privacy
        )
        self.delivery = Delivery(
            lambda: self.configuration.federation, uid, self.committed, open_destination, metrics, log
        )
        self._trackers = Trackers(uid, committed, self._settled_below)
        self.delivering = False
        """The run has ended, but it only becomes Complete after its model has been copied to spec.output and its
        metrics to spec.tracking, or if that takes too long."""
        number = incarnation(committed.incarnation, clock())
        self.machine = Machine(
            plan or self._newest_plan(),
            uid,
            number,
            resumed,
            clock(),
            self.privacy.plan_round,
            training,
        )
        self._active_time = ActiveTime(self.machine, committed)
        self.requests = RoundRequests(
            requested, self.machine, self._versions, self._handle, self._background, clock, log
        )
        self.statistics: Statistics | None = None
        self.given_preparation: GivenPreparation | None = None
        self.analyses: Analyses | None = None
        services = Services(lambda: self.machine.plan, self.connections, self._background, log)
        if federation.spec.analyses is not None:
            self.analyses = Analyses(federation.spec, services)
        elif (table := federation.spec.derived_table) is not None and federation.spec.evaluates_only:
            self.given_preparation = GivenPreparation(table, committed, self._handle)
        elif table is not None:
            private = PrivateStatistics(federation.spec, self.privacy, committed) if table.is_private else None
            self.statistics = Statistics(table, services, private)

    @property
    def sums(self) -> Analyses | Statistics | None:
        """What asks questions on the learners' Sums calls."""
        return self.analyses or self.statistics

    def _newest_plan(self) -> Plan:
        configuration = self.configuration
        return Plan.of(configuration.federation.spec, configuration.plan.room, self.committed.members.departed)

    def _rule_of(self, encoding: Encoding) -> Rule:
        spec = self.federation.spec
        allocate, directory = self.committed.allocate, self.committed.store.directory
        context = RuleContext(effective_aggregation(spec), encoding, allocate, directory, self.monitor.warn_of_rule)
        rule = self.summation.rule_of(context)
        # Versions of this protocol are a mixture with the previous version, so that one is needed.
        rule.needs_base |= spec.protocol.type is ProtocolType.ASYNCHRONOUS
        return rule

    def _update_writer(self, state: Path) -> UpdateWriter | None:
        keep = self.federation.spec.aggregation.keep_updates
        if not keep:
            return None
        return UpdateWriter(KeptUpdates(state / "updates", keep, self.committed.allocate), self._log)

    def _order_of(self, rule: Rule) -> FoldOrder:
        deterministic = self.federation.spec.aggregation.deterministic
        return order_of(rule, lambda: self.machine.participants, deterministic=deterministic)

    def _settled_below(self) -> dict[MetricSource, int]:
        """The newest version is evaluated again after a restart, and evaluators report one after the other."""
        newest = self.machine.version or 0
        return {
            MetricSource.LEARNERS: newest,
            MetricSource.EVALUATORS: min([newest, *self.machine.evaluators.versions]),
        }

    # ---- life

    async def start(self) -> None:
        """Serve the newest version that an earlier controller committed, or start compiling kernels for the first one.
        Raises StateError."""
        if await self._engine.ready() != OPENMP:
            self._log.warning(
                "OpenMP's library is not installed (libgomp1 on Debian, libomp on macOS): "
                "models are aggregated with Numba's own threads"
            )
        await self.privacy.start(self.registry.sources, is_group=self.federation.spec.parent is not None)
        if self.sums is not None:
            await self.sums.start()
        if self.committed.layout is None and self.analyses is None:
            # Most models are float32, so their kernels are compiled while the learners connect.
            if self.federation.spec.kind.facts.has_rounds:
                self._background.start(self._compile(usual_kernels(self.federation.spec)))
            if self._open_given_model is not None and self.committed.outcome is None:
                self._given_model = self._background.start(self._fetch_given_model(self._open_given_model()))
        elif self.committed.layout is not None and self.committed.outcome is None:
            await self._compile_for(self.committed.layout)
            await self._versions.resume()
            if self._resumed.summation is not None:
                await self.summation.resume(self._resumed.summation)
        elif self.committed.latest is not None:
            with suppress(StateError, OSError, ValueError):  # After the end, they only label the confusion matrix.
                await self.committed.restore_input_names()
        if self.given_preparation is not None:
            self._background.start_cancellable(self.given_preparation.read(self._given_model))
        self.delivery.start()
        self._trackers.amend(self.configuration.federation)

    async def _compile_for(self, layout: Layout) -> None:
        """Prepare all kernels that rounds with this layout need."""
        spec = self.federation.spec
        await self._compile(kernels_of(effective_aggregation(spec), self.transport, layout, spec.total_learners))
        self._log.info("kernels are ready", extra={"parameters": layout.parameters})

    async def _compile(self, kernels: Iterable[Kernel]) -> None:
        await self._engine.compile(kernels)
        # These objects exist as long as the process, so garbage collection can ignore them.
        gc.freeze()

    def frozen_download(self) -> Download | None:
        """The file with the frozen tensors for download; None if there is none. Raises OSError or ValueError."""
        frozen = self.committed.unsent.frozen
        if frozen is not None and self._frozen_download is None:
            self._frozen_download = frozen_download(self.committed.store.frozen, frozen.nbytes)
        return self._frozen_download

    async def replace_frozen(self, file: BinaryIO) -> None:
        """Serve the frozen tensors of a group's parent from now on. Raises ValueError and StateError."""
        await self.committed.replace_frozen(file)
        self._frozen_download = None

    @property
    def compiling(self) -> Compiling | None:
        """Progress of compiling kernels; None if none are being compiled, also while they are loaded from the cache."""
        compiling = self._engine.compiling
        return compiling if compiling and time.monotonic() - compiling.since > QUIET_SECONDS else None

    async def run(self) -> None:
        """Drive the state machine until cancelled. Raises errors of background tasks, such as a full disk."""
        update_model_metrics(self.metrics, self.committed)
        while True:
            update_gauges(self.metrics, self.machine, self.connections, ended=self.committed.outcome is not None)
            await self._background.watch(TICK_SECONDS)
            if self.uploads.failure is not None:
                raise self.uploads.failure
            self.connections.end_expired()
            if self.sums is not None:
                self._handle(m.Summing(frozenset(self.sums.rounds.present), self.sums.rounds.awaited))
            self.tick()
            if self.committed.warnings.has_new_entries:
                self._background.start(self.committed.save_warnings())
            if self.committed.code.changed:
                self._background.start(self.committed.save_code())
            if self.committed.members.have_changed:
                self._background.start(self.committed.save_members())
            if self._active_time.is_due:
                self._background.start(self._active_time.save())

    def tick(self) -> None:
        """Time has passed."""
        self._handle(m.Tick())

    async def settle(self) -> None:
        """For a simulation, instead of `run`: wait until all commands have been executed. Raises as `run` does."""
        await self._background.settle()

    async def close(self) -> None:
        """Wait for pending commits, then release threads and files."""
        self.handover.close()
        await asyncio.gather(self.delivery.close(), self._trackers.close())
        if self._given_model is not None:
            self._given_model.cancel()
        self.validator.close()
        self._background.start(self.committed.save_warnings())
        self._background.start(self.committed.save_members())
        self._background.start(self._active_time.save())
        await self._background.finish(CLOSE_SECONDS)
        if self.update_writer is not None:
            await self.update_writer.close(CLOSE_SECONDS)
        self._engine.close()
        self.uploads.close()
        self.frozen.drop()
        await self.committed.close()

    def amend(self, configuration: Configuration) -> None:
        """The configuration has changed. Which learners may take part changes immediately, and everything else from the
        next round on."""
        if self.committed.store.has_earlier_defaults:
            configuration = configuration.with_earlier_defaults()
        self.configuration = configuration
        spec = configuration.federation.spec
        self.registry.amend(spec, configuration.plan)
        self._background.start(self.privacy.divide(self.registry.sources))
        self._handle(m.PlanChanged(self._newest_plan()))
        self.connections.end_removed()
        self._trackers.amend(configuration.federation)
        self.delivery.notify()

    # ---- what users ask for

    def pause(self, paused: bool) -> None:
        """Pause the run after the current round, or resume it."""
        self._log.info("paused by a user" if paused else "resumed by a user")
        self._handle(m.Paused(paused))

    def stop(self) -> None:
        """End the federation with the newest version."""
        self._log.info("stopped by a user")
        self._handle(m.Stopped())

    # ---- what learners report

    def evaluated(self, learner: Learner, evaluation: pb.Evaluation) -> None:
        is_last = self.machine.phase is Phase.EVALUATING
        if is_last and self.transport.holds and f"/{Kind.TRAIN}/" in evaluation.task_id:
            return  # It is of the held model, and the learner has been asked to evaluate the version itself.
        if not evaluation.only_for_means and evaluation.task_id != learner.evaluated_task:
            self.metrics.undefined.inc(len(evaluation.undefined_metrics))
        learner.evaluated_task = evaluation.task_id
        report = EvaluationReport(
            evaluation.examples,
            {metric.name: metric.value for metric in evaluation.metrics},
            {metric.name: metric.value for metric in evaluation.local_baseline},
            evaluation.only_for_means,
            {metric.name: metric.examples for metric in evaluation.metrics if metric.examples}
            | {sums.name: sums.examples for sums in evaluation.sums if sums.examples},
            {sums.name: sums_of(sums.name, sums.values) for sums in evaluation.sums},
            tuple(evaluation.undefined_metrics),
        )
        if learner.evaluator:
            learner.message = ""
            self._handle(m.EvaluatorReported(learner.id, evaluation.model_version, report))
        else:
            self._handle(m.Evaluated(learner.id, evaluation.model_version, report))

    def failed(self, learner: Learner, failure: pb.TaskFailure) -> None:
        if failure.budget_spent and self.privacy.noise.facts.at_learners and not learner.evaluator:
            self.requests.budget_spent()
            self._handle(m.BudgetSpent(learner.id))
            return
        learner.fails(failure.message)
        self._log.error("task failed: %s", failure.message, extra={"learner": learner.id, "task": failure.task_id})
        try:
            task = TaskId.parse(failure.task_id)
        except ValueError:
            return
        if task.learner == learner.id:
            self._handle(m.TaskFailed(task, failure.message, failure.refused_update))

    # ---- the machine

    def _handle(self, event: m.Event) -> None:
        self.monitor.observe(event)
        if isinstance(event, m.LearnerReady | m.LearnerLost) and self.machine.phase is not Phase.ENDED:
            self._note_member(event)
        before = self.machine.phase, self.machine.version
        for command in self.machine.handle(event, self.clock()):
            self._execute(command)
        # Updates that have waited for a version may already fill the next one, in the same phase.
        if (self.machine.phase, self.machine.version) != before:
            self.validator.phase_changed()
            self.served.keep(self.machine.versions)
            self.unrounded.keep(self.machine.versions)

    def _note_member(self, event: m.LearnerReady | m.LearnerLost) -> None:
        """The plan changes when a site leaves for good, and when it joins again."""
        members = self.committed.members
        had_left = members.get(event.learner).has_left
        self.monitor.note_member(event)
        if members.get(event.learner).has_left != had_left:
            self._handle(m.PlanChanged(self._newest_plan()))

    def _execute(self, command: m.Command) -> None:
        match command:
            case m.Dispatch():
                self._dispatch(command)
            case m.Discard(learner, task, reason):
                self.connections.send(learner, pb.Task(task_id=task, kind=pb.TASK_KIND_DISCARD, reason=reason))
            case m.Wait(learner, reason):
                self.connections.send(learner, pb.Task(kind=pb.TASK_KIND_WAIT, reason=reason))
            case m.PlanAdopted():
                # The plan also changes when a site leaves.
                if self.federation is not self.configuration.federation:
                    digest = self.configuration.digest
                    self._log.info("the changed spec is now in effect", extra={"configuration": digest})
                self.federation = self.configuration.federation
                self.committed.store.keep_versions = self.federation.spec.controller.keep_versions
                self.committed.store.best_by = self.federation.spec.best
                self._background.start(self.committed.find_best())
                self.connections.require_capabilities(required_capabilities(self.federation.spec))
                self.connections.renew_outdated()
            case m.AdoptInitialModel(task):
                self._background.start(self._adopt(task))
            case m.AdoptGivenModel(learner):
                self._background.start(self._adopt_given(self.registry.learners[learner]))
            case m.TakeModel() | m.RequestEnded():
                self.requests.execute(command)
            case m.BeginRound(number):
                assert self.machine.started_at is not None
                self._background.start(self._versions.begin(number, self.machine.started_at))
                self._background.start(self.summation.begin())
            case m.Fold():
                self._background.start(self._versions.fold(command))
            case m.Drop(task, reason):
                self.validator.drop(task, reason)
            case m.SummationCommand():
                self.summation.execute(command)
            case m.CommitRound():
                self._background.start(self._commit(command))
            case m.RecordMetrics():
                self._background.start(self._record_metrics(command))
            case m.Warn():
                self.monitor.warn(command)
            case m.VersionsMissed(evaluator, first, last):
                span = f"version {first}" if first == last else f"versions {first} to {last}"
                self._log.warning(
                    "evaluator was busy or not connected: it skips %s", span, extra={"evaluator": evaluator}
                )
                self.monitor.versions_missed(self.federation.spec, command)
                self.metrics.evaluations_missed.inc(last - first + 1)
            case m.End():
                self._background.start(self._end(command))
            case _:
                assert_never(command)

    def _planned_examples(self) -> int:
        """The examples that a step with shared noise samples. A member that is away still counts, because the others
        would otherwise be sampled at a higher rate, which needs more noise."""
        if self.machine.plan.selects_all:
            return sum(member_examples(self.machine.plan, self.registry, self.committed).values())
        learners = self.registry.learners
        return sum(learners[name].train_examples for name in self.machine.participants if name in learners)

    def _dispatch(self, command: m.Dispatch) -> None:
        message = task_message(command, self.federation.spec, self.clock())
        message.uncommitted.extend(self.validator.uncommitted(command.task.learner))
        if command.task.kind is Kind.TRAIN:
            rounds = self.federation.spec.termination.max_rounds
            self.privacy.fill(message, command.task.learner, rounds, self.connections.has_stream)
            if (shared := self.privacy.shared) is not None:
                step = shared.of(command.task, self.federation.spec, self.privacy.spent, self._planned_examples)
                message.privacy.shared.CopyFrom(step.message())
        if command.evaluate:
            self.privacy.evaluates(command.task.base_version, command.task.learner)
        self.requests.fill(message, command.task.kind)
        if command.task.kind is Kind.INITIALISE:
            message.without_ties = self.connections.ties_are_known(command.task.learner)
        else:
            self.committed.tell(message)
        self.connections.send(command.task.learner, message)

    async def _adopt(self, task: TaskId) -> None:
        self.connections.take_input_names(task.learner)
        self._begin_with(await self._versions.adopt(task))

    async def _fetch_given_model(self, opening: Awaitable[BinaryIO]) -> BinaryIO | None:
        try:
            return await opening
        except GivenModelError as error:
            self._handle(m.InitialModelUnusable(f"the initial model cannot be loaded: {error}"))
            return None

    async def _adopt_given(self, learner: Learner) -> None:
        assert learner.layout is not None
        assert self._given_model is not None
        ties, without_ties = learner.unsent.ties, self.connections.ties_are_known(learner.id)
        layout, unsent = learner.unsent.agreed(learner.layout, without_ties=without_ties)
        self.connections.take_input_names(learner.id)
        file = await self._given_model
        if file is not None:
            with file:
                if is_from_a_federation(self.federation.spec.initial_model, file):
                    self.privacy.cannot_know("spec.initialModel comes from another federation, whose ε is not included")
                    await self.committed.save_warnings()
                self._begin_with(await self._versions.adopt_given(file, layout, unsent, ties))

    def _begin_with(self, result: m.Event) -> None:
        """Version 0 has been committed, or could not be."""
        if self.committed.layout is not None:
            self.connections.refuse_other_models()
            self.monitor.after_initial_model(self.federation.spec, self.committed.layout)
        self._handle(result)
        self.delivery.notify()

    async def _commit(self, command: m.CommitRound) -> None:
        keep, closed_at = self.machine.versions, command.closed_at or self.clock()
        failure = await self.summation.before_finish(command)
        self._handle(failure or await self._versions.commit(command, keep, closed_at))
        if not isinstance(failure, m.SummationEvent):  # The round is repeated.
            self.monitor.after_round(command)
        self.delivery.notify()

    async def _record_metrics(self, known: m.RecordMetrics) -> None:
        self.monitor.evaluated(known, self.machine.plan.target)
        update_learner_metrics(self.metrics, known.reports)
        await self.committed.record_metrics(known)
        update_model_metrics(self.metrics, self.committed)
        shown = {name: round(mean.value, 6) for name, mean in known.means.items()}
        self._log.info("evaluated", extra={"version": known.version, "by": known.source, **shown})

    async def _end(self, command: m.End) -> None:
        state = FederationState.COMPLETE if command.complete else FederationState.FAILED
        self._versions.abandon()
        published, message = await self.committed.publishable(command.published, command.message)
        names_learners = not command.complete and not self.privacy.noise.facts.secret_participants
        if names_learners and (causes := self.registry.causes(message)):
            message = f"{message}; {causes}"
        await self.committed.weigh_up_to(published)
        if command.reason is RunReason.MAX_ROUNDS_REACHED and self.federation.spec.balances_steps:
            # A limit that was chosen for rounds allows far less training if it counts versions.
            message += f"; the training is worth about {self.committed.weights.total_steps:,.1f} synchronous rounds"
        outcome = Outcome(state, command.reason, message, self.clock(), published)
        if command.complete:
            await self.committed.warn_if_best_is_missing()
        await self.monitor.before_end(self.machine.plan, published)
        await self._active_time.before_end(command.reason)
        self.delivering = True
        await self.committed.record_outcome(outcome)
        await asyncio.gather(
            self.delivery.finish(), self._trackers.finish(), self.handover.finish(self.connections.send)
        )
        self.delivering = False
        self._log.info("%s: %s", state, message, extra={"reason": command.reason})
        self.connections.send_all(self.handover.stop())
        if self.sums is not None:
            self.sums.end()
