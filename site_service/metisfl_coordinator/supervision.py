"""Keeps one study as its request asks: runs it, offers it, and says when the router may lead to it."""

import hashlib
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from metisfl.api import FederationDocument, FederationState
from metisfl.host.callers import Callers
from metisfl.project.file_rules import Reason, has_records
from metisfl.project.listing import Listing
from metisfl.tls.pem import PemError
from metisfl_coordinator.command import Command
from metisfl_coordinator.folder import (
    FEDERATION,
    CoordinatorFolder,
    Offered,
    Request,
    State,
)
from metisfl_coordinator.router import Route
from metisfl_coordinator.settings import CoordinatorSpec
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.run_folder import RunFolderError
from metisfl_driver.local.plan import LOOPBACK
from metisfl_driver.local.results.record import SummaryError, read_record
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon.attempts import Attempts
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.format.keys import read_signing_key
from metisfl_site.offers.format.offer import Withdrawal, seal, study_id
from metisfl_site.offers.settings import read_cards

_START_SECONDS = 300
"""How long a run may take until it listens, and an offer until it is in the inbox."""

_TURN_SECONDS = 60
"""How long a study that starts may keep others from starting."""

_FETCH_SECONDS = 65
"""How long a changed study stays closed for sites that have not fetched its offer. By default, they poll twice."""

_SITE_STOP_SECONDS = 2
"""How long a site takes to stop its learner after it has fetched a changed offer."""

_MAX_MESSAGE = 500


@dataclass
class _Run:
    command: Command
    revision: int
    port: int
    bundles: str = ""
    """The digest of its bundles; empty until it listens."""

    renew_at: datetime | None = None


@dataclass
class _Announcement:
    """A `metisfl offer`. `offered` is None for a withdrawal."""

    command: Command
    requested: datetime
    offered: Offered | None


class SupervisedStudy:
    """The processes of one study. `fetched_at` returns when a site has last downloaded a study's offer."""

    def __init__(
        self, folder: CoordinatorFolder, name: str, spec: CoordinatorSpec, fetched_at: Callable[[str, str], float]
    ) -> None:
        """Read the study's progress. Raises OfferError and OSError."""
        self._folder = folder
        self._spec = spec
        self._fetched_at = fetched_at
        self.files = folder.study(name)
        self.request: Request | None = None
        self.progress = self._saved = self.files.progress()
        if self.progress.state is State.RUNNING:
            self._note(state=State.STARTING)
        self._request_file = self.files.request_file
        self._request_read: tuple[int, int] | None = None
        self._attempts = Attempts()
        self._run: _Run | None = None
        self._announcement: _Announcement | None = None
        self._changed_at: float | None = None
        """When a changed study was offered, for as long as it stays closed."""
        self._callers = Callers(self.files.run.root)

    @property
    def route(self) -> Route | None:
        """The way to the controller, once sites may connect to it."""
        run = self._run
        offered = self.progress.offered
        if run is None or not run.bundles or offered is None or offered.revision != run.revision:
            return None
        return Route(run.port, self._callers) if self._changed_at is None else None

    @property
    def is_starting(self) -> bool:
        """Whether the run has just been started, and does not listen yet or is being offered."""
        run = self._run
        if run is None or (run.bundles and self._announcement is None):
            return False
        return time.monotonic() - run.command.started_at < _TURN_SECONDS

    @property
    def is_removed(self) -> bool:
        """Whether somebody has deleted the study's request."""
        return self.request is not None and not self._request_file.exists()

    def step(self, now: datetime, *, may_start: bool) -> None:
        """Start and stop processes as the request asks. Raises OfferError and OSError, after doing what is possible."""
        try:
            self._read_request()
        finally:
            if (request := self.request) is not None:
                self._follow_run(request, now, may_start=may_start)
                self._follow_announcement(request, now)
                self._save()

    def stop(self) -> bool:
        """Ask all processes to stop, and return whether they have. The next service continues the study."""
        commands = [process.command for process in (self._run, self._announcement) if process]
        for command in commands:
            command.stop()
        return all(command.exit_status() is not None for command in commands)

    def _read_request(self) -> None:
        try:
            stat = self._request_file.stat()
        except FileNotFoundError:  # The first `start` is still copying the project.
            return
        if self._request_read == (stat.st_ino, stat.st_mtime_ns):
            return
        self.request = request = self.files.request()
        self._request_read = stat.st_ino, stat.st_mtime_ns
        if request is None or request.at == self.progress.requested:
            return
        if request.revision != self.progress.revision:
            self._note(revision=request.revision, began=request.at, state=State.STARTING, ending="")
        self._note(requested=request.at, is_announced=False, problem="")

    def _note(self, **changes: object) -> None:
        self.progress = self.progress.model_copy(update=changes)

    def _save(self) -> None:
        if self.progress is not self._saved and self.progress != self._saved:
            self.files.write(self.progress)
        self._saved = self.progress

    # ---- the run

    def _follow_run(self, request: Request, now: datetime, *, may_start: bool) -> None:
        if (run := self._run) is not None:
            if (status := run.command.exit_status()) is not None:
                self._run = None
                self._collect(run, status, request)
            elif request.stopped or run.revision != request.revision or (run.renew_at and now >= run.renew_at):
                # A run renews its certificates when it is started again, and is then offered with the new ones.
                run.command.stop()
            elif not run.bundles:
                self._await_address(run, request)

        if self._run is None and self.progress.state.is_active and not self._has_concluded(request):
            if request.stopped:
                self._note(state=State.STOPPED)
            elif may_start and self._attempts.is_due(("run", request.revision)):
                self._start(request)

    def _start(self, request: Request) -> None:
        files = self.files
        try:
            with socket.create_server((LOOPBACK, 0)) as free:
                port = free.getsockname()[1]
            files.run.address.unlink(missing_ok=True)
            self._callers.forget_all()
            command = Command(self._run_arguments(request, port), files.revision(request.revision), files.log("run"))
        except OSError as error:
            self._fail(request, f"it cannot be started: {error}")
        else:
            self._run = _Run(command, request.revision, port)
            self._note(state=State.STARTING)

    def _run_arguments(self, request: Request, port: int) -> list[str]:
        overrides = self.files.relocated(request.overrides)
        overrides.append(f"security.tls.serverName={self._spec.server_name(self.files.name)}")
        arguments = ["run", FEDERATION, "--json", f"--output={self.files.run.root}"]
        arguments += [f"--listen={LOOPBACK}:{port}", f"--endpoint={self._spec.endpoint}"]
        arguments += [f"--set={override}" for override in overrides]
        if request.key_file:
            arguments.append(f"--key={request.key_file}")
        if RunIdentity.of(self.files.run.root) is not None:
            arguments.append("--resume")
        return arguments

    def _await_address(self, run: _Run, request: Request) -> None:
        folder = self.files.run
        with suppress(OSError, PemError):
            if folder.address.exists():
                run.renew_at = folder.certificates.renewal_time(request.sites)
                bundles = b"".join(folder.bundle(site).read_bytes() for site in request.sites)
                run.bundles = hashlib.sha256(bundles).hexdigest()
                self._note(state=State.RUNNING, problem="")
                return
        if time.monotonic() - run.command.started_at > _START_SECONDS and not run.command.is_stopping:
            run.command.stop()
            self._fail(request, f"its controller has not started within {_START_SECONDS} s")

    def _collect(self, run: _Run, status: int, request: Request) -> None:
        self._attempts.has_run(("run", run.revision), since=run.command.started_at)
        is_expected = run.command.is_stopping or request.stopped or run.revision != request.revision
        if not is_expected and not self._has_concluded(request):
            self._fail(request, run.command.cause(status))

    def _fail(self, request: Request, cause: str) -> None:
        """Schedule another attempt to run the study, or give up."""
        key = ("run", request.revision)
        if self._attempts.is_last(key):
            self._note(state=State.FAILED, ending=cause[:_MAX_MESSAGE], problem="")
        else:
            self._attempts.postpone(key)
            self._note(state=State.STARTING, problem=cause[:_MAX_MESSAGE])

    def _has_concluded(self, request: Request) -> bool:
        """Note the result and return True if this revision has run to its end, also while no service was there."""
        with suppress(RunFolderError, SummaryError):
            origin = Origin.read(self.files.run)
            # An earlier revision may have left a summary, which a run removes before it stores its origin.
            if origin is not None and origin.project.name == str(request.revision):
                record = read_record(self.files.run.summary)
                if record.final:
                    is_complete = record.document.state is FederationState.COMPLETE
                    state = State.COMPLETE if is_complete else State.FAILED
                    self._note(state=state, ending=record.ending[:_MAX_MESSAGE], problem="")
                    if is_complete:
                        self._withdraw_from_absent(request, record.document)
                    return True
        return False

    # ---- the offer

    def _withdraw_from_absent(self, request: Request, final: FederationDocument) -> None:
        """Withdraw a complete study from the sites that its controller has not seen, which would wait for it."""
        seen = {each.group for each in (*final.learners, *final.evaluators) if each.last_seen or each.connected}
        run = RunIdentity.of(self.files.run.root)
        cards = read_cards(self._folder.sites)
        for site in (cards.keys() & request.sites) - seen:
            inbox = Inbox(str(self._folder.inbox), site)
            for offered in inbox.ids(study_id(run.federation, run.uid)) if run else ():
                withdrawal = Withdrawal(withdrawn=offered, site=site, issued=datetime.now(UTC))
                sealed = seal(withdrawal, read_signing_key(self._folder.signing_key), cards[site].key)
                inbox.put(offered, sealed)

    def _follow_announcement(self, request: Request, now: datetime) -> None:
        if (announcement := self._announcement) is not None:
            if (status := announcement.command.exit_status()) is not None:
                self._announcement = None
                self._collect_announcement(announcement, status, request)
            elif time.monotonic() - announcement.command.started_at > _START_SECONDS:
                announcement.command.stop()
        elif self._attempts.is_due(("offer", request.at)):
            try:
                self._announce_if_due(request, now)
            except (OfferError, OSError) as error:
                self._postpone_announcement(request, str(error))
        if self._changed_at is not None and self._have_sites_stopped(request, self._changed_at):
            self._changed_at = None

    def _announce_if_due(self, request: Request, now: datetime) -> None:
        run = self._run
        if request.stopped:
            if self.progress.is_announced:
                return
            if any(Inbox(str(self._folder.inbox), site).ids(self.files.name) for site in request.sites):
                self._announce(request, ["--withdraw"], None)
            else:
                self.files.log("offer").unlink(missing_ok=True)
                self._note(is_announced=True)
        elif run is not None and run.bundles and not run.command.is_stopping:
            earlier = self.progress.offered
            if not self.progress.is_announced or earlier is None or earlier.bundles != run.bundles:
                offered = Offered(revision=run.revision, bundles=run.bundles, expires=now + timedelta(request.days))
                options = [f"--days={request.days}", *(f"--include={path}" for path in self._included(request))]
                self._announce(request, options, offered)

    def _included(self, request: Request) -> list[str]:
        """Return the files to offer beside the study's own. An offer that sites have approved must lose none."""
        if request.lists_files:
            return request.include
        root = self.files.revision(request.revision).resolve()
        unlisted = (path for path, reason in Listing.of(root, None).reasons.items() if reason is Reason.NOT_LISTED)
        return [*request.include, *(str(path.relative_to(root)) for path in unlisted if not has_records(path))]

    def _announce(self, request: Request, options: list[str], offered: Offered | None) -> None:
        folder = self._folder
        places = [f"--sites={folder.sites}", f"--sign={folder.signing_key}", f"--to={folder.inbox}"]
        arguments = ["offer", str(self.files.run.root), *places, *options]
        command = Command(arguments, self.files.revision(request.revision), self.files.log("offer"))
        self._announcement = _Announcement(command, request.at, offered)

    def _collect_announcement(self, announcement: _Announcement, status: int, request: Request) -> None:
        is_current = announcement.requested == request.at
        if status != 0:
            # A run that has just ended cannot be offered, and need not be.
            if is_current and (request.stopped or self._run is not None):
                self._postpone_announcement(request, announcement.command.cause(status))
            return
        if (offered := announcement.offered) is not None:
            earlier = self.progress.offered
            if earlier is not None and earlier.revision != offered.revision:
                self._changed_at = announcement.command.started_at
            self._note(offered=offered)
        self._note(is_announced=is_current)
        if self.progress.state is not State.STARTING:
            self._note(problem="")

    def _postpone_announcement(self, request: Request, cause: str) -> None:
        self._attempts.postpone(("offer", request.at))
        self._note(problem=f"it cannot be {'withdrawn' if request.stopped else 'offered'}: {cause}"[:_MAX_MESSAGE])

    def _have_sites_stopped(self, request: Request, changed_at: float) -> bool:
        """Return whether the sites know of a changed offer. Until then, they would go on with the earlier code."""
        now = time.monotonic()
        fetches = (self._fetched_at(site, self.files.name) for site in request.sites)
        return now - changed_at > _FETCH_SECONDS or all(changed_at < at < now - _SITE_STOP_SECONDS for at in fetches)
