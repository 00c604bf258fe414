"""Identifies each row of a table by 64 bits: a digest of its person, or else of its cells.

A digest depends only on the values: not on the file's format, the order of rows and columns, or how a federation
declares them. It decides which rows are held out, so a change here moves the rows of every run that continues.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl.tables.preparation import Columns
from metisfl.tables.threads import in_threads
from metisfl_reader.cells import BOOLEANS, Cells, Sheet, plain_numbers
from metisfl_reader.errors import TableError

type Digests = NDArray[np.uint64]

# These are not the reader's patterns and markers, which may change between releases.
_ROW_NUMBERS = re.compile(r"(unnamed: \d+)?")
_MISSING = pa.array(["", "na", "n/a", "n.a.", "#n/a", "#nv", "<na>", "nan", "nat", "null", "none", "\\n", "?", "."])
_SPACE = "[ '’\u00a0\u202f\u2009]"
_NUMBER = r"^-?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?$"
_SPELLINGS = (
    ("−", "-"),
    (rf"^\+|{_SPACE}", ""),
    (r"^(-?\d+),(\d{3}),(\d{3})(?:,(\d{3}))?(\.|$)", r"\1\2\3\4\5"),
    (r"^(-?\d+)\.(\d{3})\.(\d{3})(?:\.(\d{3}))?(,|$)", r"\1\2\3\4\5"),
    (r"^(-?\d+)[.,](\d{3})[.,]", r"\1\2."),
    (",", "."),
)
"""Replacements that turn any notation of a number into that of `_NUMBER`. 1,234 is taken to have decimals."""

_BLOCK_ROWS = 16_384
_BLOCK_NUMBERS = 65_536
"""With smaller blocks, threads often wait for the interpreter's lock."""

_SAMPLE_ROWS = 100


def row_digests(
    sheet: Sheet, converted: Columns, position: Callable[[str], int], person: str | None, only: Sequence[str] = ()
) -> Digests:
    """Return the digest of each row's person, or else of its cells in the columns `only`, or else of all its cells.

    `converted` has the declared columns, whose numbers need not be parsed again. Raises TableError if a row has no
    person.
    """
    if person is not None:
        digests = _of_cells(sheet.columns[position(person)], np.float64)
        if not digests.all():
            row = sheet.rows[digests.argmin()]
            raise TableError(f"row {row}, column '{person}': the person is missing; every row needs one", person)
        return digests

    numbers = {position(name): values for name, values in converted.items() if values.dtype.kind == "f"}
    headings = list(map(comparable, sheet.headings))

    def hash_column(index: int) -> Digests:
        cells = sheet.columns[index]
        # As float32, because formats differ in the digits that they keep.
        is_parsed = index in numbers and not cells.labels  # Labels may have been read in place of the codes.
        column = _of_converted(cells, numbers[index]) if is_parsed else _of_cells(cells, np.float32)
        # The heading ties each value to its column. The factor is odd, so that the product loses no bits.
        column *= _of_words(pa.array([headings[index]]))[0] | np.uint64(1)
        return column

    hashed_columns = []
    for name in only:
        with suppress(TableError):  # An optional column that the file lacks adds nothing, like an empty one.
            hashed_columns.append(position(name))
    if not only:
        # R and pandas write the numbers of rows without a heading. They change when rows are removed.
        hashed_columns = [index for index, heading in enumerate(headings) if not _ROW_NUMBERS.fullmatch(heading)]
    digests = np.zeros(len(sheet.rows), np.uint64)
    for column in in_threads(hash_column, hashed_columns, len(sheet.rows)):
        digests += column
    return digests


def row_and_person_digests(
    sheet: Sheet, converted: Columns, position: Callable[[str], int], person: str | None, only: Sequence[str] = ()
) -> Digests:
    """Return the digests of all cells, with shape (1, rows). With `person` or `only`, their `row_digests` follow, and
    the shape is (2, rows)."""
    digests = [row_digests(sheet, converted, position, None)]
    if person is not None or only:
        digests.append(row_digests(sheet, converted, position, person, only))
    return np.stack(digests)


def value_digests(columns: Columns, names: Iterable[str], rows: int) -> Digests:
    """Return the digest of each row's converted values in the columns `names`.

    Unlike `row_digests`, it does not depend on how a file spells them, but on the order of a category's values.
    """

    def hash_column(name: str) -> Digests:
        values = columns[name]
        if values.dtype.hasobject:
            column = _of_words(pa.array(values, pa.large_string()))
        else:
            column = _of_numbers(values, np.float32)
        column *= _of_words(pa.array([name]))[0] | np.uint64(1)
        return column

    return sum(in_threads(hash_column, names, rows), np.zeros(rows, np.uint64))


def cell_digests(cells: Cells) -> Digests:
    """Return the digests that the cells would have if they identified persons, and 0 for missing values."""
    return _of_cells(cells, np.float64)


def _of_converted(cells: Cells, numbers: NDArray[np.float64]) -> Digests:
    """Return the same digests as `_of_cells`, but faster, from numbers that are already parsed.

    Missing values and whole numbers from 1,000 on are read again from their text, because the site's options decide how
    markers and spellings such as 1,234 are parsed.
    """
    digests = _of_numbers(numbers, np.float32)

    reread = np.flatnonzero(~((numbers < 1000) & (numbers > -1000)))
    large_or_missing = numbers[reread]
    reread = reread[np.isnan(large_or_missing) | (large_or_missing == np.rint(large_or_missing))]
    if len(reread) and cells.numbers is None:  # Most are empty, and taking them would copy all texts.
        reread = reread[np.asarray(pc.binary_length(cells.texts))[reread] > 0]
    if len(reread):
        stored = None if cells.numbers is None else cells.numbers[reread]
        digests[reread] = _of_cells(Cells(cells.texts.take(reread), stored), np.float32)
    return digests


def _of_cells(cells: Cells, precision: Any) -> Digests:
    """Return the digest of each cell, and 0 for missing values."""
    digests = _of_texts(cells, precision)
    if cells.numbers is None:
        return digests
    if cells.labels == BOOLEANS:  # Hash booleans as the words that a CSV file has for them.
        stored = _of_words(pa.array(["false", "true"]))[(cells.numbers == 1).astype(np.intp)]
    else:
        stored = _of_numbers(cells.numbers, precision)
    return np.where(np.isnan(cells.numbers), digests, stored)


def _of_texts(cells: Cells, precision: Any) -> Digests:
    """Return the digest of each cell's text. A text that spells a number gets the digest of that number."""
    texts = cells.texts
    with suppress(pa.ArrowInvalid):
        # Try a sample first, because a cast that fails takes as long as one that succeeds.
        _plain_numbers(texts[:_SAMPLE_ROWS])
        if not np.isinf(numbers := _plain_numbers(texts)).any():
            return _of_numbers(numbers, precision)

    # Hash each different text as a word.
    distinct, positions = cells.encoded
    words = pc.utf8_lower(pc.utf8_trim_whitespace(distinct))
    if pc.any(pc.ends_with(words, "00:00:00")).as_py():  # Workbooks have no dates without a time.
        words = pc.replace_substring_regex(words, "[ t]00:00:00$", "")
    digests = _of_words(words)
    digests[np.asarray(pc.is_in(words, _MISSING))] = 0

    # Replace the digests of the words that are numbers in some notation.
    candidates = np.flatnonzero(pc.match_substring_regex(words, rf"^([-+−.,e\d]|{_SPACE})+$"))
    plain_spellings = words.take(candidates)
    for pattern, replacement in _SPELLINGS:
        plain_spellings = pc.replace_substring_regex(plain_spellings, pattern, replacement)
    is_number = np.asarray(pc.match_substring_regex(plain_spellings, _NUMBER))
    digests[candidates[is_number]] = _of_numbers(_plain_numbers(plain_spellings.filter(pa.array(is_number))), precision)
    return digests.take(positions)


def _plain_numbers(texts: Any) -> NDArray[np.float64]:
    """Convert texts that are plain numbers, empty or NA. Raises ArrowInvalid."""
    return plain_numbers(texts, ("", "NA"))


def _of_numbers(numbers: NDArray[np.float64], precision: Any) -> Digests:
    """Return the digest of each number after rounding it to the dtype `precision`, and 0 for NaN."""
    digests = np.empty(len(numbers), np.uint64)
    for start in range(0, len(numbers), _BLOCK_NUMBERS):
        with np.errstate(over="ignore"):
            block = numbers[start : start + _BLOCK_NUMBERS].astype(precision) + precision(0)  # -0.0 becomes 0.0
        bits = digests[start : start + _BLOCK_NUMBERS]
        bits[:] = block.view(f"u{block.itemsize}")
        bits += np.uint64(1)  # The number 0 must not get the digest of a missing value.
        bits[np.isnan(block)] = 0
        _mix_in_place(bits)
    return digests


def _of_words(words: Any) -> Digests:
    """Return the digest of each word, made from the sum over its bytes, each mixed with its position."""
    digests = np.empty(len(words), np.uint64)
    words = words.cast(pa.large_binary())
    offsets = np.frombuffer(words.buffers()[1], np.int64, len(words) + 1, 8 * words.offset)
    content = np.frombuffer(words.buffers()[2] or b"", np.uint8)
    # Each byte takes about 40 bytes while it is mixed, so a block of long texts has fewer rows.
    mean_bytes = int(offsets[-1] - offsets[0]) // max(1, len(words))
    block_rows = max(1, _BLOCK_ROWS // (1 + mean_bytes // 100))
    for start in range(0, len(words), block_rows):
        borders = offsets[start : start + block_rows + 1]
        # The position of each byte in its word, counted from 1.
        positions = np.arange(borders[0], borders[-1]) - np.repeat(borders[:-1] - 1, np.diff(borders))
        byte_digests = _mix_in_place((positions << 8 | content[borders[0] : borders[-1]]).view(np.uint64))

        # The sum over a word is the difference between the running sums at its two borders.
        running_sums = np.zeros(len(positions) + 1, np.uint64)
        np.cumsum(byte_digests, out=running_sums[1:])
        digests[start : start + block_rows] = _mix_in_place(np.diff(running_sums[borders - borders[0]]))
    return digests


def _mix_in_place(bits: Digests) -> Digests:
    """Apply the finaliser of SplitMix64 in place. Only 0 becomes 0."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        bits ^= bits >> np.uint64(shift)
        bits *= np.uint64(factor)
    bits ^= bits >> np.uint64(31)
    return bits
