"""Tells the steward or the coordinator of each problem of their service that lasts, and of its end.

These events do not pass through the journal, because a damaged journal and a full disk are such problems. They name
only the subject of a problem, because its message can quote site.yaml or an offer.
"""

import logging
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal, NamedTuple

from pydantic import ValidationError

from metisfl.host.files import write_private
from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon import notifying
from metisfl_site.offers.text.summary import escaped

FILE = "problems.json"

_log = logging.getLogger(__name__)

_LASTING_POLLS = 3
_MAX_WAIT_SECONDS = 300
_START = "the start of the service"


class _Stored(SpecModel):
    """`site` and `notify` are from the last valid settings. `lasting` has the messages by their subjects."""

    site: str = ""
    notify: list[str] = []
    lasting: dict[str, str] = {}
    told: list[str] = []


class _Problem(NamedTuple):
    message: str
    since: float


class Problems:
    """The current problems of the service in the folder `root`. Any thread may note problems, but only one deliver."""

    def __init__(self, root: Path, service: Literal["site", "coordinator"] = "site") -> None:
        self._root = root
        self._service = service
        self._said: dict[str, str] = {}
        self._began = time.monotonic()
        self._current: dict[str, _Problem] = {}
        self._stored = _Stored()
        with suppress(OSError, ValidationError):
            self._stored = _Stored.model_validate_json((root / FILE).read_bytes())

    def note(self, subject: str, message: str, patience: float = 0) -> None:
        """Record that a problem exists.

        `patience` adds seconds to the time after which it is reported.
        """
        earlier = self._current.get(subject)
        self._current[subject] = _Problem(message, earlier.since if earlier else time.monotonic() + patience)

    def clear(self, subject: str) -> None:
        self._current.pop(subject, None)

    @contextmanager
    def reporting(self, subject: str, *more: type[Exception]) -> Iterator[None]:
        """Catch the block's errors, so that a problem with one study or file stops nothing else.

        OfferError, OSError and the types in `more` are logged once, and reported if they last.
        """
        caught: tuple[type[Exception], ...] = (OfferError, OSError, *more)
        try:
            yield
        except caught as error:
            self.log_if_changed(subject, f"{subject}: {error}", logging.WARNING)
            self.note(subject, str(error))
        else:
            self.clear(subject)
            self._said.pop(subject, None)

    def log_if_changed(self, subject: str, line: str, level: int) -> None:
        if self._said.get(subject) != line:
            self._said[subject] = line
            _log.log(level, "%s", escaped(line))

    def lines(self) -> list[str]:
        """The lasting problems, as the service has last stored them."""
        return [f"{subject}: {message}" for subject, message in self._stored.lasting.items()]

    def deliver(self, name: str, notify: Sequence[str], poll_seconds: float) -> None:
        """Give the command `notify` the lasting problems of the service with this name, and their ends.

        Raises OfferError and OSError if `spec.notify` fails. The next call then tries again.
        """
        current = self._current.copy()
        lasting_seconds = min(_LASTING_POLLS * poll_seconds, _MAX_WAIT_SECONDS)
        threshold = time.monotonic() - lasting_seconds
        lasting = {subject: problem.message for subject, problem in current.items() if problem.since <= threshold}
        self._store(site=name, notify=list(notify), lasting=lasting)
        for subject in lasting:
            self._tell(subject, f"metisfl {self._service} list")
        # Report problems as resolved only after the service has run long enough to meet those that still exist.
        if self._began <= threshold:
            for subject in sorted(set(self._stored.told) - current.keys()):
                self._send("resolved", subject, f"the problem with {subject} is resolved")
                self._store(told=[other for other in self._stored.told if other != subject])

    def deliver_failed_start(self) -> None:
        """Report that the service has failed to start.

        This is sent once, however often systemd tries again.
        """
        with suppress(OfferError, OSError):
            self._tell(_START, "the service's log")

    def _tell(self, subject: str, source: str) -> None:
        """Report a problem, unless that has been done. `source` says where to find the details."""
        if self._stored.notify and subject not in self._stored.told:
            self._send("problem", subject, f"there is a lasting problem with {subject}; see: {source}")
            self._store(told=[*self._stored.told, subject])

    def _send(self, kind: str, subject: str, text: str) -> None:
        name = self._stored.site
        sender: dict[str, str] = {"site": name, "dataset": ""} if self._service == "site" else {self._service: name}
        now = datetime.now(UTC).isoformat(timespec="seconds")
        event = {"event": kind, **sender, "subject": subject, "time": now, "text": f"{name}: {text}"}
        if self._stored.notify:
            notifying.send(self._stored.notify, event, self._root)

    def _store(self, **changes: object) -> None:
        """Change fields of the stored state, and write it if it differs. A failed write is ignored."""
        earlier = self._stored
        self._stored = self._stored.model_copy(update=changes)
        if self._stored != earlier:
            with suppress(OSError):
                write_private(self._root / FILE, self._stored.model_dump_json().encode())
