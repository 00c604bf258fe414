"""Runs one learner process: loads the entrypoint, runs the session, and leaves the federation."""

import asyncio
import signal
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import grpc.aio

from metisfl import __version__, logs
from metisfl.exits import POLICY_REFUSAL
from metisfl.host.files import TextError, read_text
from metisfl.host.garbage import rare_collections
from metisfl.host.row_hashes import read_key
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.outcome import CONFINEMENT_FILE, LEAVING_FILE, TOLD, UNREACHABLE_FILE, JoinOutcome, has_model
from metisfl.user_code.code_digest import Code, code_of
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl.wire.capabilities import announced
from metisfl.wire.limits import PROTOCOL_VERSION
from metisfl.wire.model_files import PUBLISHED_FOLDER
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.transport import supported_codecs, supported_compressions
from metisfl_learner.checks.example_sets.records import TrainedExamples, compare_with_peers
from metisfl_learner.checks.example_sets.table_rows import (
    compare_counted_rows,
    compare_with_initial_model,
    keep_rows_of_trees,
    keep_trained_rows,
)
from metisfl_learner.connection.certificates import CertificateStore
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.connection.retry import Retries
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.context.persons import SitePersons
from metisfl_learner.exits import ExitCode, FatalError, FaultError, unexpected
from metisfl_learner.learner import Capability, Learner
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.process.settings import Settings
from metisfl_learner.process.site import check_entrypoint, site_gate
from metisfl_learner.process.stopping import finish_writes
from metisfl_learner.session.hangs import dump_stacks_when_blocked, log_when_slow
from metisfl_learner.session.loop import Session
from metisfl_learner.session.published import ModelOutput
from metisfl_learner.tables.access import KeptRows, TableAccess
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tables.group_rows import GroupRows, SameRowsError
from metisfl_learner.tables.row_hashes import HashedTables
from metisfl_learner.tables.splitting import EVALUATE_ON, Splitting
from metisfl_learner.tasks.execution import PreparedLearner, context_of, prepare
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.loading import EntrypointError, load_class
from metisfl_learner.user_code.variables import restart_if_variables_change
from metisfl_learner.user_code.worker import Worker

REPORT_SECONDS = 15.0
"""Time limit for telling the controller that the entrypoint cannot be loaded."""

STOPPING_SECONDS = 3.0
"""Time limit for telling the controller why a site leaves, after a signal."""

_REASONS = {"paused": pb.LEAVE_REASON_PAUSED, "left": pb.LEAVE_REASON_LEFT}
_AT_A_SITE = "it must be in the current folder or on PYTHONPATH; ask the coordinator for the study's code"


async def run(settings: Settings, worker: Worker) -> tuple[JoinOutcome, str]:
    """Run the learner until the controller sends STOP or the process gets a termination signal.

    Returns the outcome and its message. Raises FatalError if the learner ends in any other way.
    """
    got_signal = asyncio.Event()
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signal_number, got_signal.set)

    learning = asyncio.create_task(run_learner(settings, worker))
    signalled = asyncio.create_task(got_signal.wait())
    dumping_stacks = asyncio.create_task(dump_stacks_when_blocked())
    try:
        await asyncio.wait({learning, signalled}, return_when=asyncio.FIRST_COMPLETED)
        if not learning.done():
            return JoinOutcome.STOPPED, "stopped by a signal"
        outcome = await learning
        if settings.park_after_stop:
            await signalled
        return outcome
    finally:
        for task in (learning, signalled, dumping_stacks):
            task.cancel()
        await asyncio.gather(learning, signalled, dumping_stacks, return_exceptions=True)


async def run_learner(settings: Settings, worker: Worker) -> tuple[JoinOutcome, str]:
    """Run one learner until STOP, and return the outcome and its message. Raises FatalError."""
    log = logs.logger(__name__, learner=settings.learner)
    gate = site_gate(settings)
    async with GrpcClient(settings.controller, certificates(settings), gate.ledger, settings.relay) as client:
        if settings.decline:
            await _decline(client, settings)
            return JoinOutcome.STOPPED, TOLD

        create_output = _output_factory(settings, gate.ledger, log)
        # A script's loop ends with the published model.
        wants_model = settings.output_dir or settings.entrypoint == SCRIPT or settings.group_model
        output = create_output() if create_output and wants_model else None

        learner_class, code_sha256 = await _load_entrypoint(client, settings, gate, worker, log)
        kept_rows: KeptRows = {}
        splitting = Splitting(
            held_out_only=gate.protects_training_rows and EVALUATE_ON not in settings.parameters,
            by_all_cells=gate.protects_training_rows,
        )
        request = join_request(settings, learner_class.framework, learner_class.supports)
        request.code_sha256 = code_sha256
        writes = PendingWrites(worker.defer)

        def prepare(terms: Terms) -> PreparedLearner:
            is_aggregator = settings.entrypoint.startswith(f"metisfl_learner.{AGGREGATOR}")
            if is_aggregator:
                _check_group_terms(settings, terms)
            writes.finish()  # The new learner continues with the state of the one that it replaces.
            prepared = _prepare(settings, learner_class, terms, kept_rows, splitting, gate, writes)
            # A site that misses the end is sent the model's file by hand, and then needs the code too.
            folder = settings.output_dir
            if folder and not (terms.analyses or is_aggregator or has_model(folder)):
                _keep_code(settings, terms, folder, code_sha256, log)
            return prepared

        session = Session(
            client=client,
            request=request,
            prepare=prepare,
            worker=worker,
            connect_deadline_seconds=settings.connect_deadline_seconds,
            log=log,
            first_connect_seconds=settings.first_connect_seconds,
            share_errors=settings.share_errors,
            gate=gate,
            output=output,
            personal_output=create_output,
            on_contact=lambda reached: _note_contact(settings, reached),
        )
        try:
            stop_reason = await _take_part(session, client, settings, gate, log)
        finally:
            await finish_writes(writes, worker, settings.state_dir, log)

    if session.output and session.output.stored and session.terms and settings.output_dir:
        await asyncio.to_thread(_keep_code, settings, session.terms, session.output.folder, code_sha256, log)
    state, _, message = stop_reason.partition(": ")
    outcome = JoinOutcome.COMPLETE if state == JoinOutcome.COMPLETE else JoinOutcome.FAILED
    about_model = session.output.result if session.output else ""
    return outcome, "; ".join(filter(None, [message or state, about_model]))


class _GroupOutdatedError(FatalError):
    """The group behind a site's aggregator must start again, on the federation's new terms."""


def _check_group_terms(settings: Settings, terms: Terms) -> None:
    """Raise _GroupOutdatedError if a site's group runs with other parameters, or for another federation."""
    # Imported only here, because learners start faster without pydantic.
    from metisfl.federation.group_terms import OUTDATED_FILE, GroupTerms

    if settings.state_dir is None or (of_group := GroupTerms.saved(settings.state_dir)) is None:
        return
    parameters = {**terms.parameters, **settings.parameters}
    if (of_group.federation_uid, of_group.parameters) != (terms.federation_uid, parameters):
        (settings.state_dir / OUTDATED_FILE).touch()
        raise _GroupOutdatedError(ExitCode.SETTINGS, "the federation has changed, so the group must start again")


def _keep_code(settings: Settings, terms: Terms, folder: Path, sha256: str, log: logs.ContextLogger) -> None:
    """Store the learner's code and parameters in the folder for its model."""
    # Imported only here, because learners start faster without pydantic.
    from metisfl.project.model_code import keep_code

    try:
        parameters = {**terms.parameters, **settings.parameters}
        keep_code(folder, settings.entrypoint, parameters, list(map(Path, sys.path)), settings.command, sha256)
        (folder / CONFINEMENT_FILE).unlink(missing_ok=True)  # A confined learner's supervisor writes its own.
    except OSError as error:
        log.warning("the code was not stored beside the model, so `metisfl predict` needs --project: %s", error)


async def _decline(client: GrpcClient, settings: Settings) -> None:
    """Tell the controller that the site declines, refuses or has left. Raises FatalError if it cannot be reached."""
    word, error = _leaving(settings)
    request = _report_request(settings)
    reason = pb.LEAVE_REASON_LEFT if word == "left" else pb.LEAVE_REASON_DECLINED
    # A site that refuses may still return. The error is reported last, because a controller forgets it for a reason.
    is_told = word == "refused" or await report(client, request, message="", reason=reason)
    if is_told and error:
        is_told = await report(client, request, error)
    if not is_told:
        raise FatalError(ExitCode.UNREACHABLE, "the controller could not be told that this site declines")


async def _load_entrypoint(
    client: GrpcClient, settings: Settings, gate: Gate, worker: Worker, log: logs.ContextLogger
) -> tuple[type[Learner], str]:
    """Check and import the learner's class, and return it with the digest of its code. If that fails or is cancelled,
    the controller is told why."""
    import_advice = "" if settings.outcome_file is None else _AT_A_SITE

    def load() -> type[Learner]:
        with restart_if_variables_change(settings.entrypoint):
            return load_class(settings.entrypoint, import_advice)

    try:
        check_entrypoint(gate, settings)
        code = await asyncio.to_thread(_code, settings)
        code_sha256 = await asyncio.to_thread(gate.release_code, settings.entrypoint, code)
        with log_when_slow(worker, f"importing {settings.entrypoint}", log), rare_collections():
            learner_class = await worker.run(load)
    except (EntrypointError, PolicyError) as error:
        message = gate.release_error(error, share_text=settings.share_errors)
        request = _report_request(settings)
        request.key_fingerprint = gate.safeguards.key_fingerprint
        await report(client, request, message)
        raise
    except asyncio.CancelledError:
        await _report_stop(client, settings, _reason_for_leaving(settings))
        raise
    return learner_class, code_sha256


async def _take_part(
    session: Session, client: GrpcClient, settings: Settings, gate: Gate, log: logs.ContextLogger
) -> str:
    """Run the session, and return the reason of STOP. However the session ends, the learner leaves the federation."""
    error_text = ""
    reason = pb.LEAVE_REASON_UNSPECIFIED
    try:
        return await session.run()
    except _GroupOutdatedError:
        reason = pb.LEAVE_REASON_PREPARING
        raise
    except FatalError as error:
        error_text = gate.release_error(error, share_text=settings.share_errors)
        raise
    except Exception as error:
        error_text = gate.release_error(unexpected(error), share_text=settings.share_errors)
        raise
    except asyncio.CancelledError:
        log.info("stopping on request")
        reason = _reason_for_leaving(settings)
        raise
    finally:
        if not await client.try_to_leave(session.lease, error_text, reason):
            await _report_stop(client, settings, reason)


def _output_factory(settings: Settings, ledger: Ledger, log: logs.ContextLogger) -> Callable[[], ModelOutput] | None:
    """Return a function that creates the output for the final model, or None if there is no folder for it."""
    folder = settings.output_dir
    if folder is None and settings.state_dir is not None:
        folder = settings.state_dir / PUBLISHED_FOLDER
    if folder is None:
        return None
    return partial(ModelOutput, folder, settings.model_key, ledger, log, settings.group_model)


def _code(settings: Settings) -> Code:
    """Identify the code that trains. An aggregator's own class says nothing about that code."""
    if settings.entrypoint.startswith(f"metisfl_learner.{AGGREGATOR}"):
        return Code(settings.code_sha256, {})
    if settings.entrypoint == SCRIPT:
        return Code("", {})  # The files that a command uses are not known.
    frozen = [settings.frozen_files] if settings.frozen_files else []
    return code_of(settings.entrypoint, [*frozen, *sys.path])


def _note_contact(settings: Settings, reached: bool) -> None:
    """Record whether the controller is reachable, for the program that runs `metisfl join`."""
    if settings.outcome_file is not None:
        file = settings.outcome_file.with_name(UNREACHABLE_FILE)
        with suppress(OSError):
            if reached:
                file.unlink(missing_ok=True)
            else:
                file.touch()


def _reason_for_leaving(settings: Settings) -> pb.LeaveReason.ValueType:
    """Return the reason that the site has written to its state directory before stopping the learner, if any."""
    word, _ = _leaving(settings)
    return _REASONS.get(word, pb.LEAVE_REASON_UNSPECIFIED)


def _leaving(settings: Settings) -> tuple[str, str]:
    """Return the word in LEAVING_FILE in lower case, and the error that follows it. Both can be empty."""
    text = ""
    if settings.state_dir is not None:
        with suppress(OSError, TextError):
            text = read_text(settings.state_dir / LEAVING_FILE)
    word, _, error = text.strip().partition("\n")
    return word.lower(), error


def _report_request(settings: Settings) -> pb.JoinRequest:
    """Return a Join request for a learner that only reports something, and has not loaded its class."""
    return join_request(settings, "unknown", list(Capability))


def certificates(settings: Settings) -> CertificateStore | None:
    """Return the store of the learner's certificate, or None without TLS. Raises FatalError."""
    if settings.tls_dir is None or settings.state_dir is None:
        return None
    return CertificateStore(settings.tls_dir, settings.state_dir, settings.group, settings.ordinal, settings.instance)


def join_request(settings: Settings, framework: str, supports: Collection[Capability]) -> pb.JoinRequest:
    return pb.JoinRequest(
        protocol_version=PROTOCOL_VERSION,
        group=settings.group,
        ordinal=settings.ordinal or 0,
        framework=framework,
        software_version=__version__,
        codecs=supported_codecs(),
        compressions=supported_compressions(),
        capabilities=announced(supports),
    )


def _prepare(
    settings: Settings,
    learner_class: type[Learner],
    terms: Terms,
    kept: KeptRows,
    splitting: Splitting,
    gate: Gate,
    writes: PendingWrites,
) -> PreparedLearner:
    """Create the user's learner for the federation's terms, and check its rows against those of other learners."""
    group = None
    if settings.group_rows is not None:
        group = GroupRows(settings.group_rows, settings.ordinal or 0, settings.row_parts)
    hashed = HashedTables(read_key()) if settings.row_hashes_dir else None
    context = context_of(
        terms,
        logs.logger(settings.entrypoint, learner=terms.learner_id, federation=terms.federation),
        TableAccess(
            terms.table,
            terms.statistics,
            terms.evaluator,
            preparation=terms.preparation,
            kept=kept,
            split_key=settings.split_key,
            group=group,
            hashed=hashed,
            splitting=splitting,
            leaves_out_subgroups=gate.allows_regression_details(masked=False),
            pools_below=gate.rules.pools_below,
            reports_units=gate.rules.reports_units,
        ),
        state_dir=settings.state_dir,
        fixed_seeds=settings.fixed_seeds,
        parameters=settings.parameters,
        fingerprint_key=settings.fingerprint_key,
        accept=settings.accept,
    )
    context = replace(context, pending_writes=writes)

    is_first_of_local_group = settings.fingerprints_dir is not None and not settings.ordinal
    try:
        with rare_collections():
            prepared = prepare(
                settings.entrypoint, learner_class, context, terms.transport, checks_predictor=is_first_of_local_group
            )
    except StatisticsNeeded:
        _claim_rows(settings, group, examples=None)
        if hashed and hashed.used_count and settings.fingerprints_dir:
            with _faults_end_learner():
                compare_counted_rows(hashed.used, context, settings.fingerprints_dir)
        if hashed and hashed.key and settings.row_hashes_dir:
            keep_rows_of_trees(hashed, context, settings.row_hashes_dir)
        raise

    persons = prepared.description.persons
    examples = prepared.description.train_examples if persons is None else persons.train.rows
    _claim_rows(settings, group, examples, persons)
    if learner_class.framework == AGGREGATOR:
        return prepared
    with _faults_end_learner():
        return _compare_examples(settings, prepared, examples)


@contextmanager
def _faults_end_learner() -> Iterator[None]:
    try:
        yield
    except FaultError as error:
        raise EntrypointError(str(error), error) from error


def _compare_examples(settings: Settings, prepared: PreparedLearner, train_rows: int) -> PreparedLearner:
    """Compare the examples with those of other local learners, of the last start, and of the initial model."""
    context = prepared.context
    if settings.fingerprints_dir is not None:
        compare_with_peers(prepared.examples, context, settings.fingerprints_dir)
    hashed, keep_rows = context.tables.hashed, None
    if hashed and hashed.key and settings.row_hashes_dir:
        compare_with_initial_model(hashed.held_out, context, settings.row_hashes_dir)
        # Code that takes only some of a table's training rows does not say which.
        if train_rows >= hashed.used_count > 0:
            keep_rows = partial(keep_trained_rows, hashed.used, context, settings.row_hashes_dir)
    state_dir = None if context.tables.has_divided else settings.state_dir
    record = TrainedExamples(prepared.examples, context, state_dir, keep_rows)
    record.compare()
    return replace(prepared, trained_examples=record)


def _claim_rows(
    settings: Settings, group: GroupRows | None, examples: int | None, persons: SitePersons | None = None
) -> None:
    """Claim this learner's rows and persons within its group. Raises FatalError if another learner has them too."""
    try:
        if group is not None:
            group.claim(examples)
            if persons is not None:
                group.claim_persons({*persons.train.digests(), *persons.test.digests()})
    except SameRowsError as error:
        if settings.policy is None:
            raise FatalError(ExitCode.SETTINGS, str(error)) from None
        raise FatalError(ExitCode.POLICY, f"{POLICY_REFUSAL}: {error}") from None
    except OSError as error:
        raise FatalError(ExitCode.SETTINGS, f"the group's tables cannot be compared: {error.strerror}") from error


async def report(
    client: GrpcClient,
    request: pb.JoinRequest,
    message: str,
    reason: pb.LeaveReason.ValueType = pb.LEAVE_REASON_UNSPECIFIED,
) -> bool:
    """Tell the controller why this learner does not take part. Returns whether the controller was reachable."""
    request.only_to_leave = True
    retries = Retries(give_up_after=REPORT_SECONDS)
    while True:
        try:
            await client.certify()
            if client.identity is not None:
                request.ordinal = client.identity.ordinal
            terms = await client.join(request)
            await client.leave(terms.lease.id, message, reason)
            return True
        except grpc.aio.AioRpcError:
            delay = retries.delay()
            if delay is None:
                return False
            await asyncio.sleep(delay)


async def _report_stop(client: GrpcClient, settings: Settings, reason: pb.LeaveReason.ValueType) -> None:
    """Tell the controller why the site stops, if there is a `reason`.

    This is for a learner that has no lease, for example because it is still importing its code.
    """
    if reason:
        with suppress(TimeoutError):
            async with asyncio.timeout(STOPPING_SECONDS):
                await report(client, _report_request(settings), "", reason)
