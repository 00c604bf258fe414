"""Starts the controller and the learners of a run, and follows the federation until it ends."""

import importlib
import json
import shlex
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from metisfl.api import (
    FederationDocument,
    FederationState,
    ModelDocument,
    RoundDocument,
)
from metisfl.api.access import page_address
from metisfl.api.changes import EndingDocument
from metisfl.api.client import ControllerClient, read_token
from metisfl.api.rounds import RoundLog
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.transport import ControllerApiError, HttpTransport, Response, http_client
from metisfl.display.formatting import size
from metisfl.display.warnings import NewWarnings, during_run
from metisfl.encryption.downloads import decrypting
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.exits import LearnerExit
from metisfl.host.disks import disk_errors
from metisfl.host.downloads import DownloadError
from metisfl.host.progress import is_large
from metisfl.sites.outcome import FINISHING_FILE
from metisfl.spec import Federation
from metisfl.text import listed, plural
from metisfl.time_limits import HANG_SECONDS
from metisfl.user_code.script_command import ending_seconds
from metisfl.variables import LearnerVariable
from metisfl.wire.model_choice import ModelId
from metisfl.wire.sources import DATA
from metisfl_driver.bundle import OF_SITE_AGGREGATOR
from metisfl_driver.display.interface import Display, Snapshot
from metisfl_driver.local.folder.address import SiteAddress
from metisfl_driver.local.folder.bundles import write_bundles
from metisfl_driver.local.folder.preparation import prepare_groups
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.folder.saved_models import link_received_models, save_from_folder
from metisfl_driver.local.plan import CONTROLLER, Endpoints, HostSettings, controller_launch, learner_launches
from metisfl_driver.local.processes.restarts import decide_controller, decide_evaluator, decide_learner
from metisfl_driver.local.processes.supervisor import Launch, Supervisor
from metisfl_driver.local.results.outcome import shown_path
from metisfl_driver.local.results.record import RunRecord, collect_record

_SHOWN_LEARNERS = 5


@dataclass(frozen=True)
class Limits:
    """Time limits in seconds."""

    startup: float | None = None
    """A limit that replaces both `listening` and `loading`."""

    startup_option: str = "--startup-timeout"
    """The option that sets `startup`, for messages."""

    listening: float = 300
    """How long the controller may take to listen."""

    loading: float = HANG_SECONDS
    """How long it may then take until enough learners are ready. They load their data without visible progress."""

    slow_loading: float = 60
    """The time after which the run says which learners it is waiting for."""

    silence: float = 60
    """How long a running controller may fail to respond."""

    response: float = 5
    """How long each part of a response of the controller may take."""

    learners_end: float = 30
    """How long learners may take to exit after the federation's end. Their own code and scripts get more time."""

    stop: float = 10
    """How long a process may take to end after SIGTERM."""

    saving: float = 600
    """How long a learner may take instead, if it is saving a large state."""

    poll: float = 0.5
    """The interval at which the controller is asked for its status."""

    idle: float = 20
    """After a run has waited this long for its sites, it asks only at this interval, or when the controller logs."""


class RunFailedError(Exception):
    """The run cannot continue. `process` names the process whose log has the details."""

    def __init__(self, message: str, process: str) -> None:
        super().__init__(message)
        self.process = process


class ScriptUnfinishedError(RunFailedError):
    """The federation is complete, but the code after a script's loop has not run to its end."""


class Session:
    """Drives one run. `supervisor` manages the processes."""

    def __init__(
        self,
        federation: Federation,
        folder: RunFolder,
        uid: str,
        host: HostSettings,
        supervisor: Supervisor,
        display: Display,
        limits: Limits,
        show_address: Callable[[str], None],
        beside: Sequence[Launch] = (),
    ) -> None:
        self._federation = federation
        self._folder = folder
        self._uid = uid
        self._host = host
        self._supervisor = supervisor
        self._display = display
        self._limits = limits
        self._show_address = show_address
        self._beside = beside
        self._client: ControllerClient[Response] | None = None
        self._connections = ExitStack()
        self._learners: list[str] = []
        self._direct: list[str] = []
        """The learners of the controller itself, without those behind aggregators."""
        self._finishing_files: dict[str, Path] = {}
        self._has_noted_loading = False
        self._undelivered = ""
        """Why models could not be copied to spec.output at the last poll; empty if they could."""
        self.saved: dict[Path, ModelId] = {}
        """The models that `collect` has saved, by file."""
        self.unsaved = ""
        """Why a model could not be saved in the run's folder; empty if all were."""
        self.latest: FederationDocument | None = None
        """The last document that the controller returned."""
        self.warnings = NewWarnings()

    def start(self) -> None:
        """Start the controller, and then the learners once it listens."""
        if is_large(stored_bytes := self._folder.model_bytes()):
            self._display.progress(f"loading the stored model, {size(stored_bytes)}", 0, 0)
        self._supervisor.start(self._controller_launch(None), decide_controller)
        # Import the HTTP libraries while the controller starts, because ControllerClient will need them. httpx would
        # only import httpcore at its first use.
        for library in ("httpx", "httpcore"):
            importlib.import_module(library)
        endpoints = self._await_endpoints(self._folder.endpoints)
        self._supervisor.replace(self._controller_launch(endpoints))

        token = self._token()
        connections = self._connections.enter_context(http_client(self._limits.response))
        self._client = ControllerClient(HttpTransport(connections, lambda: endpoints.http), self._token)
        self._show_address(page_address(endpoints.http, token))

        self._start_learners(learner_launches(self._federation, self._folder, self._host, endpoints))
        self._direct = self._learners.copy()
        self._start_groups()
        self._start_learners(self._beside)
        self._invite_sites(endpoints)

    def _invite_sites(self, endpoints: Endpoints) -> None:
        """Write the bundles of external groups, and say what sites need to join."""
        name = OF_SITE_AGGREGATOR if LearnerVariable.GROUP_MEMBER in self._host.learner_settings else None
        bundles = write_bundles(self._federation, self._folder, self._uid, self._host.endpoint or endpoints.grpc, name)
        if bundles:
            SiteAddress(endpoints.grpc, self._host.endpoint).save(self._folder)
        if key := self._host.model_key:
            self._display.note(f"models are encrypted with the model key in {shown_path(key)}")
        spec = self._federation.spec
        parameters = {group.name: spec.learner.parameters | group.parameters for group in spec.learner_groups}
        for group, file in bundles.items():
            command = ["metisfl", "join", shown_path(file)]
            if spec.table or spec.learner.dataset or DATA in parameters[group]:
                command += ["-p", f"{DATA}=PATH"]  # A site refuses to read data that it has not named.
            if key:
                command += ["--key", shown_path(key)]
            self._display.note(f"group {group} runs elsewhere: {shlex.join(command)}")
        if bundles and spec.learner.dataset:
            command = ["metisfl", "offer", shown_path(self._folder.root)]
            self._display.note(f"or offer the study: {shlex.join(command)} --sites DIR --sign KEY --to INBOX")
        if spec.learner.environment and any(group.pods for group in spec.learner_groups):
            self._display.note(
                f"only sites use the environment {spec.learner.environment}; learners here use this Python"
            )

    def _start_learners(self, launches: Iterable[Launch]) -> None:
        for launch in launches:
            state_dir = Path(launch.environment[LearnerVariable.STATE_DIR])
            state_dir.mkdir(parents=True, exist_ok=True)
            self._finishing_files[launch.name] = state_dir / FINISHING_FILE
            self._finishing_files[launch.name].unlink(missing_ok=True)
            self._supervisor.start(launch, decide_evaluator if self._evaluates(launch.name) else decide_learner)
            self._learners.append(launch.name)

    def _start_groups(self) -> None:
        """Start the controllers and learners behind aggregators, on all levels."""
        groups = prepare_groups(self._folder, self._federation)
        processors = self._host.processors // max(1, len(groups))
        host = replace(self._host, listen=None, page_port=0, processors=processors)

        def group_controller_launch(aggregator: str, endpoints: Endpoints | None) -> Launch:
            federation, folder, uid = groups[aggregator]
            return controller_launch(federation, folder, host, uid, endpoints, f"{aggregator}-{CONTROLLER}")

        for aggregator in groups:
            self._supervisor.start(group_controller_launch(aggregator, None), decide_controller)
        for aggregator, (federation, folder, _) in groups.items():
            endpoints = self._await_endpoints(folder.endpoints)
            self._supervisor.replace(group_controller_launch(aggregator, endpoints))
            launches = learner_launches(
                federation, folder, host, endpoints, prefix=f"{aggregator}-", started=len(self._learners)
            )
            self._start_learners(launches)

    def follow(self) -> None:
        """Keep the processes running and show progress until the federation has ended.

        Raises ProcessFailedError or RunFailedError if it cannot continue.
        """
        waiting_since: float | None = time.monotonic()
        last_answer_at = last_active_at = time.monotonic()
        allowed_silence = self._limits.silence
        log = RoundLog()
        change_warnings = self._folder.changes.warnings()
        while True:
            # Read before the document, so that a learner that exited because the federation has ended is not treated as
            # failed.
            ended = self._supervisor.ended()
            logged_bytes = self._logged_bytes()
            document = self._document()
            if document is not None:
                last_answer_at, allowed_silence = time.monotonic(), self._limits.silence
                for line in self.warnings.note_lines(document.notes):
                    self._display.note(line)
                self._show_progress(document, log)
                if document.state.final:
                    return
                for line in self.warnings.lines([*during_run(document.warnings), *change_warnings]):
                    self._display.note(line)
                if document.state is not FederationState.WAITING_FOR_LEARNERS:
                    waiting_since = None
                self._judge_waiting(document, waiting_since)

            # Learners may leave as soon as the outcome is known, while the results are still being delivered.
            needs_learners = document is not None and document.state is not FederationState.DELIVERING
            self._supervisor.judge(name for name in ended if needs_learners or name == CONTROLLER)
            self._supervisor.restart_due()

            if CONTROLLER in ended:  # Its successor loads the model before it answers, as at the start.
                last_answer_at, allowed_silence = time.monotonic(), self._limits.startup or self._limits.listening
            if document is None and time.monotonic() - last_answer_at > allowed_silence:
                raise RunFailedError(
                    f"the controller has not answered for {plural(round(allowed_silence), 'second')}", CONTROLLER
                )
            if not self._waits_for_sites(document):
                last_active_at = time.monotonic()
            if time.monotonic() - last_active_at > self._limits.idle:
                self._pause_while_idle(logged_bytes)
            else:
                self._pause(ended)

    def _show_progress(self, document: FederationDocument, log: RoundLog) -> None:
        """Read the new rounds into `log`, and update the display."""
        rounds = self._rounds(document, log)
        self._display.update(Snapshot(document, rounds, self._supervisor.restarts(), datetime.now(UTC)))
        self._report_deliveries(document)

    def _pause(self, ended: Sequence[str]) -> None:
        """Wait until the next poll, or until another process exits, as learners do when the federation has ended."""
        deadline = time.monotonic() + self._limits.poll
        while time.monotonic() < deadline and set(self._supervisor.ended()) <= set(ended):
            time.sleep(self._limits.poll / 25)

    def _waits_for_sites(self, document: FederationDocument | None) -> bool:
        """Return whether nothing happens until a site connects, which can take weeks."""
        if document is None or self._supervisor.is_restarting:
            return False
        has_sites = any(group.external for group in self._federation.spec.learner_groups)
        return has_sites and (document.state is FederationState.WAITING_FOR_LEARNERS or bool(document.awaited))

    def _pause_while_idle(self, logged_bytes: int) -> None:
        """Wait until a process exits or the controller logs something, as it does when a site comes or goes."""
        deadline = time.monotonic() + self._limits.idle
        while time.monotonic() < deadline:
            time.sleep(2 * self._limits.poll)
            if self._supervisor.ended() or self._logged_bytes() != logged_bytes:
                return

    def _logged_bytes(self) -> int:
        try:
            return self._supervisor.log(CONTROLLER).stat().st_size
        except OSError:
            return 0

    def _report_deliveries(self, document: FederationDocument) -> None:
        """Report once why models cannot be copied to spec.output. The run continues."""
        output = document.output
        problem = output.message if output else ""
        if output and problem and problem != self._undelivered:
            self._display.note(f"models cannot be copied to {output.url}: {problem}")
        self._undelivered = problem

    def wait_for_learners(self) -> None:
        """Wait for the learners to exit after the federation has ended.

        Raises ScriptUnfinishedError if the federation is complete, and a script has not run to its end.
        """
        self._supervisor.release(self._learners)
        exit_codes = self._exit_codes(self._limits.learners_end)
        spec = self._federation.spec
        is_complete = self.latest is not None and self.latest.state is FederationState.COMPLETE
        scripts_must_finish = bool(spec.learner.command) and is_complete

        if scripts_must_finish and None in exit_codes.values():
            parameters = [{**spec.learner.parameters, **group.parameters} for group in spec.learner_groups]
            seconds = max(map(ending_seconds, parameters))
            self._display.note(
                f"waiting up to {seconds:.0f} s for the scripts to finish (parameters cancelSeconds and saveSeconds)"
            )
            exit_codes = self._exit_codes(seconds)
        elif finishing := self._finishing(exit_codes):
            self._display.note(f"waiting for the code of {listed(finishing, _SHOWN_LEARNERS)} to finish")
            deadline = time.monotonic() + HANG_SECONDS
            while self._finishing(exit_codes) and time.monotonic() < deadline:
                exit_codes = self._exit_codes(self._limits.learners_end)
            exit_codes = self._exit_codes(self._limits.learners_end)

        for name, code in exit_codes.items():
            if code is None:
                self._display.note(f"{name} did not exit and is being stopped")
            elif code != 0:
                self._display.note(f"{name} ended with exit status {code}; see {self._supervisor.log(name)}")
        if scripts_must_finish:
            self._check_scripts(exit_codes)

    def has_finishing_learners(self) -> bool:
        """Return whether a learner has asked for time before it ends, for example to save its optimiser's state."""
        return bool(self._finishing(self._exit_codes(0)))

    def _finishing(self, codes: Mapping[str, int | None]) -> list[str]:
        """Return the learners whose own code still runs after the end, for example to write a personal model."""
        return [name for name, code in codes.items() if code is None and self._finishing_files[name].exists()]

    def _check_scripts(self, codes: Mapping[str, int | None]) -> None:
        """Raise ScriptUnfinishedError if an exit code shows that a script has not run to its end."""
        for name, code in codes.items():
            # An aggregator has no script, and the run does not need an evaluator that has ended earlier.
            is_needed = name in self._direct and not self._evaluates(name)
            if code != 0 and (is_needed or code == LearnerExit.SCRIPT_UNFINISHED):
                message = f"the final model is saved, but the script of {name} failed after its loop or was stopped"
                raise ScriptUnfinishedError(f"{message}, so what it saves may be missing or incomplete", name)

    def _exit_codes(self, seconds: float) -> dict[str, int | None]:
        """Wait at most `seconds` for all learners to exit, and return their exit codes."""
        deadline = time.monotonic() + seconds
        while True:
            codes = self._supervisor.exit_codes(self._learners)
            if None not in codes.values() or time.monotonic() >= deadline:
                return codes
            time.sleep(self._limits.poll / 50)

    def collect(self) -> RunRecord | None:
        """Read all documents of the controller, and save the models.

        Returns None if the controller does not respond. Raises DiskError.
        """
        if self._client is None:
            return None
        federation_yaml = self._folder.federation.read_text(encoding="utf-8")
        try:
            record = collect_record(self._client, self._federation, federation_yaml, self._statistics)
        except ControllerApiError:
            return None
        for file, model in self._folder.models_to_save(record.document, record.models).items():
            self._save_model(file, model, record.models)
        link_received_models(self._folder, self.saved, self._display.progress)
        return record

    def report_ending(self, ending: EndingDocument) -> None:
        """Tell the open web pages how the run ends, and update `latest`, so that the terminal shows the same round.

        Without a controller, the pages only see that it does not answer.
        """
        if self._client is not None:
            with suppress(ControllerApiError):
                self.latest = self._client.federation()
                self._client.report_ending(ending)

    def close(self) -> None:
        """Close the connection to the controller."""
        self._connections.close()

    def _token(self) -> str:
        return read_token(self._folder.token)

    def _statistics(self) -> StatisticsDocument | None:
        """Fetch the table's statistics. Returns None if the request fails."""
        assert self._client is not None
        try:
            return self._client.statistics()
        except ControllerApiError:
            return None

    def _save_model(self, file: Path, model: ModelId, stored: Sequence[ModelDocument]) -> None:
        """Save a model as `file`. On failure, show and keep the reason."""
        assert self._client is not None

        def progress(_step: str, done: int, total: int) -> None:
            self._display.progress(f"saving {file.relative_to(self._folder.root)}", done, total)

        try:
            key = None if self._host.model_key is None else ModelKey.read(self._host.model_key)
            readable = stored if key is None else ()
            with disk_errors(self._folder.root):
                if not save_from_folder(self._folder, file, model, self.saved, readable, progress):
                    with decrypting(file, key, model.version) as destination:
                        self._client.save_model(destination, model.version, model.name, progress)
        except (ControllerApiError, DownloadError, EncryptionError, ModelKeyError, OSError) as error:
            self.unsaved = f"{file.name} could not be saved: {error}"
            self._display.note(self.unsaved)
        else:
            self.saved[file] = model

    def _controller_launch(self, endpoints: Endpoints | None) -> Launch:
        return controller_launch(self._federation, self._folder, self._host, self._uid, endpoints)

    def _await_endpoints(self, file: Path) -> Endpoints:
        """Wait until a controller has written its addresses to `file`, and return them.

        Processes that exit meanwhile are restarted. Raises ProcessFailedError, and RunFailedError after the time limit
        for the start.
        """
        seconds = self._limits.startup or self._limits.listening
        deadline = time.monotonic() + seconds
        while (endpoints := _endpoints(file)) is None:
            self._supervisor.judge(self._supervisor.ended())
            self._supervisor.restart_due()
            if time.monotonic() > deadline:
                raise RunFailedError(
                    f"the controller did not start within {plural(round(seconds), 'second')}; "
                    f"to wait longer, set {self._limits.startup_option}",
                    CONTROLLER,
                )
            time.sleep(self._limits.poll / 50)
        return endpoints

    def _document(self) -> FederationDocument | None:
        """Fetch the controller's document, and keep it as `latest`. Returns None if the request fails."""
        assert self._client is not None
        try:
            self.latest = self._client.federation()
        except ControllerApiError:
            return None
        return self.latest

    def _evaluates(self, learner: str) -> bool:
        """Whether this learner is an evaluator beside learners that train, so that the run can do without it."""
        spec = self._federation.spec
        group_name = learner.rpartition("-")[0]
        return not spec.evaluates_only and any(group.name == group_name for group in spec.evaluator_groups)

    def _rounds(self, document: FederationDocument, log: RoundLog) -> Sequence[RoundDocument]:
        """Read the new rounds into `log`, and return all that are known, even if the request fails."""
        assert self._client is not None
        try:
            return log.follow(document, self._client.rounds)
        except ControllerApiError:
            return log.known

    def _judge_waiting(self, document: FederationDocument, since: float | None) -> None:
        """Say once which learners are slow to start. Raise RunFailedError if the run has waited too long for them."""
        if since is None:
            return
        waited = time.monotonic() - since
        seconds = self._limits.startup or self._limits.loading

        connected = [learner for learner in (*document.learners, *document.evaluators) if learner.connected]
        ready = {learner.id for learner in connected}
        missing = [name for name in self._direct if name not in ready and not self._evaluates(name)]
        if waited <= seconds:
            if missing and waited > self._limits.slow_loading and not self._has_noted_loading:
                self._has_noted_loading = True
                self._display.note(
                    f"waiting for {listed(missing, _SHOWN_LEARNERS)} to load code and data; "
                    f"{self._limits.startup_option} limits this wait"
                )
            return

        present_groups = {learner.group for learner in connected}
        for group in self._federation.spec.learner_groups:
            if group.external and group.name not in present_groups:
                missing.append(f"all learners of {group.name}")

        process_with_details = next((name for name in missing if name in self._learners), CONTROLLER)
        raise RunFailedError(
            f"not enough learners were ready within {plural(round(seconds), 'second')}; "
            f"missing: {', '.join(missing) or 'none; see the log of the controller'}; "
            f"to wait longer, set {self._limits.startup_option}",
            process_with_details,
        )


def _endpoints(file: Path) -> Endpoints | None:
    """Return the addresses that a controller has written to the file; None if it has not written them yet."""
    try:
        document = json.loads(file.read_text(encoding="utf-8"))
        return Endpoints(grpc=document["grpc"], http=document["http"])
    except FileNotFoundError, ValueError, KeyError:
        return None
