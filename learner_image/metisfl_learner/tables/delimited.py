"""Reads CSV and similar text files as cells of text. No library's guess of a type or a missing value is used."""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain, islice, pairwise
from typing import Any, BinaryIO, TextIO

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv

from metisfl.tables.threads import in_threads
from metisfl_learner.tables.cells import Cells, ReaderArguments, Sheet, decoded
from metisfl_learner.tables.errors import TableError, shown
from metisfl_learner.tables.headings import HEAD_ROWS, best_match, find_headings, is_number
from metisfl_learner.tables.numbers import MISSING_NUMBERS
from metisfl_learner.tables.options import PREFIX

_SEPARATORS = ",;\t|"
_HEAD_BYTES = 1 << 20
_CONTROL = re.compile(rb"[\x00-\x08\x0e-\x19]")
_LINE = re.compile(r"[^\r\n]+")
_DECIMAL_COMMA = re.compile(r"[-+]?\d+(,\d+)?")
_END_OF_DOS_FILE = b"\x1a"
_NOT_UTF8 = f"it is not UTF-8, and is read as Windows-1252; parameter {PREFIX}encoding names another encoding"
_UNQUOTED = f"the file does not put cells in quotation marks, set parameter {PREFIX}quotes=none"
_BLOCK_BYTES_OF_COLUMN = 10 << 10
_NARROW = 50
_LARGEST_BLOCK_BYTES = 4 << 20
_PIECE_BYTES = 16 << 20
"""The size of the piece of a file that one thread parses.

It is above _HEAD_BYTES, so the first piece has all lines that are skipped.
"""

_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
)
_WINDOWS_1252 = {byte: decoded(bytes([byte])) for byte in range(0x80, 0xA0)}
"""The characters in which Windows-1252 differs from Latin-1. Its five undefined bytes are kept, as they may be in a
column that is not declared."""


def read_delimited(content: bytes, request: ReaderArguments) -> Sheet:
    """Read the content of a CSV or similar file. Raises TableError."""
    content, encoding = decoded_as_utf8(content, request.options.encoding, request.log)
    content = content.removesuffix(_END_OF_DOS_FILE)
    separator, skipped, skipped_lines, headings = _layout(content, request)
    columns = _regular_columns(content, separator, skipped_lines, len(headings), quoted=request.options.is_quoted)
    if columns is None:
        columns = _irregular_columns(content, separator, skipped, headings, request)
    return _sheet(headings, columns, skipped, separator, encoding)


def read_delimited_pieces(
    open_file: Callable[[], BinaryIO], request: ReaderArguments, piece_bytes: int
) -> Iterator[tuple[Sheet, bool]]:
    """Read a CSV or similar file in pieces of whole rows, and yield each with whether it is the last.

    Raises TableError, and the errors of reading the file.
    """
    with open_file() as file:
        encoding = _stated_encoding(file.read(_HEAD_BYTES), request.options.encoding)
    is_windows = encoding is None and not _is_utf8(open_file)
    if is_windows:
        request.log(_NOT_UTF8)

    def as_utf8(text: str) -> bytes:
        return (text.translate(_WINDOWS_1252) if is_windows else text).encode()

    codec = "latin-1" if is_windows else encoding or "utf-8"
    with _decoding(codec), io.TextIOWrapper(open_file(), codec, newline="") as text:
        head = text.read(_HEAD_BYTES)
        separator, skipped, skipped_lines, headings = _layout(as_utf8(head.removeprefix("\ufeff")), request)
        text.seek(0)
        for _ in range(skipped_lines):
            text.readline()
        if not skipped_lines and head.startswith("\ufeff"):
            text.read(1)

        rows_before = skipped
        for piece, is_last in _whole_rows(text, separator, piece_bytes, quoted=request.options.is_quoted):
            content = as_utf8(piece).removesuffix(_END_OF_DOS_FILE)
            columns = _regular_columns(content, separator, 0, len(headings), quoted=request.options.is_quoted)
            if columns is None:
                columns = _irregular_columns(content, separator, 0, headings, request, rows_before)
            yield _sheet(headings, columns, rows_before, separator, "cp1252" if is_windows else codec), is_last
            rows_before += len(columns[0].texts)


def _layout(content: bytes, request: ReaderArguments) -> tuple[str, int, int, Sequence[str]]:
    """Return the separator, the numbers of rows and of lines before the first example, and the checked headings."""
    candidates = request.options.separator or _SEPARATORS
    heads = {candidate: _head(content, candidate, quoted=request.options.is_quoted) for candidate in candidates}
    separator = _choose_separator({candidate: head for candidate, (head, _) in heads.items()}, request)
    head, lines_before_row = heads[separator]
    skipped, headings = find_headings(head, request.headings, request.options.names)
    request.check(headings)
    return separator, skipped, lines_before_row[skipped], headings


def _sheet(headings: Sequence[str], columns: Sequence[Cells], rows_before: int, separator: str, encoding: str) -> Sheet:
    rows = np.arange(len(columns[0].texts)) + rows_before + 1
    usual_decimal = "." if separator == "," else None
    return Sheet(headings, columns, rows, usual_decimal=usual_decimal, separator=separator, encoding=encoding)


def _whole_rows(text: TextIO, separator: str, size: int, *, quoted: bool) -> Iterator[tuple[str, bool]]:
    """Yield the text in pieces of whole rows, each with whether it is the last.

    A piece has at least `size` characters, unless it is the only one.
    """
    previous = ""
    while lines := text.readlines(size):
        piece = "".join(lines)
        if quoted and '"' in piece:
            piece += _rest_of_row(lines, text, separator)
        if previous and len(piece) >= size:
            yield previous, False
            previous = ""
        previous += piece
    if previous:
        yield previous, True


def _rest_of_row(lines: list[str], text: TextIO, separator: str) -> str:
    """Return the further lines of `text` that belong to the last row in `lines`, because a cell has line breaks."""
    rest = []

    def further_lines() -> Iterator[str]:
        for line in text:
            rest.append(line)
            yield line

    records = csv.reader(chain(lines, further_lines()), delimiter=separator, skipinitialspace=True)
    with suppress(csv.Error):  # It is reported when the piece is read.
        while records.line_num < len(lines):
            next(records, None)
    return "".join(rest)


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


def decoded_as_utf8(content: bytes, encoding: str | None, note: Callable[[str], None]) -> tuple[bytes, str]:
    """Return the text in UTF-8, and the encoding in which it was read."""
    encoding = _stated_encoding(content, encoding)
    if encoding is None:
        if content.isascii():
            return content, "utf-8"
        with suppress(UnicodeDecodeError):
            content.decode()
            return content, "utf-8"
        note(_NOT_UTF8)
        return content.decode("latin-1").translate(_WINDOWS_1252).encode(), "cp1252"
    with _decoding(encoding):
        return content.decode(encoding).removeprefix("\ufeff").encode(), encoding


def _stated_encoding(head: bytes, option: str | None) -> str | None:
    """Return the encoding that the option or the beginning of a file states, or None. Raises TableError if the file is
    not text."""
    encoding = option or next((name for mark, name in _MARKS if head.startswith(mark)), None)
    # In UTF-16 without a byte order mark, an ASCII character at the beginning has a zero byte.
    if encoding is None and 0 in head[:2]:
        encoding = "utf-16-be" if head[0] == 0 else "utf-16-le"
    # Free text can have some control characters, such as backspaces. In random bytes, they are one in twelve.
    beginning = head[:1024]
    if encoding is None and len(_CONTROL.findall(beginning)) > max(2, len(beginning) // 40):
        raise TableError("it is neither text nor a table in a known format; save it as CSV, .xlsx or Parquet")
    return encoding


def _is_utf8(open_file: Callable[[], BinaryIO]) -> bool:
    with suppress(UnicodeDecodeError), io.TextIOWrapper(open_file(), "utf-8", newline="") as text:
        while text.read(_HEAD_BYTES):
            pass
        return True
    return False


@contextmanager
def _decoding(encoding: str) -> Iterator[None]:
    try:
        yield
    except UnicodeError as error:
        raise TableError(f"it is not text in {encoding} ({error}); set parameter {PREFIX}encoding") from None


def _records(content: bytes, separator: str, *, quoted: bool, strict: bool) -> Any:
    """Return a `csv.reader` over the UTF-8 content."""
    lines = io.TextIOWrapper(io.BytesIO(content), "utf-8", errors="replace", newline="")
    quotechar = '"' if quoted else None
    return csv.reader(lines, delimiter=separator, quotechar=quotechar, skipinitialspace=True, strict=strict)


def _head(content: bytes, separator: str, *, quoted: bool) -> tuple[list[list[str]], list[int]]:
    """Return the first rows, and the number of lines before each and after the last. A cell can have line breaks."""
    head = []
    lines = [0]
    with suppress(csv.Error):  # It is reported when the whole file is read.
        records = _records(content[:_HEAD_BYTES], separator, quoted=quoted, strict=False)
        for row in islice(records, HEAD_ROWS):
            head.append(row)
            lines.append(records.line_num)
    return head, lines


def _regular_columns(content: bytes, separator: str, skipped: int, width: int, *, quoted: bool) -> list[Cells] | None:
    """Read a file in which each line after `skipped` lines is a row of `width` cells. This is the fast way, and returns
    None for other files.

    `content` must be valid UTF-8.
    """
    if 0 in content:  # Older versions of Arrow overlook separators and line breaks after a zero byte.
        return None
    if quoted and not _quotes_enclose_cells(content, separator, skipped):
        return None

    # Blocks that fit into the processor's cache are parsed faster, but a block must be longer than any row.
    block_bytes = min(max(width, _NARROW) * _BLOCK_BYTES_OF_COLUMN, _LARGEST_BLOCK_BYTES)
    half_block = block_bytes // 2
    has_long_line = any(
        content.find(b"\n", offset, offset + half_block) < 0
        for offset in range(0, len(content) - half_block, half_block)
    )
    if has_long_line:
        block_bytes = _LARGEST_BLOCK_BYTES
    names = list(map(str, range(width)))

    def parsed(piece: slice) -> Any:
        # Each later piece begins with a line break, which Arrow would read as an empty row.
        skip = 1 if piece.start else skipped
        return pyarrow.csv.read_csv(
            pa.BufferReader(pa.py_buffer(content)[piece]),
            # Arrow's own threads would ignore the learner's limit.
            pyarrow.csv.ReadOptions(column_names=names, skip_rows=skip, block_size=block_bytes, use_threads=False),
            pyarrow.csv.ParseOptions(
                delimiter=separator, quote_char='"' if quoted else False, ignore_empty_lines=False
            ),
            pyarrow.csv.ConvertOptions(column_types=dict.fromkeys(names, pa.string()), check_utf8=False),
        ).combine_chunks()

    estimated_rows = content.count(b"\n", 0, _HEAD_BYTES) * len(content) // _HEAD_BYTES
    try:
        pieces = list(in_threads(parsed, _pieces(content), estimated_rows))
    except pa.ArrowInvalid:
        return None
    return [Cells(column) for column in pa.concat_tables(pieces).columns]


def _quotes_enclose_cells(content: bytes, separator: str, skipped: int) -> bool:
    """Return whether all quotes after `skipped` lines enclose a whole cell within one line, or are doubled inside such
    a cell.

    Arrow accepts other quotes without an error, and reads `"1"2` as 12. Its regular expressions take linear time.
    """
    start = sum(map(len, content[:_HEAD_BYTES].splitlines(keepends=True)[:skipped]))
    if content.find(b'"', start) < 0:  # Often only the headings have quotes.
        return True

    cell_ends = rf"\x{{{ord(separator):x}}}\r\n"
    cell = rf'(?:"(?:[^"\r\n]|"")*"|[^"{cell_ends}]*)'

    # View the content from `start` on as one Arrow string, without a copy.
    offsets = pa.py_buffer(np.array([start, len(content)], np.int64))
    text = pa.Array.from_buffers(pa.large_string(), 1, [None, offsets, pa.py_buffer(content)])
    return bool(pc.match_substring_regex(text, rf"\A{cell}(?:[{cell_ends}]{cell})*\z")[0].as_py())


def _pieces(content: bytes) -> list[slice]:
    """Divide the content into pieces of whole lines. All but the first piece begin with the line break before them,
    because Arrow would drop a byte order mark at the beginning."""
    cuts = [0]
    while (cut := content.find(b"\n", cuts[-1] + _PIECE_BYTES, -1)) >= 0:
        cuts.append(cut)
    return [slice(start, last + 1) for start, last in pairwise([*cuts, len(content) - 1])]


def _irregular_columns(
    content: bytes,
    separator: str,
    skipped: int,
    headings: Sequence[str],
    request: ReaderArguments,
    rows_before: int = 0,
) -> list[Cells]:
    """Read any file row by row. Empty cells at the end of a row are ignored. Any other difference in length is refused,
    because it may have shifted the values. `rows_before` is the number of the file's rows before `content`."""
    width = max(index + 1 for index, heading in enumerate(headings) if heading.strip())
    rows: list[list[str]] = []
    records = _records(content, separator, quoted=request.options.is_quoted, strict=True)
    previous_line = 0
    first_joined_row = None
    # The lines of a letter often have as many commas as a row of a narrow table, but not as many tabs.
    text_positions = [] if separator == "\t" else request.text_positions(headings)
    try:
        for row in records:
            if len(rows) < skipped or not any(map(str.strip, row)):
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
                raise TableError(problem)
            elif (
                first_joined_row is None
                and records.line_num > previous_line + 1
                and not any("\n" in row[position] for position in text_positions)
                and _joins_rows(row, separator)
            ):
                first_joined_row = f"row {rows_before + len(rows) + 1}"
                if not rows_before:  # Otherwise, the number of earlier lines is not known.
                    first_joined_row += f", lines {previous_line + 1} to {records.line_num}"
            previous_line = records.line_num
            padded = row + [""] * len(headings)
            rows.append(padded[: len(headings)])
    except csv.Error as error:
        number = rows_before + len(rows) + 1
        if request.texts and "field limit" in str(error):
            raise TableError(
                f"row {number} has a cell of more than {csv.field_size_limit():,} characters. If it is one text, save "
                f"the table as JSON Lines or Parquet. Otherwise, close its quotation mark, or if {_UNQUOTED}"
            ) from None
        raise TableError(
            f"row {number} has a quotation mark that is not closed properly ({error}). If {_UNQUOTED}"
        ) from None

    if first_joined_row:
        request.warn(
            "RowsLost",
            "lines that look like rows are between two quotation marks, and are read as the text of one cell; if they "
            f"are rows, remove the marks, or set parameter {PREFIX}quotes=none",
            private=f"first in {first_joined_row}",
        )

    body = rows[skipped:]
    columns = []
    for index in range(len(headings)):
        texts = [row[index] for row in body]
        columns.append(Cells(pa.array(texts, pa.string())))
    return columns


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
