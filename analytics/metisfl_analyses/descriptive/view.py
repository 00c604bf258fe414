"""The tables of an analysis of type Table. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from metisfl.api.analyses import (
    Cell,
    Characteristic,
    TableResult,
)
from metisfl.api.views import (
    Block,
    Note,
    TextRow,
)
from metisfl_analyses.digits import HIDDEN, Digits, digits_of, fixed, known, range_text
from metisfl_analyses.presenting import (
    Rows,
    column_title,
    fields_of,
    heading_of_groups,
    label_fields,
    smd_cell,
    table,
    value_label,
)


def heading(result: TableResult) -> str:
    grouping = f" by {column_title(result, result.by)}" if result.by else ""
    return heading_of_groups(f"Descriptive statistics{grouping}", result)


def blocks(result: TableResult) -> Iterator[Block]:
    yield from _unweighted_blocks(result)
    yield from _weighted_blocks(result)


def files(result: TableResult) -> Iterator[tuple[str, Rows]]:
    yield "", list(_cells(result))
    yield "total", list(_totals(result))
    yield "weighted", list(_weighted_cells(result))


def _unweighted_blocks(result: TableResult) -> Iterator[Block]:
    """Yield the table of characteristics by group, and its footnotes."""
    has_total = any(characteristic.total for characteristic in result.characteristics)
    titles = [""]
    for group in result.groups:
        titles.append(_with_size(value_label(result, result.by, group.name), group.rows))
    if has_total:
        titles += [_with_size("total", result.rows), "SMD"]

    rows = []
    previous_column = None
    for characteristic in result.characteristics:
        if characteristic.kind != "Number" and characteristic.column != previous_column:
            empty_cells = [""] * (len(titles) - 1)
            rows.append(TextRow(cells=[f"{column_title(result, characteristic.column)}, n (%)", *empty_cells]))
        rows += _characteristic_rows(result, characteristic, has_total)
        previous_column = characteristic.column
    yield from table(titles, rows)
    yield from _baseline_footnotes(result, rows)
    if has_total:
        yield Note(text="SMD: the largest standardised mean difference between two groups")


def _weighted_blocks(result: TableResult) -> Iterator[Block]:
    """Yield the table of baseline characteristics after weighting, if the result has weighted values."""
    has_difference = len(result.groups) > 1
    rows = []
    for characteristic in result.characteristics:
        title = column_title(result, characteristic.column)
        cells = characteristic.weighted_cells
        difference = [smd_cell(characteristic.weighted_difference)] if has_difference else []
        if cells and characteristic.kind == "Number":
            rows.append([f"{title}, mean (SD)", *(_mean_cell(result, cell) for cell in cells), *difference])
        elif cells and characteristic.kind == "Value":
            value = value_label(result, characteristic.column, characteristic.value or "")
            rows.append([f"{title}={value}, %", *map(_percent_cell, cells), *difference])
    titles = ["after weighting", *(value_label(result, result.by, group.name) for group in result.groups)]
    if has_difference:
        titles.append("SMD")
    yield from table(titles, rows)


def _baseline_footnotes(result: TableResult, rows: Sequence[TextRow]) -> Iterator[Block]:
    """Explain the marks and the rounding that occur in the table."""
    texts = " ".join(text for row in rows for text in row.cells[1:])
    words = texts.replace("(", " ").replace(")", " ").split()
    if HIDDEN in words:
        yield Note(text=f"{HIDDEN} is unknown, or would reveal a count below {result.min_count}")
    if "≈" in texts:
        yield Note(text="≈ is rounded, because the exact value could reveal a small count")
    cells = [cell for line in result.characteristics for cell in (*line.cells, line.total) if cell]
    if any(cell.percent_most or cell.mean_most is not None for cell in cells):
        yield Note(
            text="a range in place of a count, mean, percentage or SMD contains the true value, "
            "which could reveal a small count"
        )
    if any(line.has_median for line in result.characteristics):
        yield Note(text="medians and quartiles are rounded, by about a twentieth of their distance at most")


def _with_size(name: str, rows: int | None) -> str:
    return name if rows is None else f"{name} (n = {rows})"


def _characteristic_rows(result: TableResult, line: Characteristic, has_total: bool) -> list[TextRow]:
    """Return the row for one value of a category, or the rows for the mean and the median of a number."""
    cells = list(line.cells)
    if line.total:
        cells.append(line.total)
    difference = [_difference_cell(digits_of(result), line)] if has_total else []
    if line.kind != "Number":
        name = "missing" if line.value is None else value_label(result, line.column, line.value)
        return [TextRow(cells=[name, *(_count_cell(result, cell) for cell in cells), *difference], indented=True)]

    title = column_title(result, line.column)
    rows = [[f"{title}, mean (SD)", *(_mean_cell(result, cell) for cell in cells), *difference]]
    if line.has_median:
        no_difference = [""] if has_total else []
        rows.append([f"{title}, {_quartiles_title(cells)}", *map(_quartiles_cell, cells), *no_difference])
    return [TextRow(cells=row) for row in rows]


def _percent_cell(cell: Cell) -> str:
    return HIDDEN if cell.percent is None else fixed(cell.percent, 1)


def _difference_cell(digits: Digits, line: Characteristic) -> str:
    """Return the cell with the standardised mean difference: its value, its range, or a mark if it has neither."""
    if line.standardised_difference is not None:
        return digits.marked(fixed(line.standardised_difference, 2), any(cell.rounded for cell in line.cells))
    if line.difference_least is not None:
        return range_text(line.difference_least, line.difference_most, 2)

    # Without a standardised difference and with nothing hidden, the groups differ but have no variance. That is shown
    # as an infinite difference.
    shown_cells = [cell for cell in line.cells if cell.percent is not None or cell.deviation is not None]
    nothing_is_hidden = all(cell in shown_cells or cell.count == 0 for cell in line.cells)
    return "∞" if len(shown_cells) > 1 and nothing_is_hidden else HIDDEN


def _quartiles_title(cells: Sequence[Cell]) -> str:
    """Return the title of the row with the median and the quartiles.

    If they are rounded to 10 or more, the title says so, because their zeros would look like known digits.
    """
    step = max((cell.quartile_step or 0 for cell in cells), default=0)
    if step < 10:
        return "median (Q1 to Q3)"
    return f"median (Q1 to Q3), rounded to {known(step)} or finer"


def _quartiles_cell(cell: Cell) -> str:
    if cell.quartile_step is None:
        return HIDDEN
    return f"{known(cell.median)} ({known(cell.lower_quartile)} to {known(cell.upper_quartile)})"


def _mean_cell(result: TableResult, cell: Cell) -> str:
    """Format a mean and its standard deviation, or the ranges that contain them if they are withheld."""
    if cell.mean is not None:
        return digits_of(result).moments(cell.mean, cell.deviation, is_rounded=cell.rounded)
    if cell.mean_least is None:
        return HIDDEN
    return f"{range_text(cell.mean_least, cell.mean_most)} ({range_text(cell.deviation_least, cell.deviation_most)})"


def _count_cell(result: TableResult, cell: Cell) -> str:
    """Format a count, followed by its percentage or the range of that if either is known."""
    if cell.count_least is not None:
        percent = range_text(cell.percent_least, cell.percent_most, 1)
        return f"{range_text(cell.count_least, cell.count_most)} ({percent})"
    if cell.count is None:
        return HIDDEN
    count = digits_of(result).marked(str(cell.count), cell.rounded)
    if cell.percent is not None:
        return f"{count} ({fixed(cell.percent, 1)})"
    if cell.percent_least is not None:
        return f"{count} ({range_text(cell.percent_least, cell.percent_most, 1)})"
    return count


def _cells(result: TableResult) -> Iterable[dict[str, Any]]:
    """Yield a row for each line and group of a baseline table."""
    for line in result.characteristics:
        for group, cell in zip(result.groups, line.cells, strict=True):
            group_fields = {"group": group.name, "rows": group.rows, **fields_of(cell)}
            yield {**_line_identity(line), **group_fields, **label_fields(result, line.column)}


def _weighted_cells(result: TableResult) -> Iterable[dict[str, Any]]:
    """Yield a row for each line and group of a baseline table that has weights."""
    for line in result.characteristics:
        for group, cell in zip(result.groups, line.weighted_cells, strict=False):
            moments = cell.model_dump(include={"percent", "mean", "deviation"})
            group_fields = {"group": group.name, **fields_of(group, "name"), **moments}
            yield {
                **_line_identity(line),
                **group_fields,
                "standardisedDifference": line.weighted_difference,
                **label_fields(result, line.column),
            }


def _totals(result: TableResult) -> Iterable[dict[str, Any]]:
    """Yield a row for each line of a baseline table that has a total over all groups."""
    for line in result.characteristics:
        if line.total is not None:
            total = {
                "rows": result.rows,
                **fields_of(line.total),
                "standardisedDifference": line.standardised_difference,
            }
            bounds = line.model_dump(by_alias=True, include={"difference_least", "difference_most"})
            yield {**_line_identity(line), **total, **label_fields(result, line.column), **bounds}


def _line_identity(line: Characteristic) -> dict[str, Any]:
    return {"column": line.column, "kind": line.kind, "value": line.value}
