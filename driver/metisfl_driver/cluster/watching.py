"""Follows a federation until it ends, on any display of `metisfl.display`."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Protocol

from metisfl.api import FederationDocument, RoundDocument
from metisfl.api.rounds import RoundLog
from metisfl.display.warnings import NewWarnings
from metisfl.federation.default_masks import as_running
from metisfl_driver.cluster import controller, federations
from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.formatting import (
    condition,
    has_ended,
    holds,
    is_current,
    main_condition,
    route_problem,
    state_loss,
    warnings,
)
from metisfl_driver.display.interface import Display, Snapshot

POLL_SECONDS = 1.0
PATIENCE_SECONDS = 60.0
"""How long the API server may be unreachable while a federation is followed."""
FIRST_STATUS_SECONDS = 10.0
"""How long a federation may have no status before the user is told. A new federation has none."""


class FederationReader(Protocol):
    """Reads the state of a federation. All methods raise ClusterError."""

    def federation(self) -> Json: ...

    def progress(self) -> FederationDocument: ...

    def rounds(self, after: int, limit: int) -> Sequence[RoundDocument]: ...


@dataclass(frozen=True)
class ClusterSource:
    """Implements `FederationReader` for a Federation in a cluster."""

    cluster: Cluster
    name: str

    def federation(self) -> Json:
        return federations.federation(self.cluster, self.name)

    def progress(self) -> FederationDocument:
        return controller.progress(self.cluster, self.name)

    def rounds(self, after: int, limit: int) -> list[RoundDocument]:
        with controller.client(self.cluster, self.name) as client:
            return client.rounds(after, limit)


@dataclass
class Watch:
    """Polls a federation and shows its progress. Tests replace `sleep` and `monotonic`."""

    source: FederationReader
    display: Display
    sleep: Callable[[float], None] = time.sleep
    monotonic: Callable[[], float] = time.monotonic
    _last_message: str = ""
    _log: RoundLog = field(default_factory=RoundLog)
    _warnings: NewWarnings = field(default_factory=NewWarnings)

    def run(self, seconds: float | None = None) -> Json:
        """Show the federation's progress until it is Complete or Failed, and return its Federation object.

        Raises ClusterError, SpecError, and TimeoutError after `seconds`.
        """
        federation = self.source.federation()
        self.display.open(as_running(federation), "")
        began = self.monotonic()
        last_answer_at = began
        while True:
            if (loss := state_loss(federation)) and is_current(federation):
                raise ClusterError(loss)
            if "status" in federation or self.monotonic() - began >= FIRST_STATUS_SECONDS:
                self._show(federation)
            if has_ended(federation):
                return federation
            if seconds is not None and self.monotonic() - began >= seconds:
                raise TimeoutError(
                    f"the federation has not ended within {seconds:g} s: {_progress_message(federation)}"
                )

            self.sleep(POLL_SECONDS)
            try:
                federation = self.source.federation()
                last_answer_at = self.monotonic()
            except ClusterError as error:
                if self.monotonic() - last_answer_at > PATIENCE_SECONDS:
                    raise
                self._note(str(error))

    def remaining_warnings(self, found: Json) -> list[str]:
        """The lines of the Federation's condition Warnings that `run` has not shown."""
        shown_endings = tuple(f": {warning.message}" for warning in self._warnings.shown)
        return [line for line in warnings(found) if not line.endswith(shown_endings)]

    def _show(self, found: Json) -> None:
        """Show the controller's progress and new warnings, or else why the controller cannot be asked."""
        if not holds(found, "ControllerAvailable"):
            # The caller prints the ending. One from before the last edit may no longer hold.
            if not (holds(found, "Complete") or holds(found, "Failed")):
                self._note(main_condition(found))
            elif not is_current(found):
                self._note("waiting for the operator to see the last change")
            return
        try:
            document = self.source.progress()
            rounds = self._log.follow(document, self.source.rounds)
        except ClusterError as error:
            if not has_ended(found):  # After the end, the operator may have removed the controller.
                self._note(str(error))
            return

        self.display.update(Snapshot(document, rounds, {}, datetime.now(UTC)))
        for line in self._warnings.note_lines(document.notes):
            self.display.note(line)
        if not document.state.final:  # The caller prints the final list.
            for line in self._warnings.lines(document.warnings):
                self.display.note(line)
        if condition(found, "Progressing").get("status") == "False" and not document.state.final:
            # The controller knows nothing of pods that cannot start.
            self._note(main_condition(found))
        elif problem := route_problem(found):
            self._note(problem)
        else:
            self._last_message = ""

    def _note(self, text: str) -> None:
        """Show a note, unless it repeats the last one."""
        if text != self._last_message:
            self._last_message = text
            self.display.note(text)


def _progress_message(found: Json) -> str:
    return str(condition(found, "Progressing").get("message") or main_condition(found))
