"""A run in a folder: its controller while it runs, and its stored state and files at any time."""

import json
import os
import shlex
import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from metisfl.api import EvaluationDocument, FederationDocument, FederationState
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import evaluated_version
from metisfl.api.client import ControllerClient, read_token
from metisfl.api.rounds import RoundLog
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.transport import ControllerApiError, HttpTransport, Response, http_client
from metisfl.archive import ArchiveError, Manifest, verify
from metisfl.archive.manifest import HISTORY, MODELS
from metisfl.display.work import work_lines
from metisfl.faults import RunFaults, next_step
from metisfl.host.downloads import save
from metisfl.host.progress import Progress, reported, unreported
from metisfl.spec import Federation, SpecError, load_federation
from metisfl.spec.best import baseline_criterion
from metisfl.text import listed
from metisfl.user_code.kept_code import CodeHistory
from metisfl.wire.model_files import final_file, read_version
from metisfl_controller.state.database import temporary_copy
from metisfl_controller.state.faults import stored_faults
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.records import StateError
from metisfl_driver.cluster.sites import site_states
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import continuing_command
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.plan import CONTROLLER
from metisfl_driver.local.results.outcome import folder_argument
from metisfl_driver.local.results.record import RunRecord, SummaryError, read_record
from metisfl_driver.local.results.upgrading import upgraded_document
from metisfl_driver.runs import NoStatisticsError, RunAccessError
from metisfl_driver.runs.files import ResultsFile
from metisfl_driver.runs.folder_status import INTERRUPTED, FolderStatus
from metisfl_driver.runs.log_files import last_error, read_log
from metisfl_driver.runs.stored import StoredRun

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store
    from metisfl_reports.publication import Publication

_RESPONSE_SECONDS = 30
_POLL_SECONDS = 0.5


class FolderRun(StoredRun):
    """The output folder of a run on this machine, or a folder to which a run's results were downloaded."""

    def __init__(self, path: Path, progress: Progress = unreported) -> None:
        super().__init__(progress)
        self.folder = RunFolder.existing(path.absolute())

    def __str__(self) -> str:
        return shlex.quote(folder_argument(self.folder.root))

    @property
    def identity(self) -> RunIdentity:
        if (identity := RunIdentity.of(self.folder.root)) is None:
            raise RunAccessError(f"{self} has only the results of a run; name its output folder, or its Federation")
        return identity

    @property
    def name(self) -> str:
        return self.identity.federation

    @property
    def federation(self) -> Federation:
        try:
            return load_federation(self.folder.federation)
        except (OSError, SpecError) as error:
            raise RunAccessError(f"{self.folder.federation} cannot be read: {error}") from error

    # ---- the controller and its state

    @property
    def is_running(self) -> bool:
        from metisfl_controller.state.opening import is_in_use

        return is_in_use(self.folder.root)

    @property
    def is_serving(self) -> bool:
        """Whether the controller listens. That of a simulation never does."""
        return self.is_running and self.folder.endpoints.exists()

    @property
    def address(self) -> str:
        """The host and port of the controller's REST API."""
        if not self.is_serving:
            raise RunAccessError(f"the run in {self} has no running controller; see `metisfl status {self}`")
        return str(json.loads(self.folder.endpoints.read_bytes())["http"])

    @contextmanager
    def controller(self) -> Iterator[ControllerClient[Response]]:
        try:
            with http_client(_RESPONSE_SECONDS) as connections:
                transport = HttpTransport(connections, lambda: self.address)
                yield ControllerClient(transport, lambda: read_token(self.folder.token))
        except ControllerApiError as error:
            raise RunAccessError(f"a request to the controller of {self} has failed: {error}") from error

    @contextmanager
    def store(self) -> Iterator[Store]:
        from metisfl_controller.state.store import Store  # It takes long to import.

        identity = self.identity
        running = self.is_running
        try:
            with TemporaryDirectory(prefix=".metisfl-", dir=self.folder.root if running else None) as copy:
                self._copy_state(Path(copy), running=running)
                with closing(Store(Path(copy), identity.uid, identity.federation, adopt=True)) as store:
                    store.best_by = self.federation.spec.best
                    yield store
        except (StateError, sqlite3.Error) as error:
            raise RunAccessError(f"the run in {self}: {error}") from error

    def _copy_state(self, target: Path, *, running: bool) -> None:
        """Copy the run's history database into `target`, and link its model files there."""
        if not self.folder.history.exists():
            return
        (target / MODELS).mkdir()
        with (
            closing(sqlite3.connect(self.folder.history)) as history,
            closing(sqlite3.connect(target / HISTORY)) as copy,
        ):
            # During this read transaction, a controller commits no version. Hard links keep the files afterwards.
            history.execute("BEGIN")
            history.execute("SELECT count(*) FROM sqlite_master").fetchall()
            history.backup(copy)
            link = os.link if running else os.symlink
            for file in self.folder.versions.glob("*.safetensors"):
                with suppress(FileNotFoundError):  # The controller has just removed an old version.
                    link(file, target / MODELS / file.name)

    # ---- status

    def _status(self) -> FolderStatus:
        """Return the state from the controller if that answers, and otherwise from the folder."""
        if self.is_serving:
            with self.controller() as controller:
                document = controller.federation()
            return FolderStatus(document.state, document.message, document.committed_rounds, document)

        with self.store() as store:
            snapshot = store.snapshot()
        rounds = snapshot.latest.version if snapshot.latest else 0
        if self.is_running:
            return FolderStatus(FederationState.TRAINING, "", rounds)

        # Files of earlier starts are outdated. Opening the copy has counted as one more start.
        last_start = snapshot.incarnation - 1
        record = self.record()
        if record and (record.final or record.document.incarnation == last_start):
            state = record.document.state if record.final else FederationState.FAILED
            return FolderStatus(state, record.ending, rounds, record.document)

        with suppress(OSError, ValueError):
            document = upgraded_document(FederationDocument.model_validate_json(self.folder.last_status.read_bytes()))
            if document.incarnation == last_start:
                # Learners may have spent more privacy after this document.
                return FolderStatus(INTERRUPTED, "", rounds, document.model_copy(update={"privacy": None}))

        if outcome := snapshot.outcome:  # The summary is written after the controller has stopped.
            return FolderStatus(outcome.state, outcome.message, rounds)
        return FolderStatus(INTERRUPTED, "", rounds)

    def _lines(self, status: FolderStatus) -> list[str]:
        return status.lines(self.name, self.federation, str(self), is_running=self.is_running)

    def status_lines(self) -> list[str]:
        return self._lines(self._status())

    def status_json(self) -> object:
        return self._status().as_json()

    def sites(self) -> tuple[FederationDocument, Sequence[EvaluationDocument], list[str]]:
        from metisfl_controller.conductor.view import evaluation_document  # It imports the whole controller.

        if (document := self._status().document) is None:
            raise RunAccessError(f"the run in {self} has stored no status; continue it with `metisfl resume {self}`")
        with self.store() as store:
            criterion = baseline_criterion(self.federation.spec.best)
            stored = store.history.learner_evaluations(evaluated_version(document), 1, criterion)
        return document, list(map(evaluation_document, stored)), work_lines(document) if self.is_running else []

    def diagnosis(self) -> list[str]:
        status = self._status()
        lines = self._lines(status)
        if self.is_running:
            if status.document:
                lines += site_states(status.document)
            return [*lines, *last_error(self.folder.logs)]
        if status.state == FederationState.COMPLETE:
            return [*lines, f"the report is {self.folder.report}"]
        lines += last_error(self.folder.logs)
        command = continuing_command(self.folder, f"metisfl resume {self}")
        if status.state == INTERRUPTED:
            return [*lines, f"continue with: {command}"]
        return [*lines, next_step(self.faults().stopped_by, command)]

    def faults(self) -> RunFaults:
        from metisfl.sites.comparison import Comparison

        if (record := self.record()) and not self.has_unsaved_models():
            return record.faults
        if not self.folder.history.is_file():  # A site only gets the model of a complete run, and its caveats.
            comparison = Comparison.read(self.folder.root)
            return RunFaults.of_caveats(None, comparison.remark or "") if comparison else RunFaults()
        try:
            stored = stored_faults(self.folder.root)
        except sqlite3.Error as error:
            raise RunAccessError(f"the run in {self} cannot be read: {error}") from error
        # The history of release 0.11.0 lacks spec.accept.
        accept = self.federation.spec.accept if self.folder.federation.is_file() else None
        return RunFaults.of(stored.stopped_by, accept, stored.accepted)

    def follow(self) -> tuple[list[str], bool]:
        from rich.console import Console

        from metisfl_driver.display.choice import display_for

        log = RoundLog()
        with closing(display_for(Console())) as display:
            display.open(self.federation, "")
            while self.is_running:
                # The controller does not answer while it starts or stops.
                with suppress(RunAccessError), self.controller() as controller:
                    document = controller.federation()
                    display.update(Snapshot(document, log.follow(document, controller.rounds), {}, datetime.now(UTC)))
                time.sleep(_POLL_SECONDS)
        status = self._status()
        return self._lines(status), status.state == FederationState.COMPLETE

    def log(self, learner: str | None, *, follow: bool, tail: int, previous: bool, raw: bool) -> Iterator[str]:
        name = (learner or CONTROLLER).replace("/", "-")
        logs = {file.stem: file for file in sorted(self.folder.logs.glob("*.log"))}
        if name not in logs:
            raise RunAccessError(f"the run in {self} has no log of {name}; it has: {listed(logs) or 'none'}")
        return read_log(logs[name], tail, (lambda: self.is_running) if follow else None)

    # ---- documents

    def record(self) -> RunRecord | None:
        """Return the summary, if it can be read. A run that goes on, or was interrupted, has none."""
        with suppress(SummaryError):
            return read_record(self.folder.summary)
        return None

    def _required_record(self) -> RunRecord:
        try:
            return read_record(self.folder.summary)
        except SummaryError as error:
            raise RunAccessError(f"{error}; while a run continues, its web page shows the results") from error

    def report(self) -> str:
        if self.is_running or not self.folder.report.exists():
            raise RunAccessError(f"the run in {self} has no report until it ends or fails; see `metisfl status {self}`")
        try:
            return self.folder.report.read_text(encoding="utf-8")
        except (OSError, ValueError) as error:
            raise RunAccessError(f"{self.folder.report} cannot be read: {error}") from error

    @property
    def _has_only_results(self) -> bool:
        """Whether the folder has the results of analyses without a summary, as at a site."""
        return self.folder.results.exists() and not self.folder.summary.exists()

    def statistics(self) -> StatisticsDocument:
        if (statistics := self._required_record().statistics) is None:
            raise NoStatisticsError(
                f"the run in {self} has no statistics: spec.table is not set, or the run ended before it had them"
            )
        return statistics

    def analyses(self) -> tuple[AnalysesDocument, list[str]]:
        if self._has_only_results:
            return ResultsFile(self.folder.results).analyses()
        record = self._required_record()
        return record.analyses or AnalysesDocument({}), [entry.name for entry in record.federation.spec.analyses or ()]

    def publication(self) -> Publication | None:
        from metisfl_driver.local.results.publication import publication_of_run

        if self._has_only_results:
            return ResultsFile(self.folder.results).publication()
        record = self._required_record()
        has_results = record.statistics or record.validations or (record.analyses and record.analyses.root)
        return publication_of_run(record) if has_results else None

    # ---- models and code

    @property
    def encrypts_models(self) -> bool:
        return self.federation.spec.scheme.facts.encrypted

    def _why_no_model(self) -> str:
        return f"the run in {self} has no model; see `metisfl describe {self}`"

    def has_unsaved_models(self) -> bool:
        """Return whether the state has versions that are newer than the saved models, as it does after Ctrl-C.

        A run saves its models only when it ends or fails. Those of an earlier end stay while it continues.
        """
        with suppress(RunFolderError):
            if self.folder.has_ended():
                return False
        if not (self.folder.history.is_file() and self.folder.has_model() and RunIdentity.of(self.folder.root)):
            return False
        if not self.folder.model.is_file():
            return True
        record = self.record()
        try:
            saved = record.document.committed_rounds if record else read_version(final_file(self.folder.root))
            with closing(temporary_copy(self.folder.root)) as history:
                return saved != HistoryReader(history).newest_number()
        except (OSError, sqlite3.Error, ValueError) as error:
            raise RunAccessError(f"the run in {self} cannot be read: {error}") from error

    def save_archive(self, target: Path) -> tuple[Manifest, str]:
        from metisfl_controller.state.export import export, plan_of

        spec = self.federation.spec
        try:
            with self.store() as store:
                # Only the summary has a fault that has stopped a learner's process.
                store.faults.record_stop(store.faults.stopped_by() or self.faults().stopped_by)
                store.faults.record_accepted(spec.accept)
                learners = {name for record in store.history.rounds() for name in (*record.contributed, *record.lost)}
                plan = plan_of(self.folder.partitions.current(spec), spec, learners)
                with closing(export(store, self.name, self.identity.uid, plan)) as archive:
                    save(reported(archive.content(), "writing the archive", archive.size, self._progress), target, None)
            return verify(target, self._progress)
        except ArchiveError as error:
            raise RunAccessError(f"the state in {self} is damaged: {error}") from error

    def code(self) -> CodeHistory:
        file = self.folder.history if self.folder.history.is_file() else self.folder.kept_code
        try:
            if file == self.folder.history:
                with closing(temporary_copy(self.folder.root)) as history:
                    return CodeHistory.read(history)
            return CodeHistory.model_validate_json(file.read_bytes()) if file.exists() else CodeHistory()
        except (OSError, sqlite3.Error, ValueError) as error:
            raise RunAccessError(f"{file} cannot be read, and has the run's code: {error}") from error
