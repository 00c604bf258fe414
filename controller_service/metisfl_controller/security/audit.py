"""The audit trail: learners that joined, certificates that were issued, and requests that were refused. Entries are
logged immediately, and stored in the database soon after."""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from metisfl.logs import ContextLogger
from metisfl_controller.clock import Clock
from metisfl_controller.state.records import StateError

MAX_WORDS = 500
MAX_WAITING = 5_000
"""Maximum number of entries between two writes. If there are more, the oldest are only logged."""

WRITE_SECONDS = 1.0


class Action(StrEnum):
    ENROLLED = "Enrolled"
    RENEWED = "Renewed"
    READMITTED = "Readmitted"
    ENROLMENT_REFUSED = "EnrolmentRefused"
    JOINED = "Joined"
    JOIN_REFUSED = "JoinRefused"
    CALL_REFUSED = "CallRefused"
    REVOKED = "Revoked"

    @property
    def refusal(self) -> bool:
        return self.value.endswith("Refused")


@dataclass(frozen=True)
class AuditEntry:
    """An entry of the audit trail. `at` is in seconds since the epoch, and `peer` is the address of the client."""

    at: float
    action: str
    learner: str
    peer: str
    detail: str


class Audit:
    """Logs entries, and stores them with `write`, which blocks, may raise StateError, and is called in a thread.

    `caller` returns the address of the client behind a peer, which may be a router.
    """

    def __init__(
        self,
        write: Callable[[list[AuditEntry]], None],
        clock: Clock,
        log: ContextLogger,
        caller: Callable[[str], str] = str,
    ) -> None:
        self._caller = caller
        self._has_entries = asyncio.Event()
        self._write = write
        self._clock = clock
        self._log = log.bind(event="audit")
        self._waiting: deque[AuditEntry] = deque(maxlen=MAX_WAITING)
        self._failing = False

    def record(self, action: Action, learner: str, peer: str, detail: str = "") -> None:
        """Log an entry now, and queue it for the database. Long texts are shortened."""
        entry = AuditEntry(
            at=self._clock(),
            action=action,
            learner=_printable(learner[:80]),
            peer=self._caller(peer)[:200],
            detail=_printable(detail[:MAX_WORDS]),
        )
        self._waiting.append(entry)
        self._has_entries.set()

        log = self._log.warning if action.refusal else self._log.info
        log(
            "audit: %s %s",
            action,
            entry.learner,
            extra={"action": str(action), "learner": entry.learner, "peer": entry.peer, "detail": entry.detail},
        )

    async def run(self) -> None:
        """Store new entries until cancelled."""
        while True:
            await self._has_entries.wait()
            await asyncio.sleep(WRITE_SECONDS)
            await self.flush()
            if not self._waiting:
                self._has_entries.clear()

    async def flush(self) -> None:
        """Store waiting entries. If the disk fails, they are kept, and the error is logged once."""
        entries = list(self._waiting)
        self._waiting.clear()
        if not entries:
            return
        try:
            await asyncio.to_thread(self._write, entries)
        except StateError as error:
            if not self._failing:
                self._log.warning("the audit trail cannot be written, retrying: %s", error)
            self._failing = True

            # Put the entries back in front of those that were recorded during the write.
            newer_entries = list(self._waiting)
            self._waiting.clear()
            self._waiting.extend([*entries, *newer_entries])
        else:
            self._failing = False


def _printable(text: str) -> str:
    """Replace unprintable characters. Some of the text comes from clients, which must not be able to write log lines of
    their own."""
    return "".join(character if character.isprintable() else "?" for character in text)
