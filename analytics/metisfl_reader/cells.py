"""The cells of a table before they are converted."""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cached_property
from typing import Any, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.faults import Warn
from metisfl.spec.table import comparable
from metisfl_reader.options import FileOptions

BOOLEANS = {0.0: "False", 1.0: "True"}
IMPOSSIBLE_DATE = "has a date or a time that does not exist, such as a code for an unknown one; correct it"

_NUMBERS = (int, float, np.integer, np.floating, Decimal)
_BOOLEANS = (bool, np.bool_)


@dataclass(frozen=True)
class ReaderArguments:
    """The arguments for a file format's reader: expected headings, the site's options, and reporting functions."""

    headings: Sequence[str]
    """The headings that are expected. A draft has none."""

    options: FileOptions
    check: Callable[[Sequence[str]], object]
    """A function that checks the headings that were found, and raises TableError if they do not fit.

    It is called before the rows are read, which takes long.
    """

    log: Callable[[str], None]
    warn: Warn
    texts: Collection[str] = ()
    """The headings of the columns that are known to hold free text."""

    progress: Callable[[int], None] = lambda rows: None
    """A function that gets the number of rows so far, while a CSV file is read."""

    def text_positions(self, headings: Sequence[str]) -> list[int]:
        texts = set(map(comparable, self.texts))
        return [position for position, heading in enumerate(headings) if comparable(heading) in texts]


@dataclass(frozen=True)
class Cells:
    """One column. Spreadsheets and Parquet store numbers as such, and their cells must not be parsed like text."""

    texts: Any
    """An Arrow array of strings, which are empty in cells with a number."""

    numbers: NDArray[Any] | None = None
    """The stored numbers, with NaN in other cells. They are float32 if they were stored so, and otherwise float64."""

    labels: Mapping[Any, str] = field(default_factory=dict)
    """What stored numbers or texts stand for: booleans, and the value labels of Stata and SPSS."""

    _converted: dict[tuple[str, ...], NDArray[np.float64]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    @classmethod
    def of(cls, values: Sequence[Any]) -> Self:
        """Create a column from Python objects. None is an empty cell."""
        kinds = set(map(type, values))
        booleans = {kind for kind in kinds if issubclass(kind, _BOOLEANS)}
        numeric: set[type] = {kind for kind in kinds - booleans if issubclass(kind, _NUMBERS)}
        # Among measurements, TRUE is a mistake and not the number 1.
        is_boolean = bool(booleans) and all(value in (0, 1) for value in values if type(value) in numeric)
        if is_boolean:
            numeric |= booleans
        numbers = np.array([value if type(value) in numeric else np.nan for value in values], np.float64)
        texts = ["" if value is None or type(value) in numeric else str(value) for value in values]
        return cls(pa.array(texts, pa.string()), numbers, BOOLEANS if is_boolean else {})

    @cached_property
    def encoded(self) -> tuple[Any, NDArray[np.int32]]:
        """The distinct texts, and the position of each cell's text among them."""
        encoded = pc.dictionary_encode(self.texts)
        encoded = encoded.combine_chunks() if isinstance(encoded, pa.ChunkedArray) else encoded
        return encoded.dictionary, np.asarray(encoded.indices, np.int32)

    def plain_numbers(self, missing: tuple[str, ...]) -> NDArray[np.float64]:
        """Return `plain_numbers` of the texts. It is kept, because a new project drafts its table and then reads it."""
        if missing not in self._converted:
            self._converted[missing] = plain_numbers(self.texts, missing)
        return self._converted[missing]

    def take(self, indices: NDArray[np.intp]) -> Cells:
        return Cells(self.texts.take(indices), None if self.numbers is None else self.numbers[indices], self.labels)

    def slice(self, start: int, stop: int) -> Cells:
        return Cells(self.texts[start:stop], None if self.numbers is None else self.numbers[start:stop], self.labels)

    def text(self, index: int) -> str:
        """Return one cell, as a person would write it."""
        if self.numbers is not None and not np.isnan(self.numbers[index]):
            return as_text(self.numbers[index])
        return str(self.texts[index].as_py()).strip()

    def all_texts(self) -> list[str]:
        """Return each cell as `text` does."""
        texts = [text.strip() for text in self.texts.to_pylist()]
        if self.numbers is not None:
            for index in np.flatnonzero(~np.isnan(self.numbers)):
                texts[index] = as_text(self.numbers[index])
        return texts

    def are_empty(self) -> NDArray[np.bool_]:
        """Return a mask of the cells that have neither a stored number nor any text besides spaces."""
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

    unreadable: Mapping[str, str] = field(default_factory=dict)
    """Maps the heading of each column whose values could not be converted to the reason.

    Such a column holds its raw stored numbers, and is refused if it is declared.
    """

    separator: str = ""
    """The separator of a CSV file; empty for other formats."""

    encoding: str = ""
    """The encoding of a CSV or JSON file; empty for other formats."""

    title: str = ""
    """The title of a workbook's sheet; empty for other formats."""

    def row(self, index: int) -> list[str]:
        return [cells.text(index) for cells in self.columns]

    def without_empty_rows(self) -> Sheet:
        """Return the sheet without the rows whose cells are all empty."""
        # Each column narrows down the rows that may be empty.
        empty = np.arange(len(self.rows))
        for cells in self.columns:
            candidates = cells if len(empty) == len(self.rows) else cells.take(empty)
            empty = empty[candidates.are_empty()]
            if not len(empty):
                return self
        kept = np.delete(np.arange(len(self.rows)), empty)
        return replace(self, columns=[cells.take(kept) for cells in self.columns], rows=self.rows[kept])


def plain_numbers(texts: Any, missing: Sequence[str]) -> NDArray[np.float64]:
    """Convert texts that are numbers as programs write them. Those in `missing` become NaN. Raises ArrowInvalid."""
    numbers = np.empty(len(texts))
    start = 0
    for chunk in filter(len, getattr(texts, "chunks", [texts])):  # A chunk stays in the processor's cache.
        chunk = pa.concat_arrays([chunk]) if chunk.offset else chunk
        absent = _are_among(chunk, missing)
        # With a new bitmap of valid cells, no text is copied.
        valid = pa.py_buffer(~np.packbits(absent, bitorder="little"))
        chunk = pa.Array.from_buffers(chunk.type, len(chunk), [valid, *chunk.buffers()[1:]])
        block = numbers[start : start + len(chunk)]
        value_buffer = pc.cast(chunk, pa.float64()).buffers()[1]
        block[:] = np.frombuffer(value_buffer, np.float64, len(chunk))
        block[absent] = np.nan
        start += len(chunk)
    return numbers


def _are_among(texts: Any, markers: Sequence[str]) -> NDArray[np.bool_]:
    """Return which texts are null or one of the markers. This is faster than is_in, because most markers have a
    character that no number has."""
    content = bytes(texts.buffers()[2] or b"")  # This buffer has the bytes of all texts.
    is_marker = np.asarray(texts.is_null()) if texts.null_count else np.zeros(len(texts), np.bool_)
    for marker in markers:
        if not marker:
            is_marker |= np.asarray(pc.binary_length(texts)) == 0
        elif all(byte in content for byte in marker.encode()):
            is_marker |= np.asarray(pc.equal(texts, marker), np.bool_)
    return is_marker


def decoded(text: bytes, encoding: str = "utf-8") -> str:
    """Decode one cell's text with `encoding`, or else as Windows-1252, or else as Latin-1, which never fails."""
    for candidate in (encoding, "cp1252"):
        with suppress(UnicodeError, LookupError):
            return text.decode(candidate)
    return text.decode("latin-1")


def as_text(number: Any) -> str:
    """Return a stored number as the value of a category, with the fewest digits that identify it in its type."""
    return str(number + 0).removesuffix(".0")  # The addition removes a negative zero.
