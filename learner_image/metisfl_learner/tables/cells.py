"""The cells of a table before they are converted, and how its headings are found."""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl_learner.tables.errors import TableError, shown

HEAD_ROWS = 100
"""The headings are searched for in this number of rows."""

_SHOWN_HEADINGS = 12


@dataclass(frozen=True)
class Cells:
    """One column. Spreadsheets and Parquet store numbers as such, and their cells must not be parsed like text."""

    texts: Any
    """An Arrow array of strings, which are empty in cells with a number."""

    numbers: NDArray[np.float64] | None = None
    """NaN in cells without a number."""

    @classmethod
    def of(cls, values: Sequence[object]) -> Self:
        """From Python objects. None is an empty cell."""
        numbers = np.array([value if _is_number(value) else np.nan for value in values], np.float64)
        texts = ["" if value is None or _is_number(value) else str(value) for value in values]
        return cls(pa.array(texts, pa.string()), numbers)

    def take(self, indices: NDArray[np.intp]) -> Cells:
        return Cells(self.texts.take(indices), None if self.numbers is None else self.numbers[indices])

    def last(self) -> Cells:
        return Cells(self.texts[-1:], None if self.numbers is None else self.numbers[-1:])

    def are_empty(self) -> NDArray[np.bool_]:
        empty = np.asarray(pc.equal(pc.utf8_trim_whitespace(self.texts), ""))
        return empty if self.numbers is None else empty & np.isnan(self.numbers)


@dataclass(frozen=True)
class Sheet:
    """The headings of a table, and the cells below them."""

    headings: Sequence[str]
    columns: Sequence[Cells]
    rows: NDArray[np.intp]
    """The number of each row, as a spreadsheet program shows it."""

    usual_decimal: str | None = None
    """The decimal mark to assume if no number shows it."""

    def without_empty_rows(self) -> Sheet:
        empty = np.arange(len(self.rows))
        for cells in self.columns:
            empty = empty[cells.take(empty).are_empty()]
            if not len(empty):
                return self
        kept = np.delete(np.arange(len(self.rows)), empty)
        return Sheet(self.headings, [cells.take(kept) for cells in self.columns], self.rows[kept], self.usual_decimal)

    def position(self, name: str) -> int:
        """The index of the column with this name. Raises TableError unless there is exactly one."""
        wanted = comparable(name)
        found = [index for index, heading in enumerate(self._comparable_headings) if heading == wanted]
        if len(found) > 1:
            raise TableError(f"columns {found[0] + 1} and {found[1] + 1} are both named '{name}'", name)
        if not found:
            similar = difflib.get_close_matches(wanted, self._comparable_headings, n=1)
            listed = ", ".join(map(shown, self.headings[:_SHOWN_HEADINGS]))
            hint = f"the most similar heading is {shown(similar[0])}" if similar else f"the headings begin {listed}"
            raise TableError(f"there is no column '{name}'; {hint}", name)
        return found[0]

    @cached_property
    def _comparable_headings(self) -> list[str]:
        return list(map(comparable, self.headings))


def find_headings(head: Sequence[Sequence[str]], names: Sequence[str]) -> tuple[int, int]:
    """The index of the row with the headings among the first rows, and a score to compare ways of reading a file.

    It is the row with the most `names`. Without any, it is the first row that has as many filled cells as most rows.
    """
    wanted = set(map(comparable, names))
    matches = [len(wanted.intersection(map(comparable, row))) for row in head]
    if any(matches):
        return matches.index(max(matches)), max(matches) << 16
    widths = [sum(bool(cell.strip()) for cell in row) for row in head]
    counted = Counter(width for width in widths if width)
    usual = max(counted, key=lambda width: (counted[width], width), default=0)
    index = next((index for index, width in enumerate(widths) if width >= usual), 0)
    return index, min(usual, widths[index] if widths else 0)


def _is_number(value: object) -> bool:
    return isinstance(value, int | float | np.integer | np.floating) and not isinstance(value, bool)
