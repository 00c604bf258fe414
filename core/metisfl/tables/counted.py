"""The values that one learner adds to the statistics."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import Columns, is_missing

_SAMPLE_ROWS = 1000


@dataclass(frozen=True, eq=False)
class Counted:
    """The rows that a learner counts.

    `rows` are indices into `columns`. `persons` identifies the person of each row of `columns`, if there are any.
    """

    table: TableSpec
    columns: Columns
    rows: NDArray[np.intp]
    persons: NDArray[Any] | None = None
    excluded: Sequence[int] = ()
    """The rows and persons that each criterion has excluded, as `metisfl.tables.flow.counts` returns them."""
    _values: dict[str, NDArray[Any]] = field(default_factory=dict, init=False, repr=False)
    _sorted: dict[str, NDArray[Any]] = field(default_factory=dict, init=False, repr=False)

    @property
    def size(self) -> int:
        """The number of rows; 0 if they are too few for any column, because the total would reveal it."""
        return len(self.rows) if self._are_enough(self.rows) else 0

    def values(self, name: str) -> NDArray[Any]:
        """Return a column's values that are not missing, or none if they are so few that a sum could reveal them."""
        if name not in self._values:
            values = self.columns[name].take(self.rows)
            present = ~is_missing(values)
            values = values if present.all() else values[present]

            are_enough = len(values) >= self.table.min_count and (
                self.persons is None or self._are_enough(self.rows[present])
            )
            self._values[name] = values if are_enough else values[:0]
        return self._values[name]

    def sorted_values(self, name: str) -> NDArray[Any]:
        """`values` in ascending order."""
        if name not in self._sorted:
            self._sorted[name] = np.sort(self.values(name))
            del self._values[name]  # Later questions rarely need both, and they take much memory.
        return self._sorted[name]

    def _are_enough(self, rows: NDArray[np.intp]) -> bool:
        """Return whether these rows belong to at least `minCount` persons. Without persons, each row counts as one."""
        if self.persons is None:
            return len(rows) >= self.table.min_count
        # The first rows usually have enough persons, which saves sorting all of them.
        subsets = (rows[:_SAMPLE_ROWS], rows)
        return any(len(np.unique(self.persons[subset])) >= self.table.min_count for subset in subsets)
