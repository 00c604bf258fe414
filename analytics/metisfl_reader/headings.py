"""Finds the row with the headings among a table's first rows, and a column among the headings."""

import difflib
import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

from metisfl.spec.table import comparable
from metisfl_reader.errors import TableError, shown
from metisfl_reader.options import PREFIX, ColumnOptions

type Head = Sequence[Sequence[str]]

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
    row_index, matches = best_match(head, expected)
    if not matches:
        row_index = _likely_headings(head)
        row = head[row_index]
        if _is_example(row, head[row_index + 1 :]):
            raise TableError(
                f"it seems to have no headings: row {row_index + 1} begins with {shown(', '.join(row))}. Name all of "
                f"its {len(row)} columns in their order, as in parameter '{PREFIX}names=age|sex|…'"
            )
    return row_index + 1, head[row_index]


def best_match(head: Head, expected: Sequence[str]) -> tuple[int, int]:
    """Return the index of the first row with the most `expected` headings, and their number."""
    wanted = set(map(comparable, expected))
    best_row = 0
    most_matches = 0
    for row_index, row in enumerate(head):
        if most_matches == len(wanted):
            break
        matches = len(wanted.intersection(map(comparable, row)))
        if matches > most_matches:
            best_row = row_index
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
            claimed = set(wanted)
            free = {
                other_key: headings[other_positions[0]]
                for other_key, other_positions in positions_by_heading.items()
                if other_key and other_key not in claimed
            }
            raise TableError(f"there is no column '{column.heading or name}'; {_hint(column, free, headings)}", name)
        if name_by_heading.setdefault(key, name) != name:
            raise TableError(
                f"'{name_by_heading[key]}' and '{name}' would both be read from column {positions[0] + 1}", name
            )
    return [positions_by_heading[key][0] for key in wanted]


def spelled_as_in(names: Sequence[str], typed: str) -> str:
    """Return the name of the column that a user has typed in an option. Raises TableError if there is none."""
    by_key = {comparable(name): name for name in names}
    if comparable(typed) in by_key:
        return by_key[comparable(typed)]
    if similar := difflib.get_close_matches(comparable(typed), by_key, n=1):
        raise TableError(f"there is no column '{typed}'; did you mean {shown(by_key[similar[0]])}?", typed)
    raise TableError(f"there is no column '{typed}'; the headings begin {_first_headings(names)}", typed)


def _first_headings(headings: Sequence[str]) -> str:
    return ", ".join(map(shown, headings[:_SHOWN_HEADINGS]))


def _hint(column: ColumnOptions, free: dict[str, str], headings: Sequence[str]) -> str:
    """Return advice for a column that was not found. `free` has the unclaimed headings, by their `comparable` form."""
    if similar := difflib.get_close_matches(comparable(column.heading or column.name), free, n=1):
        heading = " ".join(free[similar[0]].split())
        parameter = column.parameter("heading", heading)
        return f"the most similar heading is {shown(heading)}. If it is the same column, set {parameter}"
    parameter = column.parameter("heading", "HEADING")
    return f"the headings begin {_first_headings(headings)}. If it has another heading, set {parameter}"


def _usual_width(head: Head) -> int:
    """Return the most common number of filled cells in the rows that are not empty. In a tie, the larger one wins."""
    rows_by_width = Counter(filter(None, map(width, head)))
    return max(rows_by_width, key=lambda row_width: (rows_by_width[row_width], row_width))


def _likely_headings(head: Head) -> int:
    """Guess the index of the row with the headings.

    It is the row with the most different texts above the first row of numbers, or else the first row of the usual
    width.
    """
    usual_width = _usual_width(head)
    full_rows = [index for index, row in enumerate(head) if width(row) + _has_row_names(row) >= usual_width]
    # The number of different texts in each row that has no numbers.
    text_counts = {index: len(set(filter(None, row))) for index, row in enumerate(head) if not any(map(is_number, row))}

    for numeric_row in (index for index in full_rows[:10] if index not in text_counts):
        above = [index for index in text_counts if index < numeric_row and 2 * text_counts[index] > usual_width]
        if above:
            return max(above, key=lambda index: text_counts[index] + _has_row_names(head[index]))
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
    repeated = sum(_occurs_in_column(cell, position, others) for position, cell in enumerate(row) if cell.strip())
    return bool(numbers) or 2 * repeated > width(row)


def _occurs_in_column(cell: str, position: int, rows: Head) -> bool:
    return any(position < len(row) and row[position] == cell for row in rows)


def _rows_before_examples(head: Head, names: Sequence[str]) -> int:
    """Return the number of rows to skip in a file whose columns the site has named.

    Raises TableError if `names` do not fit.
    """
    row_index, matches = best_match(head, names)
    if list(filter(None, map(comparable, head[row_index]))) == list(filter(None, map(comparable, names))):
        return row_index + 1
    if 2 * matches > len(names):
        raise TableError(
            f"row {row_index + 1} has headings, which differ from parameter {PREFIX}names; remove the parameter"
        )
    longest = max(index + 1 for row in head for index, cell in enumerate(row) if cell.strip())
    if not longest <= len(names) <= max(map(len, head)):
        raise TableError(f"parameter {PREFIX}names has {len(names)} names, and the rows have {longest} cells")
    return 0
