"""Builds the parts of a conductor, and connects them."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import BinaryIO

from metisfl.federation.terms import required_capabilities, table_refusal
from metisfl.logs import ContextLogger
from metisfl.spec import FederationSpec
from metisfl.spec.aggregators import why_no_aggregators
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
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.compilation import Compilation
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.ending import Ending
from metisfl_controller.conductor.event_queue import EventQueue
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.conductor.initial_model import InitialModelAdoption
from metisfl_controller.conductor.instructions import Instructions, named_model_files
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.dispatcher import Dispatcher
from metisfl_controller.conductor.learners.member_examples import member_examples
from metisfl_controller.conductor.learners.source_check import SourceCheck
from metisfl_controller.conductor.learners.steps_check import StepsCheck
from metisfl_controller.conductor.masked_metrics import MaskedMetrics
from metisfl_controller.conductor.monitoring.active_time import ActiveTime
from metisfl_controller.conductor.monitoring.long_work import LongWork
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.schemes import training_and_summation
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.tables.sums.host import Services
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.conductor.versions.fold_order import order_of
from metisfl_controller.conductor.versions.serving import Serving
from metisfl_controller.conductor.versions.update_writer import UpdateWriter
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.conductor.volume import VolumeCheck
from metisfl_controller.configuration import Configuration
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.output.delivery import Delivery, open_destination
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.tasks import incarnation
from metisfl_controller.settings import Settings
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.kept_updates import KeptUpdates
from metisfl_controller.state.registry import Registry
from metisfl_controller.tracking.trackers import Trackers
from metisfl_controller.transfers.chunks import Join, bytes_of
from metisfl_controller.transfers.frozen import FrozenUploads
from metisfl_controller.transfers.uploads import Uploads


def assemble_conductor(
    *,
    settings: Settings,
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
    open_given_model: Callable[[], Awaitable[list[BinaryIO]]] | None = None,
    requested: RequestedRound | None = None,
    plan: Plan | None = None,
    simulated: bool = False,
    join: Join = bytes_of,
) -> Conductor:
    """Return a conductor that has not been started yet. Call this on the event loop.

    `open_given_model` opens the initial model, if that does not come from a learner. `requested` is the round that an
    aggregator requested from an earlier controller. `plan` replaces that of the configuration. `simulated` learners
    are in this process. `join` puts together the messages of downloads.
    """
    spec = configuration.federation.spec
    specs = Specs(configuration, rule_state=lambda: versions.rule_state())
    events = EventQueue()
    background = Background()

    # The learners, and what is recorded about them.
    monitor = Monitor(spec, registry, committed)
    privacy = PrivacyAccount(spec, committed, metrics, background)
    instructions = Instructions(_seeded_custom(spec), committed, metrics, events.put)
    handover = Handover(
        specs.latest, registry, committed, instructions.file_of, lambda: machine.plan.initial_model_is_given
    )
    code_check = CodeCheck(specs.latest, committed, registry, settings.code_sha256, settings.code_folders)
    connections = Connections(
        registry=registry,
        committed=committed,
        handle=events.put,
        clock=clock,
        log=log,
        needs=required_capabilities(spec),
        table_refusal=lambda capabilities: table_refusal(spec.table, capabilities),
        hides_activity=spec.noise.facts.secret_participants,
        waits_for_work=lambda: machine.plan.waits_for_work,
        stop=handover.stop,
        no_aggregators=why_no_aggregators(spec),
        steps_refusal=lambda learner, remedy: steps_check.refusal(learner, remedy),
        fine_tuning_refusal=lambda learner: steps_check.fine_tuning_refusal(learner),
    )

    training, create_summation = training_and_summation(spec, connections, background, privacy)
    machine: Machine = Machine(
        plan=specs.with_rule_state(plan) if plan else specs.latest_plan(committed),
        federation=uid,
        incarnation=incarnation(committed.incarnation, clock()),
        resumed=replace(resumed, request=requested.request if requested else None),
        now=clock(),
        affords=privacy.plan_round,
        training=training,
        work=lambda version: committed.weights.work(version),
        progress=connections.progress,
    )
    steps_check: StepsCheck = StepsCheck(machine, committed, events.put, monitor.warn)
    long_work = LongWork(machine, connections, metrics)

    def falling_rate(parameters: int) -> float:
        examples = member_examples(machine.plan, registry, committed).values()
        return rate_factor(specs.in_effect(), machine.version or 0, examples, parameters)

    # The parts that turn uploads into a version.
    validator = UploadValidator(
        engine=engine,
        uploads=uploads,
        registry=registry,
        metrics=metrics,
        background=background,
        machine=machine,
        handle=events.put,
        on_report=privacy.reported,
        log=log,
    )
    update_writer = None
    if keep := spec.aggregation.keep_updates:
        update_writer = UpdateWriter(KeptUpdates(committed.store.directory / "updates", keep, committed.allocate), log)
    compilation = Compilation(engine, specs, committed.transport, log)
    versions: Versions = Versions(
        engine=engine,
        uploads=uploads,
        accepted=validator.accepted,
        committed=committed,
        serving=Serving(engine, committed, on_request=spec.parent is not None, in_process=simulated, join=join),
        metrics=metrics,
        clock=clock,
        log=log,
        # The summation needs `versions`, so it is created next, and looked up when the first rule is needed.
        rule_of=lambda encoding: _create_rule(
            specs.in_effect(), encoding, committed, summation, monitor, machine, falling_rate
        ),
        order_of=lambda rule: order_of(
            rule,
            lambda: machine.participants,
            deterministic=specs.in_effect().aggregation.deterministic,
            slots=0 if simulated else _slots_instead_of_sums(specs.in_effect(), committed),
        ),
        update_writer=update_writer,
        compile_for=compilation.compile_for,
    )
    summation: Summation = create_summation(versions)
    if committed.transport.scheme.facts.encrypted:
        validator.encrypted_flaw = summation.flaw

    # The parts that copy the results to spec.output and spec.tracking.
    delivery = Delivery(lambda: specs.configuration.federation, uid, committed, open_destination, metrics, log)
    trackers = Trackers(uid, committed, lambda: _settled_below(machine))

    # The other parts that execute the state machine's commands.
    active_time = ActiveTime(machine, committed)
    requests = RoundRequests(
        current=requested,
        machine=machine,
        versions=versions,
        handle=events.put,
        background=background,
        clock=clock,
        log=log,
    )
    services = Services(lambda: machine.plan, machine.waits_if_absent, connections, background, log)
    tables = TableWork.of(spec, services, privacy)
    dispatcher = Dispatcher(
        specs=specs,
        machine=machine,
        committed=committed,
        connections=connections,
        validator=validator,
        privacy=privacy,
        requests=requests,
        instructions=instructions,
        clock=clock,
    )
    initial_model = InitialModelAdoption(
        open_given=open_given_model,
        specs=specs,
        versions=versions,
        connections=connections,
        privacy=privacy,
        delivery=delivery,
        background=background,
    )
    masked_metrics = MaskedMetrics(machine, connections, tables, background)
    ending = Ending(
        specs=specs,
        machine=machine,
        committed=committed,
        versions=versions,
        connections=connections,
        tables=tables,
        masked_metrics=masked_metrics,
        monitor=monitor,
        long_work=long_work,
        active_time=active_time,
        delivery=delivery,
        trackers=trackers,
        handover=handover,
        clock=clock,
        log=log,
    )

    is_local = simulated or settings.user_actions  # Only `metisfl run` lets users act through the REST API.
    return Conductor(
        events=events,
        machine=machine,
        dispatcher=dispatcher,
        validator=validator,
        versions=versions,
        summation=summation,
        committed=committed,
        initial_model=initial_model,
        volume=VolumeCheck(
            specs=specs, committed=committed, in_cluster=not is_local, has_checkpoints=settings.checkpoints, log=log
        ),
        ending=ending,
        registry=registry,
        connections=connections,
        code_check=code_check,
        source_check=SourceCheck(registry, committed, events.put),
        uploads=uploads,
        frozen=FrozenUploads(committed.store.frozen),
        privacy=privacy,
        tables=tables,
        requests=requests,
        masked_metrics=masked_metrics,
        monitor=monitor,
        long_work=long_work,
        metrics=metrics,
        active_time=active_time,
        trackers=trackers,
        delivery=delivery,
        handover=handover,
        uid=uid,
        specs=specs,
        compilation=compilation,
        resumed_sum=resumed.summation,
        background=background,
        clock=clock,
        log=log,
    )


def _seeded_custom(spec: FederationSpec) -> CustomAggregationSpec | None:
    """Return `aggregation.custom` with the seed that the user's rule gets."""
    custom = spec.aggregation.custom
    return custom and custom.model_copy(update={"seed": spec.training.seed_unless(custom.seed)})


def _create_rule(
    spec: FederationSpec,
    encoding: Encoding,
    committed: CommittedState,
    summation: Summation,
    monitor: Monitor,
    machine: Machine,
    falling_rate: Callable[[int], float],
) -> Rule:
    """Create the rule that aggregates uploads with this encoding."""
    aggregation = effective_aggregation(spec).model_copy(update={"custom": _seeded_custom(spec)})
    context = RuleContext(
        spec=aggregation,
        encoding=encoding,
        allocate=committed.allocate,
        directory=committed.store.directory,
        warn=monitor.warn_of_rule,
        named_models=partial(named_model_files, committed.store),
        step_rate=(lambda: machine.stages.step_rate) if spec.training.gradient_steps else None,
        rate_factor=falling_rate if aggregation.server_optimizer.schedule is RateSchedule.FALLING else None,
    )
    rule = summation.rule_of(context)
    # With protocol Asynchronous, each version is mixed with the previous one, so the rule needs that as its base.
    rule.needs_base |= spec.protocol.type is ProtocolType.ASYNCHRONOUS
    return rule


def _slots_instead_of_sums(spec: FederationSpec, committed: CommittedState) -> int:
    """Return the most participants whose uploads wait in their slots until the round closes."""
    assert committed.layout is not None
    assert committed.uploads is not None
    # With updates from earlier rounds, there can be more uploads than participants.
    if not is_large(committed.layout) or spec.protocol.outlives_versions:
        return 0
    return committed.memory.plan(committed.layout, committed.uploads.nbytes).slots


def _settled_below(machine: Machine) -> dict[MetricSource, int]:
    """Return, for each source, the first version whose metrics may still change.

    The newest version is evaluated again after a restart, and evaluators report one after the other.
    """
    newest = machine.version or 0
    return {
        MetricSource.LEARNERS: newest,
        MetricSource.EVALUATORS: min([newest, *machine.evaluators.versions]),
    }
