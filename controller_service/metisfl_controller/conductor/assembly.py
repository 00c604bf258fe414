"""Builds the parts of a conductor, and connects them."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import BinaryIO

from metisfl.federation.terms import required_capabilities
from metisfl.spec import FederationSpec
from metisfl.spec.checks import why_no_aggregators
from metisfl.spec.custom import CustomAggregationSpec
from metisfl.spec.protocol import ProtocolType
from metisfl.spec.server_optimizer import RateSchedule
from metisfl.spec.termination import MetricSource
from metisfl.wire.codecs import Encoding
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.memory import is_large
from metisfl_controller.aggregation.noisy import effective_aggregation
from metisfl_controller.aggregation.optimizers.schedule import rate_factor
from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.conductor.compilation import Compilation
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.ending import Ending
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.conductor.initial_model import InitialModelAdoption
from metisfl_controller.conductor.instructions import Instructions, named_model_files
from metisfl_controller.conductor.learners.attendance import Attendance
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.dispatcher import Dispatcher
from metisfl_controller.conductor.learners.learners import Learners
from metisfl_controller.conductor.learners.member_examples import member_examples
from metisfl_controller.conductor.learners.source_check import SourceCheck
from metisfl_controller.conductor.learners.steps_check import StepsCheck
from metisfl_controller.conductor.masked_metrics import MaskedMetrics
from metisfl_controller.conductor.models import Models
from metisfl_controller.conductor.monitoring.active_time import ActiveTime
from metisfl_controller.conductor.monitoring.best_version import BestVersionCheck
from metisfl_controller.conductor.monitoring.long_work import LongWork
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.monitoring.monitoring import Monitoring
from metisfl_controller.conductor.outputs import Outputs
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.runtime import Runtime
from metisfl_controller.conductor.schemes import SummationFactory, training_and_summation
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.tables.sums.host import Services
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.conductor.versions.fold_order import FoldOrder, order_of
from metisfl_controller.conductor.versions.serving import Serving
from metisfl_controller.conductor.versions.update_writer import UpdateWriter
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.conductor.volume import VolumeCheck
from metisfl_controller.configuration import Configuration
from metisfl_controller.output.delivery import Delivery, open_destination
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.values.tasks import incarnation
from metisfl_controller.settings import Settings
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.kept_updates import KeptUpdates
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.registry import Registry
from metisfl_controller.tracking.trackers import Trackers
from metisfl_controller.transfers.chunks import Join
from metisfl_controller.transfers.frozen import FrozenUploads
from metisfl_controller.transfers.uploads import Uploads


@dataclass(frozen=True, eq=False, kw_only=True)
class Inputs:
    """What exists before a conductor does. `create_conductor` provides it."""

    uid: str
    settings: Settings
    configuration: Configuration
    runtime: Runtime
    committed: CommittedState
    resumed: Resumed
    registry: Registry
    engine: Engine
    uploads: Uploads
    open_given_model: Callable[[], Awaitable[list[BinaryIO]]] | None
    """Opens the initial model, if that does not come from a learner."""
    requested: RequestedRound | None
    """The round that an aggregator has requested from an earlier controller."""
    plan: Plan | None
    """If given, it replaces the plan of the configuration."""
    simulated: bool
    """Whether the learners are in this process."""
    join: Join
    """Puts together the messages of downloads."""

    @property
    def spec(self) -> FederationSpec:
        return self.configuration.federation.spec


def assemble_conductor(inputs: Inputs) -> Conductor:
    """Return a conductor that has not been started yet. Call this on the event loop."""
    spec, runtime, committed = inputs.spec, inputs.runtime, inputs.committed

    # 1. The state machine, and what it asks. Only its plan refers to a later part: the state of the user's rule.
    specs = Specs(
        inputs.configuration, committed.membership, committed.checkpoints, lambda: models.versions.rule_state()
    )
    privacy = _privacy(inputs)
    training, create_summation = training_and_summation(spec, runtime.background, privacy)
    progress = Progress()
    machine = _machine(inputs, specs, privacy, training, progress)
    assembly = _Assembly(inputs, specs, machine, privacy)

    # 2. Where results go, the connections of learners, and what reports on both.
    instructions = Instructions(
        _seeded_custom(spec), committed.checkpoints, committed.model_format, runtime.metrics, runtime.events.put
    )
    outputs = assembly.outputs(instructions)
    monitor = assembly.monitor()
    connections = assembly.connections(progress, monitor, outputs.handover)
    monitoring = assembly.monitoring(monitor, connections)

    # 3. The way from an upload to a version.
    models: Models = assembly.models(create_summation, connections, monitor, outputs.delivery)

    # 4. The work that only some specs ask for.
    requests = assembly.requests(models.versions)
    tables = assembly.tables(connections)
    masked_metrics = assembly.masked_metrics(connections, tables)

    # 5. Tasks and the end of the run, to which many of these parts contribute.
    dispatcher = assembly.dispatcher(connections, models.validator, requests, instructions)
    ending = Ending(
        specs=specs,
        machine=machine,
        committed=committed,
        versions=models.versions,
        connections=connections,
        tables=tables,
        masked_metrics=masked_metrics,
        monitoring=monitoring,
        outputs=outputs,
        runtime=runtime,
    )
    return Conductor(
        uid=inputs.uid,
        specs=specs,
        runtime=runtime,
        machine=machine,
        committed=committed,
        registry=inputs.registry,
        learners=assembly.learners(connections, dispatcher, monitor),
        models=models,
        monitoring=monitoring,
        outputs=outputs,
        ending=ending,
        privacy=privacy,
        tables=tables,
        requests=requests,
        masked_metrics=masked_metrics,
    )


def _privacy(inputs: Inputs) -> PrivacyAccount:
    committed = inputs.committed
    return PrivacyAccount(
        inputs.spec,
        found=committed.found,
        evaluated_versions=committed.evaluations.version_metrics,
        store_thread=committed.store_thread,
        membership=committed.membership,
        warnings=committed.warnings,
        metrics=inputs.runtime.metrics,
        background=inputs.runtime.background,
    )


def _machine(
    inputs: Inputs, specs: Specs, privacy: PrivacyAccount, training: type[RoundTraining], progress: Progress
) -> Machine:
    clock, membership = inputs.runtime.clock, inputs.committed.membership
    return Machine(
        plan=specs.with_rule_state(inputs.plan) if inputs.plan else specs.latest_plan(),
        federation=inputs.uid,
        incarnation=incarnation(inputs.committed.incarnation, clock()),
        resumed=replace(inputs.resumed, request=inputs.requested.request if inputs.requested else None),
        now=clock(),
        affords=privacy.plan_round,
        training=training,
        work=lambda version: membership.weights.work(version),  # `weights` is replaced at the end of a run.
        progress=progress,
    )


class _Assembly:
    """Creates the parts that come after the state machine. Each method takes the earlier parts that it needs, and gives
    the new part its parts of the committed state."""

    def __init__(self, inputs: Inputs, specs: Specs, machine: Machine, privacy: PrivacyAccount) -> None:
        self._inputs = inputs
        self._runtime = inputs.runtime
        self._committed = inputs.committed
        self._registry = inputs.registry
        self._specs = specs
        self._machine = machine
        self._privacy = privacy

    # ---- results and reports

    def outputs(self, instructions: Instructions) -> Outputs:
        uid, committed, runtime = self._inputs.uid, self._committed, self._runtime
        delivery = Delivery(
            lambda: self._specs.configuration.federation, uid, committed, open_destination, runtime.metrics, runtime.log
        )
        trackers = Trackers(
            uid,
            store_thread=committed.store_thread,
            checkpoints=committed.checkpoints,
            results=committed.results,
            warnings=committed.warnings,
            settled_below=partial(_settled_below, self._machine),
        )
        handover = Handover(
            spec=self._specs.latest,
            registry=self._registry,
            results=committed.results,
            checkpoints=committed.checkpoints,
            members=committed.membership.members,
            warnings=committed.warnings,
            allocate_mapped=committed.model_format.allocate_mapped,
            own_model=instructions.file_of,
            initial_model_is_given=lambda: self._machine.plan.initial_model_is_given,
        )
        return Outputs(delivery=delivery, trackers=trackers, handover=handover)

    def monitor(self) -> Monitor:
        committed = self._committed
        return Monitor(
            self._inputs.spec,
            self._registry,
            warnings=committed.warnings,
            membership=committed.membership,
            checkpoints=committed.checkpoints,
            results=committed.results,
        )

    def monitoring(self, monitor: Monitor, connections: Connections) -> Monitoring:
        committed = self._committed
        best_version = BestVersionCheck(
            store_thread=committed.store_thread,
            checkpoints=committed.checkpoints,
            evaluations=committed.evaluations,
            results=committed.results,
            warnings=committed.warnings,
        )
        has_ended = committed.results.outcome is not None
        return Monitoring(
            monitor=monitor,
            best_version=best_version,
            long_work=LongWork(self._machine, connections, self._runtime.metrics, committed.warnings),
            active_time=ActiveTime(self._machine, committed.store_thread, committed.warnings, has_ended),
            evaluations=committed.evaluations,
            runtime=self._runtime,
        )

    # ---- learners

    def connections(self, progress: Progress, monitor: Monitor, handover: Handover) -> Connections:
        spec, committed, runtime = self._inputs.spec, self._committed, self._runtime
        steps_check = StepsCheck(self._machine, committed.membership.members, runtime.events.put, monitor.warn)
        return Connections(
            registry=self._registry,
            model_format=committed.model_format,
            membership=committed.membership,
            results=committed.results,
            handle=runtime.events.put,
            clock=runtime.clock,
            log=runtime.log,
            progress=progress,
            needs=required_capabilities(spec),
            hides_activity=spec.noise.facts.secret_participants,
            waits_for_work=lambda: self._machine.plan.waits_for_work,
            stop=handover.stop,
            no_aggregators=why_no_aggregators(spec),
            steps_refusal=steps_check.refusal,
            fine_tuning_refusal=steps_check.fine_tuning_refusal,
        )

    def dispatcher(
        self, connections: Connections, validator: UploadValidator, requests: RoundRequests, instructions: Instructions
    ) -> Dispatcher:
        return Dispatcher(
            specs=self._specs,
            machine=self._machine,
            model_format=self._committed.model_format,
            membership=self._committed.membership,
            connections=connections,
            validator=validator,
            privacy=self._privacy,
            requests=requests,
            instructions=instructions,
            clock=self._runtime.clock,
        )

    def learners(self, connections: Connections, dispatcher: Dispatcher, monitor: Monitor) -> Learners:
        settings, committed, handle = self._inputs.settings, self._committed, self._runtime.events.put
        code_check = CodeCheck(
            spec=self._specs.latest,
            registry=self._registry,
            record=committed.membership.code,
            checkpoints=committed.checkpoints,
            warnings=committed.warnings,
            expected=settings.code_sha256,
            folders=settings.code_folders,
        )
        source_check = SourceCheck(
            self._registry, committed.checkpoints, committed.membership, committed.warnings, handle
        )
        attendance = Attendance(
            specs=self._specs,
            machine=self._machine,
            registry=self._registry,
            members=committed.membership.members,
            monitor=monitor,
            handle=handle,
        )
        return Learners(
            code_check=code_check,
            source_check=source_check,
            connections=connections,
            attendance=attendance,
            dispatcher=dispatcher,
        )

    # ---- models

    def models(
        self, create_summation: SummationFactory, connections: Connections, monitor: Monitor, delivery: Delivery
    ) -> Models:
        inputs, committed = self._inputs, self._committed
        transport = committed.model_format.transport
        validator = self._validator()
        compilation = Compilation(inputs.engine, self._specs, transport, self._runtime.log)

        # The summation needs `versions`, so it is created next, and looked up when the first rule is needed.
        versions = self._versions(validator, compilation, lambda encoding: self._rule(encoding, summation, monitor))
        summation: Summation = create_summation(versions, connections)
        if transport.scheme.facts.encrypted:
            validator.encrypted_flaw = summation.flaw

        initial_model = InitialModelAdoption(
            open_given=inputs.open_given_model,
            specs=self._specs,
            versions=versions,
            model_format=committed.model_format,
            warnings=committed.warnings,
            connections=connections,
            privacy=self._privacy,
            delivery=delivery,
            background=self._runtime.background,
        )
        return Models(
            uploads=inputs.uploads,
            validator=validator,
            summation=summation,
            versions=versions,
            volume=self._volume_check(),
            compilation=compilation,
            frozen=FrozenUploads(committed.checkpoints.frozen_file),
            initial_model=initial_model,
            resumed_sum=inputs.resumed.summation,
        )

    def _validator(self) -> UploadValidator:
        runtime = self._runtime
        return UploadValidator(
            engine=self._inputs.engine,
            uploads=self._inputs.uploads,
            registry=self._registry,
            metrics=runtime.metrics,
            background=runtime.background,
            machine=self._machine,
            handle=runtime.events.put,
            on_report=self._privacy.reported,
            log=runtime.log,
        )

    def _versions(
        self, validator: UploadValidator, compilation: Compilation, rule_of: Callable[[Encoding], Rule]
    ) -> Versions:
        inputs, committed, runtime = self._inputs, self._committed, self._runtime
        serving = Serving(
            engine=inputs.engine,
            model_format=committed.model_format,
            checkpoints=committed.checkpoints,
            store_thread=committed.store_thread,
            on_request=inputs.spec.parent is not None,
            in_process=inputs.simulated,
            join=inputs.join,
        )
        update_writer = None
        if keep := inputs.spec.aggregation.keep_updates:
            kept = KeptUpdates(committed.store_thread.directory / "updates", keep, committed.model_format.allocate)
            update_writer = UpdateWriter(kept, runtime.log)
        return Versions(
            engine=inputs.engine,
            uploads=inputs.uploads,
            accepted=validator.accepted,
            model_format=committed.model_format,
            checkpoints=committed.checkpoints,
            membership=committed.membership,
            store_thread=committed.store_thread,
            warnings=committed.warnings,
            serving=serving,
            metrics=runtime.metrics,
            clock=runtime.clock,
            log=runtime.log,
            rule_of=rule_of,
            order_of=self._fold_order,
            update_writer=update_writer,
            compile_for=compilation.compile_for,
        )

    def _rule(self, encoding: Encoding, summation: Summation, monitor: Monitor) -> Rule:
        """Create the rule that aggregates uploads with this encoding."""
        spec, committed = self._specs.in_effect(), self._committed
        aggregation = effective_aggregation(spec).model_copy(update={"custom": _seeded_custom(spec)})
        context = RuleContext(
            spec=aggregation,
            encoding=encoding,
            allocate=committed.model_format.allocate,
            directory=committed.store_thread.directory,
            warn=monitor.warn_of_rule,
            named_models=partial(named_model_files, committed.checkpoints),
            step_rate=(lambda: self._machine.stages.step_rate) if spec.training.gradient_steps else None,
            rate_factor=self._falling_rate if aggregation.server_optimizer.schedule is RateSchedule.FALLING else None,
        )
        rule = summation.rule_of(context)
        # With protocol Asynchronous, each version is mixed with the previous one, so the rule needs that as its base.
        rule.needs_base |= spec.protocol.type is ProtocolType.ASYNCHRONOUS
        return rule

    def _falling_rate(self, parameters: int) -> float:
        examples = member_examples(self._machine.plan, self._registry, self._committed.membership).values()
        return rate_factor(self._specs.in_effect(), self._machine.version or 0, examples, parameters)

    def _fold_order(self, rule: Rule) -> FoldOrder:
        spec = self._specs.in_effect()
        slots = 0 if self._inputs.simulated else _slots_instead_of_sums(spec, self._committed.model_format)
        deterministic = spec.aggregation.deterministic
        return order_of(rule, lambda: self._machine.participants, deterministic=deterministic, slots=slots)

    def _volume_check(self) -> VolumeCheck:
        settings, committed = self._inputs.settings, self._committed
        # Only `metisfl run` lets users act through the REST API.
        is_local = self._inputs.simulated or settings.user_actions
        return VolumeCheck(
            specs=self._specs,
            store_thread=committed.store_thread,
            model_format=committed.model_format,
            checkpoints=committed.checkpoints,
            results=committed.results,
            in_cluster=not is_local,
            has_checkpoints=settings.checkpoints,
            log=self._runtime.log,
        )

    # ---- work that only some specs ask for

    def requests(self, versions: Versions) -> RoundRequests:
        runtime = self._runtime
        return RoundRequests(
            current=self._inputs.requested,
            machine=self._machine,
            versions=versions,
            store_thread=self._committed.store_thread,
            handle=runtime.events.put,
            background=runtime.background,
            clock=runtime.clock,
            log=runtime.log,
        )

    def tables(self, connections: Connections) -> TableWork:
        committed = self._committed
        services = Services(
            plan=lambda: self._machine.plan,
            waits_if_absent=self._machine.waits_if_absent,
            connections=connections,
            store_thread=committed.store_thread,
            checkpoints=committed.checkpoints,
            results=committed.results,
            warnings=committed.warnings,
            background=self._runtime.background,
            log=self._runtime.log,
        )
        return TableWork.of(self._inputs.spec, services, self._privacy, committed.found)

    def masked_metrics(self, connections: Connections, tables: TableWork) -> MaskedMetrics:
        committed = self._committed
        return MaskedMetrics(
            machine=self._machine,
            connections=connections,
            tables=tables,
            store_thread=committed.store_thread,
            evaluations=committed.evaluations,
            results=committed.results,
            warnings=committed.warnings,
            background=self._runtime.background,
        )


def _seeded_custom(spec: FederationSpec) -> CustomAggregationSpec | None:
    """Return `aggregation.custom` with the seed that the user's rule gets."""
    custom = spec.aggregation.custom
    return custom and custom.model_copy(update={"seed": spec.training.seed_unless(custom.seed)})


def _slots_instead_of_sums(spec: FederationSpec, model_format: ModelFormat) -> int:
    """Return the most participants whose uploads wait in their slots until the round closes."""
    assert model_format.layout is not None
    assert model_format.uploads is not None
    # With updates from earlier rounds, there can be more uploads than participants.
    if not is_large(model_format.layout) or spec.protocol.outlives_versions:
        return 0
    return model_format.memory.plan(model_format.layout, model_format.uploads.nbytes).slots


def _settled_below(machine: Machine) -> dict[MetricSource, int]:
    """Return, for each source, the first version whose metrics may still change.

    The newest version is evaluated again after a restart, and evaluators report one after the other.
    """
    newest = machine.version or 0
    return {
        MetricSource.LEARNERS: newest,
        MetricSource.EVALUATORS: min([newest, *machine.evaluators.versions]),
    }
