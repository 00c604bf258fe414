"""`metisfl coordinator serve`: keeps the studies running, routes their connections, and notifies."""

import logging
import os
import threading
import time
from collections import defaultdict
from datetime import UTC, datetime, timedelta

import httpx

from metisfl.api.transport import http_client
from metisfl_controller.open_files import raise_limit
from metisfl_coordinator import events
from metisfl_coordinator.attendance import attendance, document_of, members_of
from metisfl_coordinator.folder import Attendance, CoordinatorFolder, Progress, Request, State, StudyFolder
from metisfl_coordinator.inbox_server import InboxServer
from metisfl_coordinator.router import Route, Router
from metisfl_coordinator.supervision import SupervisedStudy
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon.problems import Problems
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.format.keys import read_signing_key
from metisfl_site.offers.format.offer import Wait, Waits, seal, study_id
from metisfl_site.offers.settings import read_cards
from metisfl_site.offers.text.summary import escaped

_log = logging.getLogger(__name__)

_TICK_SECONDS = 1.0
_BUSY_TICK_SECONDS = 0.1
"""The interval while a command waits for the service."""

_RESPONSE_SECONDS = 5

_STARTING_AT_ONCE = max(2, os.cpu_count() or 1)
"""If all studies started together after a reboot, each would take so long that it could miss its deadline."""


class Service:
    """Runs a coordinator's studies. All that must survive this process is in the coordinator's folder."""

    def __init__(self, folder: CoordinatorFolder) -> None:
        """Read the settings. Raises OfferError."""
        self._folder = folder
        self._spec = self._spec_at_start = folder.settings()
        self._settings_read: bytes | None = None
        self._problems = Problems(folder.root, "coordinator")
        self._inbox = InboxServer(folder, self._spec.host)
        self._studies: dict[str, SupervisedStudy] = {}
        self._final_attendance: dict[str, tuple[Progress, Attendance]] = {}
        self._published: dict[str, Waits] = {}

    def run(self, stop: threading.Event) -> None:
        """Serve until `stop` is set, and return when all studies have stopped. Raises OfferError and OSError."""
        raise_limit()
        with self._inbox.running():
            self._inbox.update_certificate(self._spec.certificate, datetime.now(UTC))
            router = self._listen()
            with router.running() as routing:
                _log.info("serving %s; the inbox is %s", self._spec.endpoint, self._spec.inbox_url)
                # In a thread, so that neither a slow controller nor `spec.notify` delays the supervision.
                threading.Thread(target=self._poll, args=(stop,), daemon=True).start()
                try:
                    while routing.is_alive() and not stop.is_set():
                        self.step()
                        router.routes = self._routes()
                        time.sleep(_BUSY_TICK_SECONDS if self._is_busy else _TICK_SECONDS)
                finally:
                    self._stop_studies()
        if not stop.is_set():
            raise OfferError("the router has failed; see the messages above")

    def _listen(self) -> Router:
        host, port = self._spec.listen_address
        try:
            return Router(host, port)
        except OSError as error:
            advice = "set another spec.listen in coordinator.yaml"
            if isinstance(error, PermissionError):
                advice = f"run the service with the unit of `metisfl coordinator unit`, or {advice}"
            raise OfferError(f"cannot listen on port {port} of {host}: {error.strerror}; {advice}") from error

    def _stop_studies(self) -> None:
        running = list(self._studies.values())
        while running := [study for study in running if not study.stop()]:
            time.sleep(_BUSY_TICK_SECONDS)

    @property
    def _is_busy(self) -> bool:
        current = (study.progress for study in self._studies.values() if study.request)
        return any(each.state.is_active and not each.is_announced and not each.problem for each in current)

    def step(self) -> None:
        """Start and stop processes so that they match the requests. No study's problem affects another one."""
        with self._problems.reporting("the folder projects"):
            for name in sorted({*self._folder.names()} - self._studies.keys()):
                with self._problems.reporting(f"the study {name}"):
                    self._studies[name] = SupervisedStudy(
                        self._folder, name, self._spec_at_start, self._inbox.fetched_at
                    )
        now = datetime.now(UTC)
        starting = {name for name, study in self._studies.items() if study.is_starting}
        # The latest request comes first, because its command may be waiting for the answer.
        for study in sorted(self._studies.values(), key=lambda each: each.progress.requested or now, reverse=True):
            name, earlier = study.files.name, study.progress
            with self._problems.reporting(f"the study {name}", Exception):
                if study.is_removed:
                    if study.stop():
                        del self._studies[name]
                    continue
                study.step(now, may_start=len(starting) < _STARTING_AT_ONCE)
                if study.is_starting:
                    starting.add(name)
                progress = study.progress
                if progress.state is not earlier.state:
                    _log.info("%s", escaped(": ".join(filter(None, [name, progress.state, progress.ending]))))
                if progress.problem:
                    raise OfferError(progress.problem)

    def _routes(self) -> dict[str, Route]:
        spec = self._spec_at_start
        routes = {spec.server_name(name): route for name, study in self._studies.items() if (route := study.route)}
        return routes | {spec.inbox_name: Route(self._inbox.port)}

    # ---- observing and notifying

    def _poll(self, stop: threading.Event) -> None:
        with http_client(_RESPONSE_SECONDS, keep_alive=False) as connections:
            while True:
                with self._problems.reporting("the events", Exception):
                    self.attend(connections)
                if stop.wait(self._spec.poll_seconds):
                    return

    def attend(self, connections: httpx.Client) -> None:
        """Apply changed settings, find out what has happened, and tell the coordinator and the sites."""
        now = datetime.now(UTC)
        with self._problems.reporting("coordinator.yaml"):
            self._read_settings()
        spec = self._spec
        with self._problems.reporting("the certificate of the inbox"):
            self._inbox.update_certificate(spec.certificate, now)

        due = list(events.of_certificate(self._inbox.expires, now))
        waits: defaultdict[str, dict[str, Wait]] = defaultdict(dict)
        for name, study in self._studies.copy().items():
            request, progress = study.request, study.progress
            if request is None:
                continue
            with self._problems.reporting(f"the attendance of {name}", Exception):
                found = self._observe(study.files, request, progress, connections)
                due += events.of_study(name, request, progress, found, timedelta(seconds=spec.wait_seconds), now)
                for site in request.sites:
                    waits[site] |= _wait_seen_by(site, study.files, found)

        with self._problems.reporting("the inbox"):
            self._publish(waits)
        with self._problems.reporting("spec.notify"):
            self._problems.deliver(spec.host, spec.notify, spec.poll_seconds)
            events.deliver(due, spec, self._folder.root)

    def _read_settings(self) -> None:
        """Read coordinator.yaml if it has changed. While it is invalid, the last valid settings apply."""
        content = self._folder.settings_file.read_bytes()
        if content != self._settings_read:
            self._spec = self._folder.settings()
            self._settings_read = content
        if (self._spec.endpoint, self._spec.listen) != (self._spec_at_start.endpoint, self._spec_at_start.listen):
            raise OfferError("spec.endpoint or spec.listen has changed; restart the service to apply that")

    def _observe(
        self, files: StudyFolder, request: Request, progress: Progress, connections: httpx.Client
    ) -> Attendance:
        """Return a study's attendance, and store it if it has changed. Raises OfferError and OSError."""
        if (final := self._final_attendance.get(files.name)) is not None and final[0] == progress:
            return final[1]
        earlier = files.attendance()
        document = document_of(files.run, connections) if progress.state is State.RUNNING else None
        members = members_of(files.run)
        if progress.state.is_active and (document is None or members is None):
            return earlier  # A restart does not end a wait.
        found = attendance(request, document, members or {}, earlier, datetime.now(UTC))
        if found != earlier:
            with self._problems.reporting(f"the files of {files.name}"):
                files.write(found)
                earlier = found
        if not progress.state.is_active and found == earlier:
            self._final_attendance[files.name] = progress, found
        # What could not be stored would get another time at each poll, and so be sent again and again.
        return earlier

    def _publish(self, waits: dict[str, dict[str, Wait]]) -> None:
        """Tell each site through the inbox which of its studies wait for others. Raises OfferError and OSError."""
        current = {site: Waits(studies=studies) for site, studies in waits.items()}
        changed = {site: content for site, content in current.items() if content != self._published.get(site)}
        if not changed:
            return
        cards = read_cards(self._folder.sites)
        key = read_signing_key(self._folder.signing_key)
        for site, content in changed.items():
            if site in cards:
                Inbox(str(self._folder.inbox), site).put_waits(seal(content, key, cards[site].key))
            self._published[site] = content


def _wait_seen_by(site: str, files: StudyFolder, found: Attendance) -> dict[str, Wait]:
    """Return a study's wait for the other sites by its id, or nothing if it waits for none of them."""
    times = [since for other, since in found.awaited.items() if other != site]
    if not times or (run := RunIdentity.of(files.run.root)) is None:
        return {}
    return {study_id(run.federation, run.uid): Wait(sites=len(times), since=min(times))}
