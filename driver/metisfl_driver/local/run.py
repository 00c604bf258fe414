"""Runs one federation on this machine: from an empty folder to the report."""

import json
import shlex
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from metisfl.api import FederationDocument, FederationState
from metisfl.api.changes import EndingDocument
from metisfl.display.formatting import training_time
from metisfl.exits import LearnerExit
from metisfl.faults import Fault, fault_in
from metisfl.host.disks import IS_FULL, TOO_SMALL, DiskError
from metisfl.host.files import write_text
from metisfl.launcher.interrupts import Interrupted, Interrupts
from metisfl.launcher.parent import Launcher
from metisfl.spec import Federation
from metisfl_driver.display.interface import Display
from metisfl_driver.local.folder.origin import continuing_command
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import HostSettings, learners_environment, preloaded_modules
from metisfl_driver.local.processes.supervisor import Launch, ProcessFailedError, Supervisor
from metisfl_driver.local.results.gains import with_gains
from metisfl_driver.local.results.outcome import SCRIPT_UNFINISHED, FailedProcess, Outcome
from metisfl_driver.local.results.publication import publication_of_run, write_publication
from metisfl_driver.local.results.record import RunRecord, installed_versions
from metisfl_driver.local.session import Limits, RunFailedError, ScriptUnfinishedError, Session
from metisfl_reports.publication import NoPublicationError

ReportWriter = Callable[[RunRecord, Path], None]


@dataclass(frozen=True)
class Failure:
    """Why a run has ended before its federation."""

    message: str
    process: FailedProcess | None = None
    of_script: bool = False
    """The federation has ended, but a script has not finished."""
    fault: Fault | None = None


def run_federation(
    federation: Federation,
    folder: RunFolder,
    uid: str,
    host: HostSettings,
    display: Display,
    write_report: ReportWriter,
    limits: Limits,
    show_address: Callable[[str], None],
    beside: Sequence[Launch] = (),
) -> Outcome:
    """Run a federation to its end in a prepared folder, and return its outcome.

    The folder then contains the model, history, logs, summary and report. `show_address` is called with the address of
    the web page once the controller listens. `beside` has further processes to run, such as the aggregator of a site.

    All processes have ended when this returns. Failures and interrupts are part of the outcome. Only disk errors are
    raised, as OSError or DiskError.
    """
    began = time.monotonic()
    restarts: dict[str, int] = {}
    failure: Failure | None = None
    session: Session | None = None
    with Interrupts() as interrupts, closing(display):
        try:
            display.open(federation, str(folder.root))
            with Launcher() as launcher:
                _preload(launcher, federation, host, display)
                supervisor = Supervisor(launcher, folder.logs, display.note)
                session = Session(
                    federation=federation,
                    folder=folder,
                    uid=uid,
                    host=host,
                    supervisor=supervisor,
                    display=display,
                    limits=limits,
                    show_address=show_address,
                    beside=beside,
                )
                try:
                    failure = _drive(session, supervisor)
                    if failure is not None:
                        _check_disk(folder, failure)
                    record = _collect(session, federation)
                    refused_by = _first_failed(supervisor.ended_with(LearnerExit.POLICY), supervisor)
                    session.report_ending(_ending_document(folder, session, record, failure))
                except (Interrupted, OSError, DiskError) as error:
                    session.report_ending(_early_ending_document(folder, error))
                    raise
                finally:
                    session.close()
                    restarts = _add_restarts(folder, supervisor.restarts())
                    _stop_processes(launcher, session, limits, interrupts)

            seconds = time.monotonic() - began
            outcome = conclude(folder, record, session.saved, failure, restarts, seconds, write_report, session.unsaved)
            failed = outcome.failed_process or _failed_learner(outcome.document, supervisor)
            return replace(outcome, failed_process=failed, refused_by=refused_by, shown_warnings=session.warnings.shown)
        except Interrupted as interrupt:
            return _conclude_interrupted(session, folder, f"stopped by {interrupt}", time.monotonic() - began)


def _check_disk(folder: RunFolder, failure: Failure) -> None:
    """Raise DiskError if the disk has caused a failure. The processes that write to it notice that first."""
    for line in failure.process.lines[-1:] if failure.process else ():
        if TOO_SMALL in line:
            raise DiskError(line[line.index(TOO_SMALL) :])
        # Unfinished files may have been removed since, so that the disk no longer looks full.
        if IS_FULL in line and str(folder.root) in line:
            raise DiskError(f"{folder.root} cannot be written: {IS_FULL}")
    folder.check_room()


def _preload(launcher: Launcher, federation: Federation, host: HostSettings, display: Display) -> None:
    """Begin to import the libraries of the local learners, while the controller starts."""

    def note_failure(reason: str) -> None:
        if federation.spec.learner.preload:
            display.note(f"learner.preload is not used, so each learner imports its libraries: {reason}")

    modules = preloaded_modules(federation)
    if modules and any(group.pods for group in federation.spec.learner_groups):
        launcher.preload(modules, learners_environment(federation, host), host.import_paths, note_failure)


def _ending_document(
    folder: RunFolder, session: Session, record: RunRecord | None, failure: Failure | None
) -> EndingDocument:
    """Say how the run ends, and where its files are."""
    outcome = _ending(record.document if record else None, failure, session.unsaved, seconds=0)
    needs_new_run = outcome.fault is not None and outcome.fault.needs_new_run
    can_continue = not (outcome.complete or needs_new_run)
    return EndingDocument(
        state="Complete" if outcome.complete else "Failed",
        message=outcome.message or outcome.reason,
        folder=str(folder.root),
        report=str(folder.report) if record else None,
        log=str(outcome.failed_process.log) if outcome.failed_process else None,
        command=_resume_command(folder) if can_continue else None,
        models={str(file.relative_to(folder.root)): model.version for file, model in session.saved.items()},
    )


def _early_ending_document(folder: RunFolder, error: BaseException) -> EndingDocument:
    """Say why the run ends without a report."""
    root, command = str(folder.root), _resume_command(folder)
    if not isinstance(error, Interrupted):
        return EndingDocument(state="Failed", message=str(error), folder=root, command=command)
    return EndingDocument(state="Interrupted", message=f"stopped by {error}", folder=root, command=command)


def _resume_command(folder: RunFolder) -> str:
    return continuing_command(folder, shlex.join(["metisfl", "resume", str(folder.root)]))


def _add_restarts(folder: RunFolder, restarts: dict[str, int]) -> dict[str, int]:
    """Add the restarts of this start to those in the folder, and return the totals."""
    totals = Counter(restarts)
    with suppress(OSError, ValueError):
        totals.update(json.loads(folder.restarts.read_bytes()))
    if any(restarts.values()):
        with suppress(OSError):  # The run may be ending because its disk is full.
            write_text(folder.restarts, json.dumps(totals))
    return dict(totals)


def _collect(session: Session, federation: Federation) -> RunRecord | None:
    """Return the controller's documents. Those of a mock run get a warning that says so."""
    record = session.collect()
    if record is None or not federation.is_mock:
        return record
    from metisfl_driver.local.inputs import mock

    return record.model_copy(update={"document": mock.marked(record.document)})


def _conclude_interrupted(session: Session | None, folder: RunFolder, message: str, seconds: float) -> Outcome:
    """Store the last status of an interrupted run, if it has seen one, and return its outcome."""
    if session is None or session.latest is None:
        return interrupted(None, message, seconds)
    outcome = interrupted(session.latest, message, seconds)
    write_text(folder.last_status, session.latest.model_dump_json(by_alias=True))
    return replace(outcome, shown_warnings=session.warnings.shown)


def interrupted(latest: FederationDocument | None, message: str, seconds: float) -> Outcome:
    """Return the outcome of an interrupted run. `latest` is the last status that the run has seen."""
    outcome = Outcome(
        complete=False, final=False, reason="Interrupted", message=message, rounds=0, seconds=seconds, interrupted=True
    )
    return outcome if latest is None else _with_status(outcome, latest)


def _stop_processes(launcher: Launcher, session: Session, limits: Limits, interrupts: Interrupts) -> None:
    """End the run's processes. They get more time while a learner saves its state, unless the user is impatient."""
    deadline = time.monotonic() + limits.stop

    def has_waited_enough() -> bool:
        return interrupts.impatient or (time.monotonic() >= deadline and not session.has_finishing_learners())

    launcher.stop(max(limits.stop, limits.saving), has_waited_enough)


def _drive(session: Session, supervisor: Supervisor) -> Failure | None:
    """Run the session from its start until the learners have exited. Returns why it has failed, or else None."""
    try:
        session.start()
        session.follow()
        session.wait_for_learners()
    except ProcessFailedError as error:
        has_fault = error.name in supervisor.ended_with(LearnerExit.FAULT)
        fault = fault_in("\n".join(error.lines)) if has_fault else None
        return Failure(str(error), FailedProcess(error.name, error.log, tuple(error.lines)), fault=fault)
    except RunFailedError as error:
        process = _first_failed([error.process], supervisor)
        return Failure(str(error), process, of_script=isinstance(error, ScriptUnfinishedError))
    return None


def _first_failed(names: Sequence[str], supervisor: Supervisor) -> FailedProcess | None:
    """Return the first of these processes with the path and the last lines of its log, or None if there is none."""
    return FailedProcess(names[0], supervisor.log(names[0]), tuple(supervisor.log_end(names[0]))) if names else None


def _failed_learner(document: FederationDocument | None, supervisor: Supervisor) -> FailedProcess | None:
    """Return the first local learner of a failed federation that has a problem, with the end of its log."""
    if document is None or document.state is not FederationState.FAILED:
        return None
    names = [learner.id for learner in document.learners if learner.message and learner.id in supervisor.restarts()]
    return _first_failed(names, supervisor)


def conclude(
    folder: RunFolder,
    record: RunRecord | None,
    saved: Collection[Path],
    failure: Failure | None,
    restarts: dict[str, int],
    seconds: float,
    write_report: ReportWriter,
    unsaved: str = "",
) -> Outcome:
    """Write the results, the report and the summary, and return the run's outcome. Raises OSError.

    `saved` has the files of the models that were saved, and `unsaved` says why one could not be.
    """
    outcome = _ending(record.document if record else None, failure, unsaved, seconds)
    if record is None:
        return outcome

    warnings = [*record.document.warnings, *folder.changes.warnings()]
    record = record.model_copy(
        update={
            "final": outcome.final,
            "is_running": False,
            "ending": _stored_ending(outcome),
            "failed_log": f"{folder.logs.name}/{outcome.failed_process.log.name}" if outcome.failed_process else None,
            "warnings": warnings,
            "document": record.document.model_copy(update={"warnings": warnings, "fault": outcome.fault}),
            "restarts": restarts,
            "seconds": seconds,
            "versions": installed_versions(),
            "initial_sha256": folder.initial_sha256(),
        }
    )
    record = with_gains(record, folder)
    _write_results(folder, record, write_report)
    return replace(
        _with_status(outcome, record.document),
        record=record,
        model=folder.model if folder.model in saved else None,
        best_model=folder.best if folder.best in saved else None,
        final_model=folder.final if folder.final in saved else None,
        results=None if record.analyses is None else folder.results,
        report=folder.report,
    )


def _ending(document: FederationDocument | None, failure: Failure | None, unsaved: str, seconds: float) -> Outcome:
    """Decide how the run has ended. It can be unfinished although its federation is complete."""
    unfinished = partial(Outcome, complete=False, final=False, rounds=0, seconds=seconds)
    if failure is not None and (document is None or failure.of_script or not document.state.final):
        # Resuming the run starts the scripts again, and gives them the published model.
        reason = SCRIPT_UNFINISHED if document and failure.of_script else failure.fault or "ProcessFailed"
        outcome = unfinished(
            reason=reason, message=failure.message, failed_process=failure.process, fault=failure.fault
        )
    elif document is None:
        outcome = unfinished(reason="NoAnswer", message="the controller did not answer at the end")
    else:
        is_complete = document.state is FederationState.COMPLETE
        outcome = Outcome(is_complete, document.state.final, document.reason, document.message, 0, seconds)
        outcome = replace(outcome, fault=document.fault or (failure.fault if failure and not is_complete else None))
    if unsaved and document and document.state is FederationState.COMPLETE:
        # The run has not ended, so that resuming it saves the model.
        return unfinished(reason="ModelNotSaved", message=unsaved, failed_process=outcome.failed_process)
    return outcome


def _stored_ending(outcome: Outcome) -> str:
    """Return the text for the status and the report. It quotes no learner's log, which may have private details."""
    if outcome.failed_process and outcome.reason == outcome.fault:
        return f"{outcome.fault}: {outcome.message}; for the remedy, read logs/{outcome.failed_process.log.name}"
    return outcome.message or outcome.reason


def _write_results(folder: RunFolder, record: RunRecord, write_report: ReportWriter) -> None:
    if record.analyses is not None:
        write_text(folder.results, record.analyses.to_json(indent=2))
    if record.analyses is not None or record.statistics is not None or record.validations:
        with suppress(NoPublicationError):
            write_publication(publication_of_run(record), folder.publication)
    write_report(record, folder.report)
    # Written last, because a run with a final summary counts as ended.
    write_text(folder.summary, record.model_dump_json(by_alias=True, indent=2, exclude={"activities"}))


def _with_status(outcome: Outcome, document: FederationDocument) -> Outcome:
    """Return the outcome with the controller's last status."""
    seconds = training_time(document, datetime.now(UTC)).total_seconds() if document.start_time else None
    return replace(
        outcome,
        document=document,
        rounds=document.committed_rounds,
        training_seconds=seconds,
        warnings=document.warnings,
    )
