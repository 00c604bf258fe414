"""Runs one federation on this machine: from an empty folder to the report."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from metisfl.api import FederationDocument, FederationState, MetricValue
from metisfl.display.formatting import training_time
from metisfl.display.rows import partial_coverage, rows_status
from metisfl.exits import LearnerExit
from metisfl.host.files import write_text
from metisfl.spec import Federation
from metisfl.spec.protocol import ProtocolType
from metisfl_driver.display.interface import Display
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import HostSettings, has_built_in_learners, learners_environment
from metisfl_driver.local.processes.group import Launch, ProcessGroup
from metisfl_driver.local.processes.interrupts import Interrupted, Interrupts
from metisfl_driver.local.processes.supervisor import ProcessFailedError, Supervisor
from metisfl_driver.local.results.baseline import trivial_baseline
from metisfl_driver.local.results.gains import better_alone
from metisfl_driver.local.results.metrics import by_shown_name
from metisfl_driver.local.results.outcome import SCRIPT_UNFINISHED, FailedProcess, Outcome
from metisfl_driver.local.results.publication import publication_of_run, write_publication
from metisfl_driver.local.results.record import RunRecord, installed_versions
from metisfl_driver.local.session import CollectedResults, Limits, RunFailedError, ScriptUnfinishedError, Session

ReportWriter = Callable[[RunRecord, Path], None]


@dataclass(frozen=True)
class Failure:
    """Why a run has ended before its federation."""

    message: str
    process: FailedProcess | None = None
    of_script: bool = False
    """The federation has ended, but a script has not finished."""


@dataclass(frozen=True)
class _Ending:
    """The fields of an `Outcome` that say how the run has ended."""

    reason: str
    message: str
    complete: bool = False
    final: bool = False
    failed_process: FailedProcess | None = None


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
    findings: CollectedResults | None = None
    failure: Failure | None = None
    session: Session | None = None
    with Interrupts() as interrupts, closing(display):
        try:
            display.open(federation, str(folder.root))
            with ProcessGroup(folder.logs) as group:
                has_local_learners = any(learner_group.pods for learner_group in federation.spec.learner_groups)
                if has_built_in_learners(federation) and has_local_learners:
                    group.prepare_to_fork(learners_environment(federation, host), tables=bool(federation.spec.table))
                supervisor = Supervisor(group, display.note)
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
                        # If the disk fails, the processes that write to it fail first.
                        folder.check_room()
                    findings = _collect(session, federation)
                    refused_by = _refusing_learner(supervisor)
                finally:
                    session.close()
                    restarts = supervisor.restarts()
                    group.stop(limits.stop, lambda: interrupts.impatient)

            seconds = time.monotonic() - began
            outcome = conclude(folder, findings, failure, restarts, seconds=seconds, write_report=write_report)
            failed = outcome.failed_process or _failed_learner(findings, supervisor)
            return replace(outcome, failed_process=failed, refused_by=refused_by, shown_warnings=session.warnings.shown)
        except Interrupted as interrupt:
            return _conclude_interrupted(session, folder, f"stopped by {interrupt}", time.monotonic() - began)


def _collect(session: Session, federation: Federation) -> CollectedResults | None:
    """Return the controller's documents. Those of a mock run get a warning that says so."""
    findings = session.collect()
    if findings is None or not federation.is_mock:
        return findings
    from metisfl_driver.local.inputs import mock

    return replace(findings, document=mock.marked(findings.document))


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
    if latest is None:
        return outcome
    return _with_status(replace(outcome, partial_coverage=partial_coverage(latest)), latest, datetime.now(UTC))


def _drive(session: Session, supervisor: Supervisor) -> Failure | None:
    """Run the session from its start until the learners have exited. Returns why it has failed, or else None."""
    try:
        session.start()
        session.follow()
        session.wait_for_learners()
    except ProcessFailedError as error:
        return Failure(str(error), FailedProcess(error.name, error.log, tuple(error.lines)))
    except RunFailedError as error:
        process = _failed_process(error.process, supervisor)
        return Failure(str(error), process, of_script=isinstance(error, ScriptUnfinishedError))
    return None


def _failed_process(name: str, supervisor: Supervisor) -> FailedProcess:
    """Return the record of a failed process, with the path and the last lines of its log."""
    return FailedProcess(name, supervisor.log(name), tuple(supervisor.log_end(name)))


def _failed_learner(findings: CollectedResults | None, supervisor: Supervisor) -> FailedProcess | None:
    """Return the first local learner that the message of a failed federation names, with the end of its log."""
    if findings is not None and findings.document.state is FederationState.FAILED:
        process_names = supervisor.restarts().keys()
        for name in process_names:
            # The spaces keep a name from matching the end of a longer one.
            if f" {name}: " in f" {findings.document.message}":
                return _failed_process(name, supervisor)
    return None


def _refusing_learner(supervisor: Supervisor) -> FailedProcess | None:
    """Return the first learner that has exited because its site's policy refused something."""
    names = supervisor.ended_with(LearnerExit.POLICY)
    return _failed_process(names[0], supervisor) if names else None


def conclude(
    folder: RunFolder,
    findings: CollectedResults | None,
    failure: Failure | None,
    restarts: dict[str, int],
    seconds: float,
    write_report: ReportWriter,
    simulated_clients: int | None = None,
    population: dict[str, Any] | None = None,
) -> Outcome:
    """Write the results, the report and the summary, and return the run's outcome. Raises OSError."""
    if findings is None:
        return Outcome(
            complete=False,
            final=False,
            reason="ProcessFailed" if failure else "NoAnswer",
            message=failure.message if failure else "the controller did not answer at the end",
            rounds=0,
            seconds=seconds,
            failed_process=failure.process if failure else None,
        )

    warnings = [*findings.document.warnings, *folder.changes.warnings()]
    document = findings.document.model_copy(update={"warnings": warnings})
    ending = _decide_ending(findings, failure)
    record = RunRecord(
        final=ending.final,
        ending=ending.message or ending.reason,
        federation_yaml=folder.federation.read_text(encoding="utf-8"),
        warnings=document.warnings,
        document=document,
        rounds=findings.rounds,
        models=findings.models,
        activities=findings.activities,
        evaluations=findings.evaluations,
        statistics=findings.statistics,
        analyses=findings.analyses,
        simulated_clients=simulated_clients,
        population=population,
        restarts=restarts,
        seconds=seconds,
        created_at=datetime.now(UTC),
        versions=installed_versions(),
    )
    _write_results(folder, record, findings, write_report)

    outcome = Outcome(
        complete=ending.complete,
        final=ending.final,
        reason=ending.reason,
        message=ending.message,
        rounds=document.committed_rounds,
        seconds=seconds,
        model=findings.model,
        model_version=document.global_model.version if document.global_model else None,
        best=document.best,
        best_model=findings.best,
        best_metrics=by_shown_name(record.best_model) if record.best_model else {},
        result_version=document.result_version,
        is_untrained=document.result is not None and document.result.untrained,
        has_external_sites=any(group.external for group in record.federation.spec.learner_groups),
        result_metrics=by_shown_name(record.result),
        partial_coverage=partial_coverage(record.result),
        baseline=trivial_baseline(record),
        better_alone=better_alone(record),
        output=document.output.url if document.output and document.output.delivered is not None else None,
        analyses=findings.analyses,
        results=None if findings.analyses is None else folder.results,
        report=folder.report,
        failed_process=ending.failed_process,
    )
    return _with_status(outcome, document, record.created_at)


def _decide_ending(findings: CollectedResults, failure: Failure | None) -> _Ending:
    """Decide how the run has ended. It can be unfinished although its federation is complete."""
    document = findings.document
    if failure is not None and failure.of_script:
        # Resuming the run starts the scripts again, and gives them the published model.
        ending = _Ending(SCRIPT_UNFINISHED, failure.message, failed_process=failure.process)
    elif failure is not None and not document.state.final:
        ending = _Ending("ProcessFailed", failure.message, failed_process=failure.process)
    else:
        is_complete = document.state is FederationState.COMPLETE
        ending = _Ending(document.reason, document.message, complete=is_complete, final=document.state.final)
    if document.state is FederationState.COMPLETE and findings.unsaved:
        # The run has not ended, so that resuming it saves the model.
        return _Ending("ModelNotSaved", findings.unsaved, failed_process=ending.failed_process)
    return ending


def _write_results(
    folder: RunFolder, record: RunRecord, findings: CollectedResults, write_report: ReportWriter
) -> None:
    if findings.analyses is not None:
        write_text(folder.results, findings.analyses.to_json(indent=2))
    if findings.analyses is not None or findings.statistics is not None:
        write_publication(publication_of_run(record), folder.publication)
    write_report(record, folder.report)
    # Written last, because a run with a final summary counts as ended.
    write_text(folder.summary, record.model_dump_json(by_alias=True, indent=2, exclude={"activities"}))


def _with_status(outcome: Outcome, document: FederationDocument, now: datetime) -> Outcome:
    """Return the outcome with the rounds, metrics, warnings and privacy from the controller's status."""
    return replace(
        outcome,
        rounds=document.committed_rounds,
        unit=ProtocolType(document.protocol).unit,
        metrics=_values_by_name(document.metrics),
        evaluator_metrics=_values_by_name(document.evaluator_metrics),
        metric_versions={name: metric.version for name, metric in by_shown_name(document).items()},
        pooled={name: metric.pooled for name, metric in by_shown_name(document).items()},
        training_seconds=_training_seconds(document, now),
        warnings=document.warnings,
        trained_on=document.trained_on,
        rows=rows_status(document, has_stopped=True),
        privacy=document.privacy,
        has_personal_tensors=document.has_personal_tensors,
        errors={metric.name: metric.error for metric in document.metrics if metric.error is not None},
    )


def _values_by_name(values: Iterable[MetricValue]) -> dict[str, float]:
    return {metric.name: metric.value for metric in values}


def _training_seconds(document: FederationDocument, now: datetime) -> float | None:
    return training_time(document, now).total_seconds() if document.start_time else None
