"""Converts cells to numbers. What 1,234 means is taken from the file's other numbers, or the file is refused."""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import ColumnSpec, comparable
from metisfl_reader.cells import Cells, as_text, plain_numbers
from metisfl_reader.errors import CellError, TableError, shown
from metisfl_reader.options import ARROW, PREFIX, YES_NO_PAIRS, ColumnOptions, column_key

MISSING = ("", "na", "n/a", "n.a.", "#n/a", "#nv", "<na>", "nan", "null", "\\n", "?", ".")
"""Markers of missing values in any column, in lower case."""

MISSING_NUMBERS = (*MISSING, "none", "missing", "-", "--", "–", "—")
"""Markers of missing values in numeric columns. The additional ones could be values of a category."""

LARGEST = 1e24
"""The largest accepted number. Sums of squares of larger ones do not fit into the statistics."""

_SAMPLE_ROWS = 1000
_SAMPLE_COLUMNS = 100
"""So many columns are searched together, because Arrow compiles a regular expression anew for each search."""

LIMIT_SIGN = r"(?:[<>]=?|[≤≥])\s*"
"""The pattern of what stands before a limit of measurement, as in <3 or ≥ 1000."""

_LIMIT = rf"^\s*{LIMIT_SIGN}([-+]?[.,]?\d[\d.,'’ \xa0]*([eE][-+]?\d+)?)\s*$"
_AMBIGUOUS = r"^[-+]?[1-9]\d{0,2}[.,]\d{3}$"
_DATE = re.compile(r"\d{4}-\d\d-\d\d([ T].*)?|\d\d?[./]\d\d?[./]\d{2,4}|\d\d?:\d\d(:\d\d)?")
_SPACES = " '’\u00a0\u202f\u2009"
"""Characters that group digits with either decimal mark."""


@dataclass(frozen=True)
class Notation:
    """How a file writes the values of a column."""

    own: ColumnOptions
    decimal: str | None
    """The decimal mark; None if no number shows it."""

    is_declared: bool = False
    shared: Sequence[str] = ()
    """The site's markers of missing values in all columns."""

    dates: str | None = None
    timezone: str | None = None

    @property
    def missing(self) -> list[str]:
        return [*self.shared, *self.own.missing]


def decimal_mark(columns: Sequence[Cells]) -> str | None:
    """Return the decimal mark of most numbers that can be read in only one way, in the first rows that have such
    numbers."""
    for start in range(0, len(columns[0].texts) if columns else 0, _SAMPLE_ROWS):
        votes = dict.fromkeys(".,", 0)
        samples = [
            cells.texts.slice(start, _SAMPLE_ROWS).cast(pa.large_string())
            for cells in columns
            # Stored numbers have no mark.
            if cells.numbers is None or np.isnan(cells.numbers[start : start + _SAMPLE_ROWS]).any()
        ]
        chunks = [chunk for sample in samples for chunk in getattr(sample, "chunks", [sample])]
        for first in range(0, len(chunks), _SAMPLE_COLUMNS):
            texts = pc.utf8_trim_whitespace(pa.concat_arrays(chunks[first : first + _SAMPLE_COLUMNS]))
            texts = texts.filter(pc.or_(pc.match_substring(texts, "."), pc.match_substring(texts, ",")))
            fits_point, fits_comma = (_matches(texts, _pattern(mark)) for mark in ".,")
            votes["."] += int((fits_point & ~fits_comma).sum())
            votes[","] += int((fits_comma & ~fits_point).sum())
        if any(votes.values()):
            return max(votes, key=votes.__getitem__)
    return None


def to_numbers(cells: Cells, column: ColumnSpec, notation: Notation) -> NDArray[np.float64]:
    """Convert cells to numbers, with NaN for missing values, in the declared unit. Raises CellError."""
    own = notation.own
    is_limit = are_limits(cells, notation) if column.detection_limits else np.False_
    if is_limit.any():
        cells = without_limit_signs(cells, is_limit)
    if cells.numbers is not None and not np.isnan(cells.numbers).any():
        numbers = cells.numbers.astype(np.float64)
    else:
        numbers = _with_stored(_parsed(cells, notation), cells)

    def stored(number: str) -> float:
        """Round a number to the column's stored type for a comparison. A float32 of 0.1 is above the float64 of 0.1."""
        with np.errstate(over="ignore"):
            return float(number if cells.numbers is None else cells.numbers.dtype.type(number))

    def beyond(bound: str) -> Callable[[str], str]:
        """Return a function that words the problem of a number that is beyond this bound."""
        when = " after its conversion" if own.converts else ""
        return lambda text: f"is {bound}{when}; check the value and the unit{own.missing_advice(as_text(float(text)))}"

    for marker in notation.missing:
        with suppress(ValueError):
            numbers = np.where(numbers == stored(marker), np.nan, numbers)
    if is_limit.any():  # A marker such as 999 does not apply to >999.
        numbers = np.where(is_limit, legible_numbers(cells, notation.decimal), numbers)

    # Messages show a number in the precision in which the file stores it.
    written = numbers if cells.numbers is None else numbers.astype(cells.numbers.dtype, copy=False)
    if own.converts:
        numbers = _in_declared_unit(numbers, column, own)
    _refuse((numbers > LARGEST) | (numbers < -LARGEST), written, beyond(f"infinite or beyond ±{LARGEST:g}"))
    if column.min is not None:
        _refuse(numbers < stored(column.min), written, beyond(f"below the declared min of {column.min}"))
    if column.max is not None:
        _refuse(numbers > stored(column.max), written, beyond(f"above the declared max of {column.max}"))

    # A float32 that passed the checks can still lie just outside the bounds as a float64.
    if written.dtype == np.float32:
        numbers = numbers.clip(float(column.min or "-inf"), float(column.max or "inf"))
    return numbers


def are_limits(cells: Cells, notation: Notation) -> NDArray[np.bool_]:
    """Return which cells are results beyond a limit of measurement, such as <3, and no markers of the site."""
    texts, positions = cells.encoded
    is_marker = np.asarray(pc.is_in(pc.utf8_trim_whitespace(texts), pa.array(notation.missing, pa.string())))
    return np.asarray((_matches(texts, _LIMIT) & ~is_marker)[positions])


def without_limit_signs(cells: Cells, is_limit: Any) -> Cells:
    """Return the cells with only the number in each that `is_limit`."""
    return replace(
        cells, texts=pc.if_else(is_limit, pc.replace_substring_regex(cells.texts, _LIMIT, r"\1"), cells.texts)
    )


def with_mapped_numbers(cells: Cells, own: ColumnOptions) -> Cells:
    """Return the cells with the numbers to which the site maps texts, such as 1.5 for <3. Raises TableError."""
    meant = {comparable(text): number for text, number in own.values.items()}
    maps_numbers = _matches(pa.array(meant), f"{_pattern('.')}|{_pattern(',')}").any()
    if maps_numbers or not all(re.fullmatch(r"-?\d+(\.\d+)?", number) for number in meant.values()):
        raise TableError(
            f"column '{own.name}' is numeric, so {PREFIX}values.{own.name} can only map texts to numbers with a "
            f"decimal point, as in '<3{ARROW}1.5'",
            own.name,
        )
    texts, positions = cells.encoded
    mapped = np.array([float(meant.get(comparable(text), "nan")) for text in texts.to_pylist()])[positions]
    return replace(cells, texts=pc.if_else(np.isnan(mapped), cells.texts, ""), numbers=_with_stored(mapped, cells))


def _in_declared_unit(numbers: NDArray[np.float64], column: ColumnSpec, own: ColumnOptions) -> NDArray[np.float64]:
    """Apply the site's factor and offset. A rounding error does not move a number beyond the column's bounds."""
    with np.errstate(over="ignore"):
        converted = numbers * own.factor + own.offset
    clipped = converted.clip(float(column.min or "-inf"), float(column.max or "inf"))
    return np.where(np.isclose(converted, clipped, rtol=1e-9, atol=1e-9 * abs(own.offset)), clipped, converted)


def legible_numbers(cells: Cells, decimal: str | None) -> NDArray[np.float64]:
    """Convert cells to numbers, with NaN for each that is not one. This refuses nothing, and serves only to find out
    what a table holds."""
    mark = "," if decimal == "," else "."
    with suppress(pa.ArrowInvalid):
        if mark == ".":
            return _with_stored(plain_numbers(cells.texts, [""]), cells)
    distinct, positions = cells.encoded
    texts = pc.utf8_trim_whitespace(distinct)
    with_mark = _numbers_with_mark(texts, mark)
    with_other_mark = _numbers_with_mark(texts, _other_mark(mark))
    return _with_stored(np.where(np.isnan(with_mark), with_other_mark, with_mark)[positions], cells)


def _numbers_with_mark(texts: Any, mark: str) -> NDArray[np.float64]:
    """Convert the texts that are numbers with this decimal mark. The others become NaN."""
    return _cast_with_mark(_with_nulls(texts, ~_matches(texts, _pattern(mark))), mark)


def _other_mark(mark: str) -> str:
    """Return the mark that groups digits if `mark` is the decimal mark."""
    return "," if mark == "." else "."


def _with_stored(parsed: NDArray[np.float64], cells: Cells) -> NDArray[np.float64]:
    """Return the numbers that the file stores as such, and the `parsed` ones for the other cells."""
    return parsed if cells.numbers is None else np.where(np.isnan(cells.numbers), parsed, cells.numbers)


def _parsed(cells: Cells, notation: Notation) -> NDArray[np.float64]:
    """Parse texts as numbers, with NaN for missing values, in the fastest way that fits. Raises CellError."""
    texts = cells.texts
    if notation.decimal == "." or pc.max(pc.binary_length(texts)).as_py() == 0:
        # A cast that fails takes as long as one that succeeds, so the most common markers are removed first.
        with suppress(pa.ArrowInvalid):
            return cells.plain_numbers(("", "NA", *notation.missing))

    texts = pc.utf8_trim_whitespace(texts)
    markers = pa.array([*MISSING_NUMBERS, *(marker.lower() for marker in notation.missing)])
    texts = _with_nulls(texts, pc.is_in(pc.utf8_lower(texts), markers))

    # A cast is enough if no text can have digits in groups.
    mark = notation.decimal or "."
    if not _any_contains(texts, _other_mark(mark)) and (notation.decimal or not _any_contains(texts, ".")):
        with suppress(pa.ArrowInvalid):
            return _cast(pc.replace_substring(texts, ",", "."))
    return _parsed_strictly(pc.replace_substring(texts, "−", "-"), notation)


def _parsed_strictly(texts: Any, notation: Notation) -> NDArray[np.float64]:
    """Parse numbers the slow way, which accepts digits in groups and explains errors."""
    mark = notation.decimal or "."
    grouping = _other_mark(mark)

    # Refuse texts that are not numbers with this mark.
    invalid = ~_matches(texts, _pattern(mark)) & np.asarray(pc.is_valid(texts))
    fits_other_mark = _matches(texts, _pattern(grouping))
    all_fit_other_mark = (fits_other_mark | np.asarray(pc.is_null(texts))).all()
    if all_fit_other_mark:
        advice = f"set {notation.own.parameter('decimal', grouping)}"
    else:
        advice = "write all numbers with one mark"
    problem = f"is not a number with the decimal mark '{mark}', which this file is read with; {advice}"
    _refuse(invalid & fits_other_mark, texts, lambda _: problem)
    _refuse(invalid, texts, lambda text: _why_no_number(text, notation.own))

    # Refuse numbers such as 1,234, unless it is clear what their mark means.
    ambiguous = _matches(texts, _AMBIGUOUS)
    if notation.decimal is not None:
        grouped = np.asarray(pc.fill_null(pc.match_substring(texts, grouping), False))
        # A number such as 1,234.5 shows that this column groups digits.
        is_grouping_known = notation.is_declared or bool((grouped & ~ambiguous).any())
        ambiguous = ambiguous & grouped & (not is_grouping_known)
    point_parameter, comma_parameter = (notation.own.parameter("decimal", candidate) for candidate in ".,")
    problem = (
        f"may have decimals or thousands. If the decimal mark is a point, set {point_parameter}. "
        f"If it is a comma, set {comma_parameter}"
    )
    _refuse(ambiguous, texts, lambda _: problem)
    return _cast_with_mark(texts, mark)


def _why_no_number(text: str, own: ColumnOptions) -> str:
    """Return the part of a message that says why a text is not a number, and what to do about it."""
    if _DATE.fullmatch(text):
        return "is a date or a time, and not a number; if a spreadsheet program has converted it, enter it again"
    if any(text.strip().casefold() in pair for pair in YES_NO_PAIRS):
        return (
            "is not a number; write no as 0 and yes as 1, or declare the column as a Category, and map the site's "
            f"spellings with {PREFIX}values.{column_key(own.name)}"
        )
    if re.fullmatch(_LIMIT, text):
        mapping = "|".join(f"{spelling}{ARROW}{value}" for spelling, value in {**own.values, text: "NUMBER"}.items())
        return (
            f"is not a number; to choose one for it, set {own.parameter('values', mapping)}. "
            "A new study can read all such results as their limits, with detectionLimits: true for the column"
        )
    # A marker would discard a measurement such as '12 cm'.
    is_measured = any(map(str.isdigit, text))
    return f"is not a number; correct it{'' if is_measured else own.missing_advice(text)}"


def _cast_with_mark(texts: Any, mark: str) -> NDArray[np.float64]:
    """Convert texts that are valid numbers with this decimal mark, after removing the marks that group their digits."""
    digits = pc.replace_substring_regex(texts, f"[{_other_mark(mark)}{_SPACES}]|^\\+", "")
    return _cast(pc.replace_substring(digits, ",", "."))


def _pattern(mark: str) -> str:
    """Return the regular expression of a number with this decimal mark, whose digits may be in groups."""
    grouping = _other_mark(mark)
    whole = rf"(\d+|[1-9]\d{{0,2}}([{grouping}{_SPACES}]\d{{3}})+)"
    return rf"^[-+]?({whole}([{mark}]\d*)?|[{mark}]\d+)([eE][-+]?\d+)?$"


def _matches(texts: Any, pattern: str) -> NDArray[np.bool_]:
    return np.asarray(pc.fill_null(pc.match_substring_regex(texts, pattern), False), np.bool_)


def _any_contains(texts: Any, character: str) -> bool:
    return bool(pc.any(pc.match_substring(texts, character)).as_py())


def _with_nulls(texts: Any, missing: Any) -> Any:
    """Return the texts with null where `missing` is true."""
    return pc.if_else(missing, None, texts)


def _cast(texts: Any) -> NDArray[np.float64]:
    return np.asarray(pc.cast(texts, pa.float64()), np.float64)


def _refuse(wrong: NDArray[np.bool_], values: Any, problem: Callable[[str], str]) -> None:
    """Raise CellError for the first `wrong` value, if there is one. `problem` words what is wrong with its text."""
    if wrong.any():
        index = int(wrong.argmax())
        text = str(values[index])
        raise CellError(index, f"{shown(text)} {problem(text)}", int(wrong.sum()))
