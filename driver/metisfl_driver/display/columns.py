"""Aligns the cells of a table for a terminal."""

from __future__ import annotations

from collections.abc import Container, Sequence

from rich.cells import cell_len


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
