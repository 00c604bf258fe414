"""The persons and the subgroups of a learner's held-out examples, which the intervals of its metrics need."""

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import numpy as np

from metisfl.metrics.validation import Outcomes

if TYPE_CHECKING:
    from metisfl_learner.tables.table import Table


@dataclass(eq=False)
class HeldOutRows:
    """Collects what the learner's tables and `set_persons` say about its held-out examples."""

    _tables: dict[int, tuple[Any, Any, Any]] = field(default_factory=dict)
    """The targets, the persons and the subgroups of each table's held-out rows, by their number."""

    _declared: Any = None

    def note_table(self, table: Table) -> None:
        if table.test_persons is not None or table.test_subgroups is not None:
            y = table.test.y
            targets = y.copy() if getattr(y, "ndim", 0) == 1 else None  # The learner may change them in place.
            self._tables[len(y)] = targets, table.test_persons, table.test_subgroups

    def declare(self, persons: Any) -> None:
        self._declared = None if persons is None else np.asarray(persons).astype(str)

    def described(self, outcomes: Outcomes | None, examples: int) -> Outcomes | None:
        """Return the outcomes of an evaluation with their persons and subgroups.

        Returns None unless there is one for each of the `examples`, and its person is known if there are persons.
        Without these, an interval would be too narrow.
        """
        if outcomes is None or len(outcomes.targets) != examples:
            return None
        targets, persons, subgroups = self._tables.get(examples, (None, None, None))
        # The learner may scale its targets, or merge classes. Other targets are those of other rows, or another order.
        if targets is None or (np.diff(outcomes.targets[targets.argsort()]) < 0).any():
            persons = subgroups = None
        if self._declared is not None and self._declared.shape == (examples,):
            persons = self._declared
        has_persons = self._declared is not None or any(rows[1] is not None for rows in self._tables.values())
        return None if has_persons and persons is None else replace(outcomes, persons=persons, subgroups=subgroups)
