"""Reads CSV and similar text files as cells of text. No library's guess of a type or a missing value is used.

Every file is read piece by piece, and Arrow parses the pieces. A piece that Arrow would misread or refuse is parsed by
the `csv` module. Arrow's streaming reader cannot replace that: it reads `"1"2` as 12, accepts a file that ends within
quotation marks, takes a mark after a space for text, and can only skip a row with a separator too many at its end.
"""

import csv
import io
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import chain, islice
from typing import Any, BinaryIO, TextIO

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv

from metisfl.faults import Fault
from metisfl.tables.threads import LEAST_ROWS, in_threads
from metisfl_reader.cells import Cells, ReaderArguments, Sheet
from metisfl_reader.errors import TableError, shown
from metisfl_reader.headings import HEAD_ROWS, best_match, find_headings, is_number
from metisfl_reader.numbers import MISSING_NUMBERS
from metisfl_reader.options import PREFIX
from metisfl_reader.text_files import MAX_CHARACTERS, encoding_of, long_line, open_text

_SEPARATORS = ",;\t|"
_LINE = re.compile(r"[^\r\n]+")
_DECIMAL_COMMA = re.compile(r"[-+]?\d+(,\d+)?")
_BYTE_ORDER_MARK = "\ufeff"
_END_OF_DOS_FILE = "\x1a"
_UNQUOTED = f"the file does not put cells in quotation marks, set parameter {PREFIX}quotes=none"
_HEAD_BYTES = 1 << 20
_PIECE_BYTES = 8 << 20
"""About how much of a file is parsed at a time."""

_PART_BYTES = 2 << 20
"""About how much of a piece one thread parses. Larger parts take much longer to decode."""

_BLOCK_BYTES_OF_COLUMN = 10 << 10
_NARROW = 50
_LARGEST_BLOCK_BYTES = 4 << 20


@dataclass(frozen=True)
class _Layout:
    """What the beginning of a file shows about its rows."""

    separator: str
    headings: Sequence[str]
    rows_before: int
    """The number of rows before the first example."""

    lines_before: int
    """The number of lines that these rows take. A cell can have line breaks."""


def read_delimited(file: BinaryIO, request: ReaderArguments) -> Sheet:
    """Read a CSV or similar file, and close it. Raises TableError, and the errors of reading the file."""
    return _joined(list(_sheets(file, request, _PIECE_BYTES)))


def read_delimited_pieces(file: BinaryIO, request: ReaderArguments, piece_bytes: int) -> Iterator[tuple[Sheet, bool]]:
    """Read a CSV or similar file in pieces of whole rows, and yield each with whether it is the last.

    The last piece is never small. Closes the file. Raises TableError, and the errors of reading the file.
    """
    with file:
        sheets = _sheets(file, request, piece_bytes)
        last_two = list(islice(sheets, 2))
        for sheet in sheets:
            yield last_two.pop(0), False
            last_two.append(sheet)
    yield _joined(last_two), True


def _sheets(file: BinaryIO, request: ReaderArguments, piece_bytes: int) -> Iterator[Sheet]:
    """Yield the rows of a file in one or more sheets, each from about `piece_bytes` of text."""
    encoding = encoding_of(file, request)
    with open_text(file, encoding) as text:
        layout = _layout(_whole_lines(text, _HEAD_BYTES).removeprefix(_BYTE_ORDER_MARK), request)
        text.seek(0)
        if text.read(1) != _BYTE_ORDER_MARK:
            text.seek(0)
        for _ in range(layout.lines_before):
            text.readline()

        separator = layout.separator
        rows_before = layout.rows_before
        lines_before = layout.lines_before
        usual_decimal = "." if separator == "," else None
        for piece in chain([_piece(text, piece_bytes)], iter(lambda: _piece(text, piece_bytes), [])):
            if columns := _regular_columns(piece, layout, quoted=request.options.is_quoted):
                lines_before += len(columns[0].texts)
            else:
                columns, lines = _irregular_columns("".join(piece), text, layout, request, rows_before, lines_before)
                lines_before += lines
            rows = np.arange(len(columns[0].texts)) + rows_before + 1
            rows_before += len(rows)
            request.progress(rows_before - layout.rows_before)
            yield Sheet(layout.headings, columns, rows, usual_decimal, separator=separator, encoding=encoding)


def _piece(text: TextIO, size: int) -> list[str]:
    """Read about `size` characters, in parts of whole lines."""
    parts = (_whole_lines(text, min(size, _PART_BYTES)) for _ in range(0, size, _PART_BYTES))
    return list(filter(None, parts))


def _whole_lines(text: TextIO, size: int) -> str:
    """Read `size` characters and the rest of their last line. A line that is too long is not read to its end."""
    return (text.read(size) + text.readline(MAX_CHARACTERS + 2)).removesuffix(_END_OF_DOS_FILE)


def _joined(sheets: Sequence[Sheet]) -> Sheet:
    columns = []
    for parts in zip(*(sheet.columns for sheet in sheets), strict=True):
        columns.append(Cells(pa.chunked_array([chunk for cells in parts for chunk in cells.texts.chunks], pa.string())))
    return replace(sheets[0], columns=columns, rows=np.concatenate([sheet.rows for sheet in sheets]))


def _layout(beginning: str, request: ReaderArguments) -> _Layout:
    """Find the separator and the headings, and check the headings. Raises TableError."""
    lines = io.StringIO(beginning, newline="").readlines()
    candidates = request.options.separator or _SEPARATORS
    heads = {candidate: _head(lines, candidate, quoted=request.options.is_quoted) for candidate in candidates}
    separator = _choose_separator({candidate: head for candidate, (head, _) in heads.items()}, request)
    head, lines_before_row = heads[separator]
    skipped, headings = find_headings(head, request.headings, request.options.names)
    request.check(headings)
    return _Layout(separator, headings, skipped, lines_before_row[skipped])


def _choose_separator(heads: dict[str, list[list[str]]], request: ReaderArguments) -> str:
    """Choose the separator with which a row has the most expected headings, and among those the one that gives most
    rows the same length."""

    def regular_rows(separator: str) -> int:
        """Count the rows of the commonest length above 1. Returns 0 if they are fewer than half of all rows."""
        lengths = Counter(len(row) for row in heads[separator] if any(row))
        commonest_count = max((count for length, count in lengths.items() if length > 1), default=0)
        return commonest_count if 2 * commonest_count >= lengths.total() else 0

    def rank(separator: str) -> tuple[int, int, bool]:
        # Commas also occur in numbers and in text, so another separator that fits as well is the right one.
        regular = regular_rows(separator)
        _, matches = best_match(heads[separator], request.headings)
        return matches, regular, bool(regular) and separator != ","

    best = max(heads, key=rank)
    if best == "," and ";" in heads and not request.options.names:
        # One column with decimal commas: only the heading has no comma.
        heading, *below = [",".join(row) for row in heads[best] if row] or [""]
        if "," not in heading and any("," in row for row in below) and all(map(_DECIMAL_COMMA.fullmatch, below)):
            return ";"
    return best


def _records(lines: Iterable[str], lines_before: int, separator: str, *, quoted: bool, strict: bool) -> Any:
    """Return a `csv.reader` over the lines, which raises TableError at a line that is too long."""

    def checked_lines() -> Iterator[str]:
        for number, line in enumerate(lines, lines_before + 1):
            if len(line.rstrip("\r\n")) > MAX_CHARACTERS:
                raise long_line(number)
            yield line

    # The module has one limit for the whole process, so a higher one of the user's code is kept.
    csv.field_size_limit(max(csv.field_size_limit(), MAX_CHARACTERS))
    quotechar = '"' if quoted else None
    return csv.reader(checked_lines(), delimiter=separator, quotechar=quotechar, skipinitialspace=True, strict=strict)


def _head(lines: Sequence[str], separator: str, *, quoted: bool) -> tuple[list[list[str]], list[int]]:
    """Return the first rows, and the number of lines before each and after the last. A cell can have line breaks."""
    head = []
    lines_before_row = [0]
    with suppress(csv.Error):  # It is reported when the whole file is read.
        records = _records(lines, 0, separator, quoted=quoted, strict=False)
        for row in islice(records, HEAD_ROWS):
            head.append(row)
            lines_before_row.append(records.line_num)
    return head, lines_before_row


def _regular_columns(piece: Sequence[str], layout: _Layout, *, quoted: bool) -> list[Cells] | None:
    """Parse a piece with Arrow. Returns None unless each line is a row with one cell for each heading."""
    # Arrow drops a byte order mark at the beginning, and older versions overlook line breaks after a zero byte.
    if not piece or any(part.startswith(_BYTE_ORDER_MARK) or "\0" in part for part in piece):
        return None
    separator = layout.separator
    width = len(layout.headings)

    # Blocks that fit into the processor's cache are parsed faster. Arrow refuses a row that is much longer than one.
    block_bytes = min(max(width, _NARROW) * _BLOCK_BYTES_OF_COLUMN, _LARGEST_BLOCK_BYTES)
    names = list(map(str, range(width)))

    def parsed(part: str) -> Any:
        lines = pa.py_buffer(part.encode())
        if quoted and '"' in part and not _quotes_enclose_cells(lines, separator):
            raise pa.ArrowInvalid("irregular quotation marks")
        return pyarrow.csv.read_csv(
            pa.BufferReader(lines),
            # Arrow's own threads would ignore the learner's limit.
            pyarrow.csv.ReadOptions(column_names=names, block_size=block_bytes, use_threads=False),
            pyarrow.csv.ParseOptions(
                delimiter=separator, quote_char='"' if quoted else False, ignore_empty_lines=False
            ),
            pyarrow.csv.ConvertOptions(column_types=dict.fromkeys(names, pa.string()), check_utf8=False),
        ).combine_chunks()

    try:
        tables = list(in_threads(parsed, piece, LEAST_ROWS if len(piece) > 1 else 0))
    except pa.ArrowInvalid:
        return None
    return [Cells(column) for column in pa.concat_tables(tables).columns]


def _quotes_enclose_cells(lines: Any, separator: str) -> bool:
    """Return whether all quotes in an Arrow buffer enclose a whole cell within one line, or are doubled inside such a
    cell. Arrow's regular expressions take linear time."""
    cell_ends = rf"\x{{{ord(separator):x}}}\r\n"
    cell = rf'(?:"(?:[^"\r\n]|"")*"|[^"{cell_ends}]*)'

    # View the lines as one Arrow string, without a copy.
    offsets = pa.py_buffer(np.array([0, len(lines)], np.int64))
    text = pa.Array.from_buffers(pa.large_string(), 1, [None, offsets, lines])
    return bool(pc.match_substring_regex(text, rf"\A{cell}(?:[{cell_ends}]{cell})*\z")[0].as_py())


def _irregular_columns(
    piece: str, text: TextIO, layout: _Layout, request: ReaderArguments, rows_before: int, lines_before: int
) -> tuple[list[Cells], int]:
    """Parse any piece row by row, and return its columns and the number of lines that were read.

    If the piece ends within a cell, the rest of that row is read from `text`. Empty cells at the end of a row are
    ignored. Any other difference in length is refused, because it may have shifted the values.
    """
    separator = layout.separator
    headings = layout.headings
    width = max(index + 1 for index, heading in enumerate(headings) if heading.strip())
    lines = io.StringIO(piece, newline="").readlines()
    further_lines = iter(lambda: _whole_lines(text, 0), "")
    records = _records(
        chain(lines, further_lines), lines_before, separator, quoted=request.options.is_quoted, strict=True
    )
    rows: list[list[str]] = []
    first_joined_row = None
    # The lines of a letter often have as many commas as a row of a narrow table, but not as many tabs.
    text_positions = [] if separator == "\t" else request.text_positions(headings)
    try:
        while (previous_line := records.line_num) < len(lines):
            row = next(records)
            if not any(map(str.strip, row)):
                row = []
            elif len(row) < width or any(map(str.strip, row[width:])):
                problem = (
                    f"row {rows_before + len(rows) + 1} has {len(row)} cells, and there are {width} headings; it "
                    f"begins with {shown(separator.join(row))}. If it is a note, remove it. Otherwise, give it one "
                    f"cell for each heading, and put cells that contain {separator!r} in quotation marks"
                )
                if not request.options.is_quoted:
                    problem += f", which needs parameter {PREFIX}quotes=double"
                elif records.line_num > previous_line + 1:
                    problem += f". If {_UNQUOTED}"
                if len(row) == width + 1 and rows_before + len(rows) == layout.rows_before:
                    problem += ". If its first cell is a row name of R, write the file with row.names=FALSE"
                elif len(row) < width and records.line_num == len(lines) and not piece.endswith(("\n", "\r")):
                    problem += ". The file ends within this row, so it may be cut off"
                raise TableError(problem)
            elif (
                first_joined_row is None
                and records.line_num > previous_line + 1
                and not any("\n" in row[position] for position in text_positions)
                and _joins_rows(row, separator)
            ):
                line_range = f"lines {lines_before + previous_line + 1} to {lines_before + records.line_num}"
                first_joined_row = f"row {rows_before + len(rows) + 1}, {line_range}"
            padded = row + [""] * len(headings)
            rows.append(padded[: len(headings)])
    except csv.Error as error:
        number = rows_before + len(rows) + 1
        if "field limit" in str(error):
            raise TableError(
                f"row {number} has a cell of more than {MAX_CHARACTERS:,} characters, or a quotation mark that is not "
                f"closed. If {_UNQUOTED}"
            ) from None
        cause = "before the file ends, so it may be cut off" if "end of data" in str(error) else f"properly ({error})"
        raise TableError(f"row {number} has a quotation mark that is not closed {cause}. If {_UNQUOTED}") from None

    if first_joined_row:
        request.warn(
            Fault.ROWS_LOST,
            "lines that look like rows are between two quotation marks, and are read as the text of one cell; if they "
            f"are rows, remove the marks, or set parameter {PREFIX}quotes=none",
            private=f"first in {first_joined_row}",
        )

    columns = [pa.chunked_array([[row[index] for row in rows]], pa.string()) for index in range(len(headings))]
    return list(map(Cells, columns)), records.line_num


def _joins_rows(row: Sequence[str], separator: str) -> bool:
    """Return whether each line of the row would be a whole row without the quotes, which may mean 'ditto' or inches."""
    cells = (cell if "\n" in cell or "\r" in cell else "" for cell in row)
    lines = [line.split(separator) for line in _LINE.findall(separator.join(cells))]
    if len(row) < 2 or len(lines) < 2 or any(len(line) != len(row) for line in lines):
        return False
    # An address can have as many commas by chance, but then it has words where the row has numbers.
    cells_in_numeric_columns = (
        line[position] for position, cell in enumerate(row) if is_number(cell) for line in lines
    )
    return all(is_number(text) or text.strip().lower() in MISSING_NUMBERS for text in cells_in_numeric_columns)
