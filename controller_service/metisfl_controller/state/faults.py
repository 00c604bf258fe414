"""The tables with the fault that has stopped a run, and with the faults that its spec accepts."""

import sqlite3
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from metisfl.api import FederationState
from metisfl.faults import Fault, RunFaults, fault_in
from metisfl_controller.state.database import temporary_copy, transaction


def stored_faults(directory: Path) -> RunFaults:
    """Read the faults in a state directory of any release, without changing it. Raises sqlite3.Error."""
    with closing(temporary_copy(directory)) as history:
        return FaultTables(history).read()


class FaultTables:
    """Reads and records a run's faults. Its methods raise sqlite3.Error."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def read(self) -> RunFaults:
        warned = [reason for (reason,) in self._database.execute("SELECT reason FROM warnings")]
        return RunFaults.of(self.stopped_by(), self._accepted(), warned)

    def stopped_by(self) -> Fault | None:
        """Return the fault that has stopped the run. Release 0.11.0 has named it only in the outcome's message."""
        database = self._database
        # A row about another end is outdated: after a rollback, release 0.11.0 continues a run without removing it.
        row = database.execute(
            "SELECT fault FROM stopped_by JOIN federation ON stopped_by.completed_at IS federation.completed_at"
        ).fetchone()
        if row is not None:
            return Fault(row[0]) if row[0] in Fault else None
        row = database.execute("SELECT message FROM federation WHERE state = ?", (FederationState.FAILED,)).fetchone()
        return fault_in(str(row[0])) if row else None

    def record_stop(self, fault: Fault | None) -> None:
        """Record which fault, if any, is the cause of the stored outcome. Without one, it has stopped the processes."""
        self._database.execute(
            "INSERT OR REPLACE INTO stopped_by (id, fault, completed_at) SELECT 1, ?, completed_at FROM federation",
            (fault,),
        )

    def forget_stop(self) -> None:
        self._database.execute("DELETE FROM stopped_by")

    def record_accepted(self, faults: Iterable[Fault] | None) -> None:
        """Record `spec.accept`, because an archive has no spec."""
        accepted = set(faults or ())
        if accepted == self._accepted():
            return
        with transaction(self._database):
            self._database.execute("DELETE FROM accepted_faults")
            self._database.executemany("INSERT INTO accepted_faults VALUES (?)", [(each,) for each in sorted(accepted)])

    def _accepted(self) -> set[str]:
        return {fault for (fault,) in self._database.execute("SELECT fault FROM accepted_faults")}
