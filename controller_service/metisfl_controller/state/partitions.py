"""Stores how the data is divided among the learners, so that a later start notices if rows have moved."""

import sqlite3
from pathlib import Path

from metisfl.federation.partitions import EARLIER_PLAN, PartitionPlan
from metisfl.federation.sources import Division, division_text, parse_division
from metisfl_controller.state.inspection import RESTORE
from metisfl_controller.state.records import StateError


class PartitionTables:
    """The tables `partition_plan` and `source_division`. All methods block."""

    def __init__(self, database: sqlite3.Connection, directory: Path) -> None:
        self._database = database
        self._directory = directory

    def plan(self) -> PartitionPlan | None:
        """Return the plan that was recorded last, if any. Earlier releases kept it in a file. Raises StateError."""
        row = self._database.execute("SELECT plan FROM partition_plan").fetchone()

        # If there is a row, the file is only named in the error.
        file = self._directory / (EARLIER_PLAN if row is None else "history.sqlite")
        try:
            text = file.read_text(encoding="utf-8") if row is None else str(row[0])
            return PartitionPlan.parse(text)
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise StateError(f"cannot use {file}: {error}; {RESTORE}") from error

    def division(self) -> Division | None:
        """Return the division that was recorded last, or None for an earlier release's history. Raises StateError."""
        row = self._database.execute("SELECT division FROM source_division").fetchone()
        if row is None:
            return None
        try:
            return parse_division(str(row[0]))
        except (TypeError, ValueError) as error:
            raise StateError(f"cannot use {self._directory / 'history.sqlite'}: {error}; {RESTORE}") from error

    def record(self, plan: PartitionPlan, division: Division) -> None:
        self._database.execute("INSERT OR REPLACE INTO source_division VALUES (1, ?)", (division_text(division),))
        self._database.execute("INSERT OR REPLACE INTO partition_plan (id, plan) VALUES (1, ?)", (plan.text(),))
