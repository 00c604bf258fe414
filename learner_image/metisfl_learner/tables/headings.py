"""Finds the row with the headings among a table's first rows, and a column among the headings."""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import TypeAlias

from metisfl.spec.table import comparable
from metisfl_learner.tables.errors import TableError, shown
from metisfl_learner.tables.options import PREFIX, ColumnOptions

Head: TypeAlias = Sequence[Sequence[str]]

HEAD_ROWS = 100
"""The headings are searched for in this number of rows."""

_SHOWN_HEADINGS = 12
_NUMBER = re.compile(r"\s*[-+]?[.,]?\d[\d.,]*([eE][-+]?\d+)?\s*")


def find_headings(head: Head, expected: Sequence[str], names: Sequence[str]) -> tuple[int, Sequence[str]]:
    """Return the number of rows before the first example, and the headings. Raises TableError.

    `names`: the headings of a file that has none.
    """
    if not any(map(width, head)):
        raise TableError("it is empty")
    if names:
        return _rows_before_examples(head, names), names
    at, matches = best_match(head, expected)
    if not matches:
        at = _likely_headings(head)
        if _is_example(head[at], head[at + 1 :]):
            raise TableError(
                f"it seems to have no headings: row {at + 1} begins with {shown(', '.join(head[at]))}. Name all of its "
                f"{len(head[at])} columns in their order, as in parameter '{PREFIX}names=age|sex|…'"
            )
    return at + 1, head[at]


def best_match(head: Head, expected: Sequence[str]) -> tuple[int, int]:
    """Return the index of the first row with the most `expected` headings, and their number."""
    wanted = set(map(comparable, expected))
    best_row = 0
    most_matches = 0
    for at, row in enumerate(head):
        if most_matches == len(wanted):
            break
        matches = len(wanted.intersection(map(comparable, row)))
        if matches > most_matches:
            best_row = at
            most_matches = matches
    return best_row, most_matches


def width(row: Sequence[str]) -> int:
    """Return the number of filled cells."""
    return sum(map(bool, map(str.strip, row)))


def is_number(text: str) -> bool:
    return _NUMBER.fullmatch(text) is not None


def positions_of(columns: Sequence[ColumnOptions], headings: Sequence[str]) -> list[int]:
    """Return the index of each column among the headings. Raises TableError unless each column has exactly one, which
    no other has."""
    positions_by_heading: dict[str, list[int]] = {}
    for index, heading in enumerate(headings):
        positions_by_heading.setdefault(comparable(heading), []).append(index)

    wanted = [comparable(column.heading or column.name) for column in columns]
    name_by_heading: dict[str, str] = {}
    for column, key in zip(columns, wanted, strict=True):
        name = column.name
        positions = positions_by_heading.get(key, [])
        if len(positions) > 1:
            raise TableError(
                f"columns {positions[0] + 1} and {positions[1] + 1} are both named '{column.heading or name}'", name
            )
        if not positions:
            free = {each: headings[at[0]] for each, at in positions_by_heading.items() if each and each not in wanted}
            raise TableError(f"there is no column '{column.heading or name}'; {_hint(column, free, headings)}", name)
        if name_by_heading.setdefault(key, name) != name:
            raise TableError(
                f"'{name_by_heading[key]}' and '{name}' would both be read from column {positions[0] + 1}", name
            )
    return [positions_by_heading[key][0] for key in wanted]


def _hint(column: ColumnOptions, free: dict[str, str], headings: Sequence[str]) -> str:
    if similar := difflib.get_close_matches(comparable(column.heading or column.name), free, n=1):
        heading = " ".join(free[similar[0]].split())
        parameter = column.parameter("heading", heading)
        return f"the most similar heading is {shown(heading)}. If it is the same column, set {parameter}"
    listed = ", ".join(map(shown, headings[:_SHOWN_HEADINGS]))
    return f"the headings begin {listed}. If it has another heading, set {column.parameter('heading', 'HEADING')}"


def _usual_width(head: Head) -> int:
    counted = Counter(filter(None, map(width, head)))
    return max(counted, key=lambda each: (counted[each], each))


def _likely_headings(head: Head) -> int:
    """Guess the index of the row with the headings.

    It is the row with the most different texts above the first row of numbers, or else the first row of the usual
    width.
    """
    usual_width = _usual_width(head)
    full_rows = [at for at, row in enumerate(head) if width(row) + _has_row_names(row) >= usual_width]
    # The number of different texts in each row that has no numbers.
    text_counts = {at: len(set(filter(None, row))) for at, row in enumerate(head) if not any(map(is_number, row))}

    for numeric_row in (at for at in full_rows[:10] if at not in text_counts):
        above = [at for at in text_counts if at < numeric_row and 2 * text_counts[at] > usual_width]
        if above:
            return max(above, key=lambda at: text_counts[at] + _has_row_names(head[at]))
        if width(head[numeric_row]) > 2:  # Two cells can be a detail of the export, such as the number of rows.
            break
    return full_rows[0]


def _has_row_names(row: Sequence[str]) -> bool:
    """Return whether a row of headings begins with an empty one, below which R and pandas write the names of rows."""
    return len(row) > 1 and not row[0].strip() and bool(row[1].strip())


def _is_example(row: Sequence[str], below: Head) -> bool:
    """Return whether a row looks like data and not like headings: it has numbers, or its cells recur below."""
    numbers = [cell.strip() for cell in row if is_number(cell)]
    if len(numbers) > 1 and all(map(str.isdecimal, numbers)):
        steps = {int(later) - int(earlier) for earlier, later in pairwise(numbers)}
        if steps == {1}:  # years, or the numbers that pandas gives to columns
            return False
    others = [other for other in below if other != row]
    repeated = sum(_occurs_in_column(cell, at, others) for at, cell in enumerate(row) if cell.strip())
    return bool(numbers) or 2 * repeated > width(row)


def _occurs_in_column(cell: str, position: int, rows: Head) -> bool:
    return any(position < len(row) and row[position] == cell for row in rows)


def _rows_before_examples(head: Head, names: Sequence[str]) -> int:
    """Return the number of rows to skip in a file whose columns the site has named.

    Raises TableError if `names` do not fit.
    """
    at, matches = best_match(head, names)
    if list(filter(None, map(comparable, head[at]))) == list(filter(None, map(comparable, names))):
        return at + 1
    if 2 * matches > len(names):
        raise TableError(f"row {at + 1} has headings, which differ from parameter {PREFIX}names; remove the parameter")
    longest = max(index + 1 for row in head for index, cell in enumerate(row) if cell.strip())
    if not longest <= len(names) <= max(map(len, head)):
        raise TableError(f"parameter {PREFIX}names has {len(names)} names, and the rows have {longest} cells")
    return 0
