"""Aligns the cells of a table for a terminal."""

import textwrap
from collections.abc import Container, Sequence
from itertools import zip_longest

from rich.cells import cell_len

_NARROWEST_CELL = 20
"""Narrower cells would break most names of fields and runs."""


def in_columns(rows: Sequence[Sequence[str]], right: Container[int] = ()) -> list[str]:
    """Return the rows as lines with aligned columns. The columns in `right` are aligned to the right.

    Widths are counted in the terminal's cells, of which a Chinese character takes two.
    """
    widths = [max(map(cell_len, column)) for column in zip(*rows, strict=True)]

    def padded(column: int, cell: str) -> str:
        gap = " " * (widths[column] - cell_len(cell))
        return gap + cell if column in right else cell + gap

    lines = []
    for row in rows:
        cells = [padded(column, cell) for column, cell in enumerate(row)]
        lines.append("  ".join(cells).rstrip())
    return lines


def in_blocks(rows: Sequence[Sequence[str]], width: int) -> list[str]:
    """Return the rows as lines of at most `width` cells.

    Long cells are wrapped. Columns that do not fit continue in another block below, which repeats the first column.
    """
    half = max(1, (width - 2) // 2)

    def block(columns: Sequence[int], longest_cell: int = half) -> list[str]:
        cells = ([textwrap.wrap(row[column], longest_cell) or [""] for column in (0, *columns)] for row in rows)
        return in_columns([line for row in cells for line in zip_longest(*row, fillvalue="")])

    def fits(lines: Sequence[str]) -> bool:
        return max(map(cell_len, lines)) <= width

    if fits(lines := in_columns(rows)):
        return lines
    # Values are easier to compare side by side, even if they are wrapped.
    for longest_cell in range(half, _NARROWEST_CELL - 1, -1):
        if fits(lines := block(range(1, len(rows[0])), longest_cell)):
            return lines

    blocks: list[list[int]] = [[]]
    for column in range(1, len(rows[0])):
        if blocks[-1] and not fits(block([*blocks[-1], column])):
            blocks.append([])
        blocks[-1].append(column)
    return [line for columns in blocks for line in ("", *block(columns))][1:]
