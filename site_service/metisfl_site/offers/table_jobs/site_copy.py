"""Copies some columns of a site's table, in the format of its file. `allowed_columns` starts it.

Standard input: JSON with the arguments of `copy_columns`. Standard output: its result as JSON.
"""

import csv
import gzip
import json
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.spec.table import comparable
from metisfl_reader.cells import ReaderArguments, Sheet
from metisfl_reader.errors import TableError
from metisfl_reader.json_records import json_text, records_of
from metisfl_reader.numbers import legible_numbers
from metisfl_reader.options import PREFIX, FileOptions, column_key
from metisfl_reader.other_rows import refuse_summaries
from metisfl_reader.reading import check_options, examples_of, logged, naming
from metisfl_reader.text_files import error_handler

type _Writer = Callable[[Path, Path, Sheet, FileOptions], None]
"""Takes the site's file, the path of the copy, and the columns to write."""

_BLOCK_ROWS = 10_000


def copy_columns(parameters: Mapping[str, str], columns: Sequence[str], folder: str | None) -> dict[str, str]:
    """Copy these columns of the site's table into `folder`, and return the parameters for reading the copy.

    The columns keep their order. Without a folder, this only checks that a copy is possible. Raises TableError and
    OSError.
    """
    source = Path(parameters["data"])
    options = FileOptions().overridden_by(parameters)
    headings = headings_of(columns, options)
    warnings: list[str] = []
    status_before = source.stat()
    with naming(str(source)):
        sheet = examples_of(source, ReaderArguments(headings, options, ignore, ignore, logged(warnings.append)), [])
        renamed = [column.name for column in options.columns.values() if column.heading]
        check_options(options, [*columns, *renamed, *sheet.headings])
        positions = _allowed_positions(sheet, headings)
        selection = _select_columns(sheet, positions, options)
        write = _writer(source, sheet, positions)
        if warnings and write is not _write_unchanged:
            raise TableError(warnings[0])  # The learner would not find their cause in the copy.
    if folder is None:
        return dict(parameters)

    target = Path(folder, source.name)
    target.parent.mkdir(mode=0o700, exist_ok=True)
    write(source, target, selection, options)
    status_after = source.stat()
    # In a file that was replaced between the two readings, a forbidden column can have the position of an allowed one.
    if (status_after.st_ino, status_after.st_mtime_ns) != (status_before.st_ino, status_before.st_mtime_ns):
        target.unlink()
        raise TableError(f"{source}: it was replaced while it was copied; resume the study")

    new_parameters = {"data": str(target)}
    if options.names:
        new_parameters[f"{PREFIX}names"] = "|".join(selection.headings)
    return _without_other_options(parameters, [*columns, *selection.headings]) | new_parameters


def headings_of(columns: Sequence[str], options: FileOptions) -> list[str]:
    """What the site's file calls these columns."""
    return [options.of(name).heading or name for name in columns]


def _allowed_positions(sheet: Sheet, headings: Sequence[str]) -> list[int]:
    """The positions of the sheet's columns that have one of these headings, in ascending order."""
    allowed = set(map(comparable, headings))
    return [index for index, heading in enumerate(sheet.headings) if comparable(heading) in allowed]


def _select_columns(sheet: Sheet, kept: Sequence[int], options: FileOptions) -> Sheet:
    """Return the sheet with only the columns at the positions `kept`.

    Raises TableError if there are none, or if the sheet has a row of totals.
    """
    if not kept:
        raise TableError("it has none of the columns that the policy allows")
    selection = replace(
        sheet,
        headings=[sheet.headings[position] for position in kept],
        columns=[sheet.columns[position] for position in kept],
    )
    # Without the column that labels it, a row of totals would look like a patient.
    dropped = {index: () for index in range(len(sheet.columns)) if index not in kept}
    numbers = [legible_numbers(cells, options.decimal or sheet.usual_decimal) for cells in selection.columns]
    refuse_summaries(sheet, dropped, [values for values in numbers if not np.isnan(values).all()], options)
    return selection


def _without_other_options(parameters: Mapping[str, str], columns: Sequence[str]) -> dict[str, str]:
    """Drop the options of columns that are not copied, because a learner refuses those for a column that it lacks."""
    copied_keys = set(map(column_key, columns))
    remaining = {}
    for name, value in parameters.items():
        column = name.removeprefix(PREFIX).partition(".")[2]
        is_column_option = name.startswith(PREFIX) and column
        if not is_column_option or column_key(column) in copied_keys:
            remaining[name] = value
    return remaining


def _writer(source: Path, sheet: Sheet, kept: Sequence[int]) -> _Writer:
    """Return the function that writes the copy in the format of `source`. Raises TableError if there is none."""
    suffix = source.suffix.lower()
    if source.is_dir() or suffix in (".parquet", ".pq"):
        return _write_parquet
    if sheet.title and suffix in (".xlsx", ".xlsm"):  # Its other sheets can have further columns.
        return partial(_write_workbook, kept)
    if len(kept) == len(sheet.columns) and not sheet.title:
        return _write_unchanged
    if sheet.separator and suffix != ".zip":
        return _write_text
    if suffix in (".json", ".jsonl", ".ndjson"):
        return _write_json
    raise TableError("its format cannot be written; export it as CSV, Parquet or .xlsx, or with only these columns")


def _write_unchanged(source: Path, target: Path, sheet: Sheet, options: FileOptions) -> None:
    shutil.copyfile(source, target)


def _write_text(source: Path, target: Path, sheet: Sheet, options: FileOptions) -> None:
    opener: Callable[..., Any] = gzip.open if source.suffix.lower() == ".gz" else open
    # For code that does not expect it, UTF-8's byte order mark would become part of another heading than before.
    encoding = sheet.encoding.removesuffix("-sig")
    with opener(target, "wt", encoding=encoding, errors=error_handler(encoding), newline="") as file:
        rows = _text_rows(sheet, options)
        if options.is_quoted:
            csv.writer(file, delimiter=sheet.separator).writerows(rows)
        else:
            file.writelines(f"{sheet.separator.join(row)}\r\n" for row in rows)


def _write_json(source: Path, target: Path, sheet: Sheet, options: FileOptions) -> None:
    text = json_text(source.read_bytes(), sheet.encoding)
    lines = [json.dumps({key: record[key] for key in sheet.headings if key in record}) for record in records_of(text)]
    is_array = text.lstrip().startswith("[")
    target.write_text(f"[{','.join(lines)}]" if is_array else "\n".join(lines), options.encoding or "utf-8")


def _write_parquet(source: Path, target: Path, sheet: Sheet, options: FileOptions) -> None:
    import pyarrow.parquet as pq

    # The metadata of pandas describes the other columns, too.
    pq.write_table(pq.read_table(source, columns=list(sheet.headings)).replace_schema_metadata(), target)


def _write_workbook(kept: Sequence[int], source: Path, target: Path, sheet: Sheet, options: FileOptions) -> None:
    from openpyxl import Workbook
    from openpyxl.cell import WriteOnlyCell

    book = Workbook(write_only=True)
    page = book.create_sheet(sheet.title)
    for row in _workbook_rows(source, kept, sheet, options):
        cells = [WriteOnlyCell(page, value) for value in row]
        for cell in cells:
            if cell.data_type == "f":
                cell.data_type = "s"  # Text that begins with = would become a formula.
        page.append(cells)
    book.save(target)


def _workbook_rows(source: Path, kept: Sequence[int], sheet: Sheet, options: FileOptions) -> Iterator[Sequence[Any]]:
    """Yield the rows of the copy. The values are read again, because `sheet` has dates and times as text."""
    from openpyxl import load_workbook

    if not options.names:
        yield sheet.headings
    row_numbers = set(sheet.rows.tolist())
    with closing(load_workbook(source, read_only=True, data_only=True)) as book:
        rows = book[sheet.title].iter_rows(max_row=max(row_numbers), max_col=max(kept) + 1, values_only=True)
        for number, row in enumerate(rows, 1):
            if number in row_numbers:
                yield [row[index] for index in kept]


def _text_rows(sheet: Sheet, options: FileOptions) -> Iterator[Sequence[str]]:
    if not options.names:
        yield sheet.headings
    for start in range(0, len(sheet.rows), _BLOCK_ROWS):
        block = [cells.texts[start : start + _BLOCK_ROWS].to_pylist() for cells in sheet.columns]
        yield from zip(*block, strict=True)


def ignore(_: object) -> None:
    """Do nothing. This is passed to a `ReaderArguments` in place of a check or a log that is not needed."""


def main() -> None:
    try:
        json.dump(copy_columns(**json.load(sys.stdin)), sys.stdout)
    except (TableError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
