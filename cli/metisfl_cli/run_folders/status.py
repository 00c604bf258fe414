"""What `metisfl status`, `describe` and `watch` show of a local run. All functions raise click.ClickException."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import click
from rich.console import Console

from metisfl.api import EvaluationDocument, FederationDocument, FederationState
from metisfl.api.changes import evaluated_version
from metisfl.api.rounds import RoundLog
from metisfl.display.formatting import number
from metisfl.display.rows import partial_coverage, rows_facts, rows_status
from metisfl.display.warnings import warning_lines
from metisfl.display.work import work_status
from metisfl.result import UNTRAINED
from metisfl.spec.best import baseline_criterion
from metisfl_cli.run_folders.local_run import LocalRun
from metisfl_cli.run_folders.logs import last_error
from metisfl_driver.cluster.sites import site_states
from metisfl_driver.display.choice import display_for
from metisfl_driver.display.columns import in_columns
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.local.results.metrics import by_shown_name
from metisfl_driver.local.results.record import SummaryError, read_record

_INTERRUPTED = "Interrupted"
_POLL_SECONDS = 0.5


@dataclass(frozen=True)
class RunStatus:
    """The state of a local run."""

    state: str
    """A FederationState, or Interrupted."""

    message: str
    rounds: int
    document: FederationDocument | None = None
    """The controller's last document. A run that was killed has none."""

    def as_json(self) -> dict[str, object]:
        document = self.document and self.document.model_dump(mode="json", by_alias=True)
        return {"state": self.state, "message": self.message, "rounds": self.rounds, "document": document}


def status_of(run: LocalRun) -> RunStatus:
    """Return the state of a run, from its controller if that answers, and otherwise from its folder."""
    if run.is_serving:
        with run.controller() as controller:
            document = controller.federation()
        return RunStatus(document.state, document.message, document.committed_rounds, document)

    with run.store() as store:
        snapshot = store.snapshot()
    rounds = snapshot.latest.version if snapshot.latest else 0
    if run.is_running:
        return RunStatus(FederationState.TRAINING, "", rounds)

    # Files of earlier starts are outdated. Opening the copy has counted as one more start.
    last_start = snapshot.incarnation - 1
    with suppress(SummaryError):
        record = read_record(run.folder.summary)
        if record.final or record.document.incarnation == last_start:
            state = record.document.state if record.final else FederationState.FAILED
            return RunStatus(state, record.ending, rounds, record.document)

    with suppress(OSError, ValueError):
        document = FederationDocument.model_validate_json(run.folder.last_status.read_bytes())
        if document.incarnation == last_start:
            # Learners may have spent more privacy after this document.
            return RunStatus(_INTERRUPTED, "", rounds, document.model_copy(update={"privacy": None}))

    if outcome := snapshot.outcome:  # The summary is written after the controller has stopped.
        return RunStatus(outcome.state, outcome.message, rounds)
    return RunStatus(_INTERRUPTED, "", rounds)


def site_evaluations(run: LocalRun) -> tuple[FederationDocument, Sequence[EvaluationDocument]]:
    """Return the run's last status document, and each learner's metrics for the version that it reports."""
    from metisfl_controller.conductor.view import evaluation_document  # It imports the whole controller.

    if (document := status_of(run).document) is None:
        raise click.ClickException(f"the run in {run} has stored no status; continue it with `metisfl resume {run}`")
    with run.store() as store:
        stored = store.history.learner_evaluations(
            evaluated_version(document), 1, baseline_criterion(run.federation.spec.best)
        )
        return document, [evaluation_document(evaluation) for evaluation in stored]


def details(run: LocalRun, status: RunStatus) -> list[str]:
    """Return the lines of `metisfl status` for a run."""
    spec = run.federation.spec
    facts = []
    warnings = []
    if spec.kind.facts.has_rounds:
        facts.append(("round", f"{status.rounds}/{spec.termination.max_rounds}"))
    if (document := status.document) is not None:
        if run.is_running and (work := work_status(document)):
            facts.append(("now", work))
        facts += _metric_facts(document.of_result())
        if document.result and document.result.untrained:
            facts.append(("note", UNTRAINED))
        elif document.result and document.global_model and document.result.version != document.global_model.version:
            facts.append(("result", f"version {document.result.version}, the best one"))
        if document.trained_on:
            facts.append(("data", str(document.trained_on)))
        facts += rows_facts(rows_status(document, has_stopped=not run.is_running))
        if document.privacy:
            facts.append(("privacy", "; ".join(filter(None, [str(document.privacy), document.privacy.scope]))))
        warnings = [f"warning: {line}" for line in warning_lines(document.warnings)]
    if run.federation.is_mock:
        facts.append(("data", "invented rows, because this is a mock run"))
    facts.append(("folder", str(run)))

    heading = ": ".join(filter(None, [run.identity.federation, status.state, status.message]))
    return [heading, *(f"  {line}" for line in in_columns(facts)), *warnings]


def _metric_facts(document: FederationDocument) -> list[tuple[str, str]]:
    coverage = partial_coverage(document)
    facts = []
    for name, metric in by_shown_name(document).items():
        error = f" ± {metric.error:.2g}" if metric.error else ""
        remark = f", {coverage[name]}" if name in coverage else ""
        facts.append((name, f"{number(metric.value)}{error} (version {metric.version}){remark}"))
    return facts


def diagnosis(run: LocalRun) -> list[str]:
    """Return the lines of `metisfl describe`: the run's details, why it makes no progress, and the next command."""
    status = status_of(run)
    lines = details(run, status)
    if run.is_running:
        if status.document:
            lines += site_states(status.document)
        return [*lines, *last_error(run)]
    if status.state == FederationState.COMPLETE:
        return [*lines, f"the report is {run.folder.report}"]
    condition = "" if status.state == _INTERRUPTED else "after fixing this, "
    return [*lines, *last_error(run), f"{condition}continue with: metisfl resume {run}"]


def follow(run: LocalRun) -> int:
    """Show the progress until the run stops, and return the exit status of `metisfl watch`."""
    log = RoundLog()
    with closing(display_for(Console())) as display:
        display.open(run.federation, "")
        while run.is_running:
            # The controller does not answer while it starts or stops.
            with suppress(click.ClickException), run.controller() as controller:
                document = controller.federation()
                display.update(Snapshot(document, log.follow(document, controller.rounds), {}, datetime.now(UTC)))
            time.sleep(_POLL_SECONDS)
    status = status_of(run)
    click.echo("\n".join(details(run, status)))
    return 0 if status.state == FederationState.COMPLETE else 1
