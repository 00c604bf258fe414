"""Tells the steward of each problem of the service that lasts, and of its end.

These events do not pass through the journal, because a damaged journal and a full disk are such problems. They name
only the subject of a problem, because its message can quote site.yaml or an offer.
"""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple

from pydantic import ValidationError

from metisfl.host.files import write_private
from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.serving import notices
from metisfl_site.offers.settings import Site

FILE = "problems.json"

_LASTING_POLLS = 3
_MAX_WAIT_SECONDS = 300
_START = "the start of the service"


class _Stored(SpecModel):
    """`site` and `notify` are those of the last valid site.yaml. `lasting` has the messages by their subjects."""

    site: str = ""
    notify: list[str] = []
    lasting: dict[str, str] = {}
    told: list[str] = []


class _Problem(NamedTuple):
    message: str
    since: float


class Problems:
    """The service's current problems. Any thread may call `note` and `clear`, but only one the other methods."""

    def __init__(self, folder: SiteFolder) -> None:
        self._folder = folder
        self._began = time.monotonic()
        self._current: dict[str, _Problem] = {}
        self._stored = _Stored()
        with suppress(OSError, ValidationError):
            self._stored = _Stored.model_validate_json((folder.root / FILE).read_bytes())

    def note(self, subject: str, message: str, patience: float = 0) -> None:
        """Record that a problem exists.

        `patience` adds seconds to the time after which the steward is told about it.
        """
        earlier = self._current.get(subject)
        self._current[subject] = _Problem(message, earlier.since if earlier else time.monotonic() + patience)

    def clear(self, subject: str) -> None:
        self._current.pop(subject, None)

    def lines(self) -> list[str]:
        """The lasting problems, as the service has last stored them."""
        return [f"{subject}: {message}" for subject, message in self._stored.lasting.items()]

    def deliver(self, site: Site) -> None:
        """Tell the steward of lasting problems and of their ends.

        Raises OfferError and OSError if `spec.notify` fails. The next call then tries again.
        """
        current = self._current.copy()
        lasting_seconds = min(_LASTING_POLLS * site.spec.poll_seconds, _MAX_WAIT_SECONDS)
        threshold = time.monotonic() - lasting_seconds
        lasting = {subject: problem.message for subject, problem in current.items() if problem.since <= threshold}
        self._store(site=site.metadata.name, notify=site.spec.notify, lasting=lasting)
        for subject in lasting:
            self._tell(subject, "metisfl site list")
        # Report problems as resolved only after the service has run long enough to meet those that still exist.
        if self._began <= threshold:
            for subject in sorted(set(self._stored.told) - current.keys()):
                self._send("resolved", subject, f"the problem with {subject} is resolved")
                self._store(told=[other for other in self._stored.told if other != subject])

    def deliver_failed_start(self) -> None:
        """Tell the steward that the service has failed to start.

        This is sent once, however often systemd tries again.
        """
        with suppress(OfferError, OSError):
            self._tell(_START, "the service's log")

    def _tell(self, subject: str, source: str) -> None:
        """Notify the steward of a problem, unless that has been done. `source` says where to find the details."""
        if self._stored.notify and subject not in self._stored.told:
            self._send("problem", subject, f"there is a lasting problem with {subject}; see: {source}")
            self._store(told=[*self._stored.told, subject])

    def _send(self, kind: str, subject: str, text: str) -> None:
        site = self._stored.site
        now = datetime.now(UTC).isoformat(timespec="seconds")
        event = {"event": kind, "site": site, "dataset": "", "subject": subject, "time": now, "text": f"{site}: {text}"}
        if self._stored.notify:
            notices.send(self._stored.notify, event, self._folder)

    def _store(self, **changes: object) -> None:
        """Change fields of the stored state, and write it if it differs. A failed write is ignored."""
        earlier = self._stored
        self._stored = self._stored.model_copy(update=changes)
        if self._stored != earlier:
            with suppress(OSError):
                write_private(self._folder.root / FILE, self._stored.model_dump_json().encode())
