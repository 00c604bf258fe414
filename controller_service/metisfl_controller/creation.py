"""Opens the state of a federation, and creates its conductor. It imports no server, because a simulation needs none."""

from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from prometheus_client import CollectorRegistry

from metisfl.api.warnings import WarningReason
from metisfl.federation.terms import is_plain_mean, transport_of
from metisfl.host.files import remove_left_overs
from metisfl.logs import ContextLogger
from metisfl.project.study import kept_from
from metisfl.schemes import Scheme
from metisfl.spec import Federation, FederationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.controller import TRANSFER_PROCESS_BYTES
from metisfl.spec.fields import quantity_bytes
from metisfl.spec.gradient_steps import steps_of
from metisfl.spec.initial_model import InitialModelSource
from metisfl.user_code.kept_code import CodeFiles
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.compiler_process import CompilerProcess
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.memory import ModelMemory, default_budget, largest_budget, streams_that_fit
from metisfl_controller.aggregation.registry import kept_bytes, learner_state, maker_of_state, max_slots, stored_updates
from metisfl_controller.cgroups import available_memory
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.assembly import Inputs, assemble_conductor
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_controller.conductor.resuming import load
from metisfl_controller.conductor.runtime import Runtime
from metisfl_controller.conductor.versions.served_versions import travelling_models
from metisfl_controller.configuration import Configuration
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.settings import Settings
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.requests import read_request
from metisfl_controller.state.store import Store
from metisfl_controller.state.warnings import WarningList
from metisfl_controller.state.weights import Weighing
from metisfl_controller.transfers.chunks import bytes_of
from metisfl_controller.transfers.given_model import EarlierFederation, open_given_model
from metisfl_controller.transfers.shared_memory import OtherProcesses
from metisfl_controller.transfers.uploads import Uploads


async def create_conductor(
    settings: Settings,
    configuration: Configuration,
    uid: str,
    clock: Clock,
    log: ContextLogger,
    compiler: CompilerProcess | None = None,
    *,
    plan: Plan | None = None,
    simulated: bool = False,
    others: OtherProcesses | None = None,
) -> Conductor:
    """Create a conductor with the state in `settings.state_dir`. The caller starts and closes it.

    A simulation passes its own `plan`, because only some of its learners are connected. With
    `simulated`, the times of rounds are recorded even if participants are secret, because they are among the results.
    `others` are the transfer processes. Raises StateError and OSError.
    """
    federation = configuration.federation
    aggregation = federation.spec.aggregation
    if settings.frozen_code is not None:
        code = CodeFiles.model_validate_json(settings.frozen_code.read_bytes())
        notes: list[str] = []  # The command that froze the code has shown them.
    else:
        code, notes = kept_from(federation.spec, settings.code_folders)
    # The store is opened first, because that may fail, and the later steps start threads.
    store = Store(
        directory=settings.state_dir,
        uid=uid,
        name=federation.metadata.name,
        checkpoints=settings.checkpoints,
        adopt=settings.adopt_state,
        keep_versions=federation.spec.controller.keep_versions,
        maker=maker_of_state(aggregation, gradient_steps=steps_of(federation.spec) is not None),
        learner_state=learner_state(aggregation),
        federation=federation,
        keep_initial=federation.spec.parent is not None,
        continue_before=settings.continue_before,
        source_sha256=settings.source_sha256,
        code=code,
    )
    for note in notes:
        log.info("%s", note)
    if store.lost:
        log.warning("the files of model versions %s are missing", ", ".join(map(str, store.lost)))
    # Temporary files are only removed now that the store's lock excludes other controllers that could write them.
    for file in filter(None, (settings.state_dir / "uid", settings.endpoint_file)):
        remove_left_overs(file)

    if store.has_earlier_defaults:
        configuration = configuration.with_earlier_defaults()
    configuration = configuration.with_stored_defaults(store.fixed_values)
    spec = configuration.federation.spec
    transport = transport_of(spec)
    processes = 0 if others is None else others.count
    available_bytes = available_memory() - processes * TRANSFER_PROCESS_BYTES
    budget = _memory_budget(federation, available_bytes, log)
    memory = ModelMemory(
        budget=budget,
        directory=settings.state_dir / "staging",
        kept_bytes=lambda layout: kept_bytes(aggregation, layout, spec.total_learners, transport),
        max_slots=max_slots(aggregation),
        travelling=travelling_models(transport, spec.protocol),
        stored=transport.stored,
        stored_updates=stored_updates(aggregation, spec.total_learners),
        streams=streams_that_fit(available_bytes, budget),
        limit=available_bytes,
        processes=processes,
        is_plain=_is_plain(spec, transport) and not processes and not simulated,
    )

    committed = CommittedState(store, memory, transport, Weighing.of(spec))
    try:
        await committed.keep_spec(spec)
        resumed = await load(committed, spec.protocol)
    except BaseException:
        await committed.close()
        raise

    request = read_request(settings.state_dir, resumed.version) if spec.parent else None
    secret_rounds = federation.spec.noise.facts.secret_participants and not simulated
    metrics = ControllerMetrics(CollectorRegistry(), federation.metadata.name, log, secret_rounds=secret_rounds)
    inputs = Inputs(
        settings=settings,
        configuration=configuration,
        uid=uid,
        registry=Registry(configuration.sources, settings.lease_seconds),
        engine=Engine(settings.threads, compiler),
        committed=committed,
        resumed=resumed,
        uploads=Uploads(memory, log, copier_verifies=federation.spec.security.tls.enabled, others=others),
        runtime=Runtime(clock=clock, log=log, metrics=metrics),
        plan=plan,
        simulated=simulated,
        join=bytes_of if others is None else others.memory.join,
        open_given_model=_given_model_opener(federation, settings, memory.directory, log, committed.warnings),
        requested=RequestedRound.stored(request, clock()) if request else None,
    )
    return assemble_conductor(inputs)


def _is_plain(spec: FederationSpec, transport: Transport) -> bool:
    """Return whether each version is the mean of whole models, and is sent as it is."""
    is_fedavg = spec.aggregation.rule is AggregationRule.FED_AVG and not spec.aggregation.keep_updates
    is_sent_as_it_is = transport.scheme is Scheme.CLEAR and not transport.updates and transport.packer is None
    return is_plain_mean(spec) and is_fedavg and is_sent_as_it_is


def _given_model_opener(
    federation: Federation, settings: Settings, folder: Path, log: ContextLogger, warnings: WarningList
) -> Callable[[], Coroutine[Any, Any, list[BinaryIO]]] | None:
    """Return a function that opens the initial model that the spec names, or None if a learner creates the model."""
    spec = federation.spec.initial_model
    address = settings.earlier_controller
    if spec.from_ is InitialModelSource.FIRST_LEARNER:
        return None
    token = settings.earlier_token_file
    earlier = None if address is None else EarlierFederation(address, token)
    warn = partial(warnings.add, WarningReason.INITIAL_MODEL_NOT_RESULT)
    return lambda: open_given_model(spec, earlier, folder, log, mock=federation.is_mock, warn=warn)


def _memory_budget(federation: Federation, available: int, log: ContextLogger) -> int:
    """Return the memory budget for models in a process that may use `available` bytes."""
    requested_budget = federation.spec.controller.memory_budget
    if requested_budget is None:
        return default_budget(available)
    largest_bytes = largest_budget(available)
    if quantity_bytes(requested_budget) <= largest_bytes:
        return quantity_bytes(requested_budget)
    log.warning(
        "memoryBudget %s is lowered to %dMi, because this process may use only %dMi in all",
        requested_budget,
        largest_bytes >> 20,
        available >> 20,
    )
    return largest_bytes
