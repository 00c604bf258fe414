"""What `LearnerContext.table` does. This module imports neither pandas nor pydantic, so other learners start faster."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from metisfl.host.extras import TABLES, lacking
from metisfl_learner.pending_warnings import Warn
from metisfl_learner.tables.options import FileOptions

if TYPE_CHECKING:
    from metisfl_learner.tables.table import Table


@dataclass(eq=False)
class TableAccess:
    """The federation's table for one instance of a learner."""

    declaration: str = ""
    """`spec.table` as JSON; empty if it is not set."""

    def read(self, source: Any, held_out: float, options: FileOptions, log: Callable[[str], None], warn: Warn) -> Table:
        """See `LearnerContext.table`."""
        if not self.declaration:
            raise ValueError("context.table() requires spec.table; `metisfl table schema FILE` drafts it")
        if not 0 <= held_out <= 1:
            raise ValueError(f"held_out is {held_out}; it must be a fraction from 0 to 1")
        if problem := lacking("tables", *TABLES):
            raise ImportError(f"context.table() {problem}")
        from metisfl.spec.table import TableSpec
        from metisfl.tables.preparation import Preparation
        from metisfl_learner.tables.reading import read_rows
        from metisfl_learner.tables.table import Split, Table

        table = TableSpec.model_validate_json(self.declaration)
        split = Split.of(read_rows(source, table.columns, options, log), table, held_out)
        split.report_missing(table, log, warn)
        return Table(split, Preparation.of(table))
