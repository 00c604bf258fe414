"""Reads the declared columns of a table, and says where it does not match them."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from os import PathLike
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from metisfl.faults import Warn
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import ColumnSpec, ColumnType, comparable
from metisfl.tables.preparation import Columns, Preparation
from metisfl.tables.threads import in_threads
from metisfl.text import listed
from metisfl_reader.categories import ABSENT, UNKNOWN, declares_labels, to_indices
from metisfl_reader.cells import BOOLEANS, Cells, ReaderArguments, Sheet
from metisfl_reader.dates import to_days
from metisfl_reader.errors import CellError, TableError
from metisfl_reader.files import open_sheet
from metisfl_reader.headings import positions_of
from metisfl_reader.labels import by_labels, contradict_codes, labels_of
from metisfl_reader.numbers import Notation, decimal_mark, legible_numbers, to_numbers, with_mapped_numbers
from metisfl_reader.options import PREFIX, ColumnOptions, FileOptions, column_key
from metisfl_reader.other_rows import refuse_dashes, refuse_summaries, refuse_words, without_notes
from metisfl_reader.pieces import open_pieces
from metisfl_reader.texts import joined_texts, text_rows
from metisfl_reader.words import Hashes

type Identify = Callable[[Sheet, Columns, Callable[[str], int]], NDArray[np.uint64]]

_NO_ROWS = "there are no rows below its headings"


@dataclass(frozen=True)
class TableRows:
    """The converted content of a table."""

    name: str
    """The name of the file, for messages."""

    columns: Columns
    numbers: NDArray[np.intp]
    """The number of each row in the file."""

    digests: NDArray[np.uint64] | None = None
    """The digest of each row, as computed by the function `identify` of `read_rows`."""

    warnings: Sequence[tuple[str, str, str]] = ()
    """The warnings from reading, each as (reason, message, private text).

    A learner that is created again must report them again.
    """

    float32: Collection[str] = ()
    """The names of the numeric columns that the file has stored as float32."""

    unused: Sequence[tuple[str, Cells]] = ()
    """With `keep_unused`: the heading and the cells of each column that was not converted, or has parts."""

    unknown: Mapping[str, str] = field(default_factory=dict)
    """The first undeclared value of each `lenient` category that has one."""

    absent: Collection[str] = ()
    """The names of the optional columns that the file lacks. Reading has logged them."""

    def partition(self, index: int, count: int) -> TableRows:
        """Return one of `count` disjoint parts. A row stays in its part when others change, as do all rows of a
        person."""
        assert self.digests is not None
        # Multiplicative hashing makes the part independent of the other choices that use a row's digest.
        mixed = np.atleast_2d(self.digests)[-1] * np.uint64(0x9E3779B97F4A7C15) >> np.uint64(32)
        in_part = mixed % np.uint64(count) == index
        columns = {name: values[in_part] for name, values in self.columns.items()}
        return replace(self, columns=columns, numbers=self.numbers[in_part], digests=self.digests[..., in_part])

    def inputs(self, preparation: Preparation, rows: NDArray[np.intp], kept: Hashes | None = None) -> Any:
        """Return the model's inputs for these rows: an array, or `TextRows` with only the `kept` terms.

        Raises TableError if a number is missing and cannot be filled.
        """
        for name, number in preparation.numbers.items():
            if number.fill is None and (missing := np.isnan(self.columns[name][rows])).any():
                raise TableError(
                    f"{self.name}: row {self.numbers[rows[missing]].min()}, column '{name}': the value is missing; to "
                    "fill missing values, spec.table needs statistics, or the column's min and max",
                    name,
                )
        features = preparation.inputs(self.columns, rows)
        if names := recipe_of(preparation.table).texts:
            return text_rows(features, joined_texts(self.columns, names, rows), preparation, kept)
        return features


def read_rows(
    source: Any,
    columns: Sequence[ColumnSpec],
    options: FileOptions,
    log: Callable[[str], None],
    *,
    identify: Identify | None = None,
    others: Sequence[str | None] = (),
    lenient: Collection[str] = (),
    keep_unused: bool = False,
    sheet: Sheet | None = None,
) -> TableRows:
    """Read and convert the declared columns of `source`, which is a path or a pandas DataFrame. Raises TableError.

    `identify`: gets all cells, also of other columns, and a function that finds a column by its declared name.
    `others`: declared columns that are not converted, and for which there may be options.
    `lenient`: categories in which a value that is not declared becomes UNKNOWN.
    `sheet`: the cells of `source`, if a draft has already read them.
    """
    reader = _RowReader(name_of(source), columns, options, log, others, lenient, keep_unused)
    with naming(reader.name):
        rows = reader.rows_of(examples_of(sheet or source, reader.request, reader.declared_values), identify)
    # The cells take more memory than the file, and Arrow would keep it.
    pa.default_memory_pool().release_unused()
    return rows


def read_pieces(
    source: Any,
    columns: Sequence[ColumnSpec],
    options: FileOptions,
    log: Callable[[str], None],
    *,
    others: Sequence[str | None] = (),
    lenient: Collection[str] = (),
    keep_unused: bool = False,
) -> Iterator[TableRows]:
    """Read like `read_rows`, but yield a large table in consecutive pieces. Each piece may repeat a message."""
    reader = _RowReader(name_of(source), columns, options, log, others, lenient, keep_unused, is_in_pieces=True)
    has_rows = False
    with naming(reader.name):
        for sheet, is_last in open_pieces(source, reader.request):
            if not len(sheet.rows):
                continue
            if not has_rows:
                refuse_dashes(sheet, _with_spellings(reader.declared_values, options))
            has_rows = True
            yield reader.rows_of(without_notes(sheet, reader.declared_values, reader.request) if is_last else sheet)
        if not has_rows:
            raise TableError(_NO_ROWS)


def read_examples(
    sheet: Sheet,
    name: str,
    columns: Sequence[ColumnSpec],
    options: FileOptions,
    log: Callable[[str], None],
    *,
    others: Sequence[str | None] = (),
    lenient: Collection[str] = (),
    keep_unused: bool = False,
) -> Iterator[TableRows]:
    """Read like `read_pieces`, but take each row for an example, even if it is empty or looks like a note."""
    reader = _RowReader(name, columns, options, log, others, lenient, keep_unused)
    with naming(name):
        reader.request.check(sheet.headings)
        yield reader.rows_of(sheet)


@dataclass
class _RowReader:
    """Converts the cells of one table, which may come in several pieces. See `read_rows` for the fields."""

    name: str
    columns: Sequence[ColumnSpec]
    options: FileOptions
    log: Callable[[str], None]
    others: Sequence[str | None]
    lenient: Collection[str]
    keep_unused: bool
    is_in_pieces: bool = False
    _warnings: list[tuple[str, str, str]] = field(default_factory=list)
    _decimal: str | None = None
    """The decimal mark with which the earlier pieces were read."""

    def __post_init__(self) -> None:
        self._column_options = [self.options.of(column.name) for column in self.columns]
        self.declared_values = [value for column in self.columns for value in column.values or ()]

    @property
    def request(self) -> ReaderArguments:
        headings = [own.heading or own.name for own in self._column_options]
        texts = [heading for heading, column in zip(headings, self.columns, strict=True) if column.is_text]
        return ReaderArguments(headings, self.options, self._check, self.note, self._warn, texts=texts)

    def note(self, text: str) -> None:
        self.log(f"{self.name}: {text}")

    def _warn(self, reason: str, message: str, *, private: str = "") -> None:
        self._warnings.append((reason, message, private))
        logged(self.note)(reason, message, private=private)

    def _check(self, headings: Sequence[str]) -> None:
        required = _required_columns(self.columns, self._column_options, headings)
        positions_of([self.options.of(column.name) for column in required], headings)
        names = [*(column.name for column in self.columns), *filter(None, self.others), *headings]
        check_options(self.options, names)

    def rows_of(self, sheet: Sheet, identify: Identify | None = None) -> TableRows:
        """Convert the whole table, or its next piece. Raises TableError."""
        present = _required_columns(self.columns, self._column_options, sheet.headings)
        found = positions_of([self.options.of(column.name) for column in present], sheet.headings)
        positions = {column.name: position for column, position in zip(present, found, strict=True)}
        numeric = {column.name: sheet.columns[positions[column.name]] for column in present if column.is_number}
        if self.is_in_pieces:
            sheet = self._with_one_decimal_mark(sheet, numeric)
        converted = _declared_columns(sheet, present, self.request, self.lenient)

        # A digest does not depend on whether a column is declared as a date, or converted to another unit.
        as_written = {
            column.name: converted[column.name]
            for column in present
            if column.type is not ColumnType.DATE and not self.options.of(column.name).converts
        }
        # Nor does it depend on the number for which a text such as <3 stands.
        with_texts = {each.name for each in present if each.detection_limits or self.options.of(each.name).values}
        parsed = {name: values for name, values in as_written.items() if name not in with_texts}
        position = partial(_position, positions, sheet.headings, self.options)
        digests = identify(sheet, parsed, position) if identify else None

        absent = {
            column.name: _all_missing(column, len(sheet.rows))
            for column in self.columns
            if column.name not in converted
        }
        if absent:
            self.note(f"it lacks these optional columns: {listed(map(repr, absent), 30)}")
        unknown = {}
        for column in present:
            if (
                column.values
                and column.name in self.lenient
                and (is_unknown := converted[column.name] == UNKNOWN).any()
            ):
                unknown[column.name] = sheet.columns[positions[column.name]].all_texts()[is_unknown.argmax()]
        # A time stamp often identifies a row, so it is kept beside a prediction although its parts are used.
        used = {positions[column.name] for column in present if not column.parts}
        return TableRows(
            self.name,
            {**converted, **absent},
            numbers=sheet.rows,
            digests=digests,
            warnings=self._warnings,
            float32=[name for name, cells in numeric.items() if name in as_written and _is_float32(cells)],
            unused=_unused_columns(sheet, used) if self.keep_unused else (),
            unknown=unknown,
            absent=list(absent),
        )

    def _with_one_decimal_mark(self, sheet: Sheet, numeric: Mapping[str, Cells]) -> Sheet:
        """Return a piece with the decimal mark of the earlier ones. Raises TableError if its numbers show another."""
        if self.options.decimal:
            return sheet
        shown = decimal_mark([cells for name, cells in numeric.items() if not self.options.of(name).decimal])
        if self._decimal and shown and shown != self._decimal:
            raise TableError(
                f"the numbers from row {sheet.rows[0]} on have the decimal mark '{shown}', and earlier ones were read "
                f"with '{self._decimal}'; write all numbers with one mark, and set parameter {PREFIX}decimal"
            )
        self._decimal = self._decimal or shown or sheet.usual_decimal
        return replace(sheet, usual_decimal=self._decimal)


def _required_columns(
    columns: Sequence[ColumnSpec], column_options: Sequence[ColumnOptions], headings: Sequence[str]
) -> list[ColumnSpec]:
    """Return the columns that a file with these headings must have. `column_options` has the options of each column.

    A site that names the heading of an optional column says that it has the column.
    """
    claimed_headings = {comparable(own.heading) for own in column_options if own.heading}
    free_headings = set(map(comparable, headings)) - claimed_headings
    return [
        column
        for column, options in zip(columns, column_options, strict=True)
        if not column.optional or options.heading or comparable(column.name) in free_headings
    ]


def _is_float32(cells: Cells) -> bool:
    return cells.numbers is not None and cells.numbers.dtype == np.float32


def _unused_columns(sheet: Sheet, used: Collection[int]) -> list[tuple[str, Cells]]:
    """Return the heading and the cells of each readable column whose position is not in `used`."""
    unused = []
    for position, (heading, cells) in enumerate(zip(sheet.headings, sheet.columns, strict=True)):
        if position not in used and heading not in sheet.unreadable:
            unused.append((heading.strip() or f"column {position + 1}", cells))
    return unused


def _all_missing(column: ColumnSpec, size: int) -> NDArray[Any]:
    """Return a column of `size` missing values, in the form of `Columns`."""
    if column.is_text:
        return np.full(size, "", object)
    return np.full(size, np.nan) if column.values is None else np.full(size, ABSENT, np.int32)


def name_of(source: Any) -> str:
    return str(source) if isinstance(source, str | PathLike) else "the data frame"


@contextmanager
def naming(name: str) -> Iterator[None]:
    """Adds the file's name to errors."""
    try:
        yield
    except TableError as error:
        raise TableError(f"{name}: {error}", error.column) from None


def logged(log: Callable[[str], None]) -> Warn:
    """Writes warnings to `log`, where there is no federation to send them to."""

    def warn(reason: str, message: str, *, private: str = "") -> None:
        del reason
        log(f"{message} ({private})" if private else message)

    return warn


def examples_of(source: Any, request: ReaderArguments, values: Sequence[str]) -> Sheet:
    """Return the rows below the headings, without empty rows and notes. `values`: those of all declared categories."""
    sheet = open_sheet(source, request)
    if not len(sheet.rows):
        raise TableError(_NO_ROWS)
    refuse_dashes(sheet, _with_spellings(values, request.options))
    return without_notes(sheet, values, request)


def _with_spellings(values: Sequence[str], options: FileOptions) -> list[str]:
    """Return the declared values of categories, and the site's own spellings of them."""
    return [*values, *(text for own in options.columns.values() for text in own.values)]


def check_options(options: FileOptions, names: Sequence[str]) -> None:
    """Check that each column option names one of these columns, and raise TableError otherwise.

    Ignoring a misspelt option would leave its codes in the data.
    """
    if options.columns and (unknown := options.columns.keys() - set(map(column_key, names))):
        raise TableError(
            f"there are options for a column '{options.columns[min(unknown)].name}', which it does not have"
        )


def notations_of(
    sheet: Sheet, named: Sequence[ColumnOptions], numbers: Sequence[Cells | None], options: FileOptions
) -> list[Notation]:
    """Return the notation of each column in `named`. `numbers` has the cells of each, or None if it is a category.

    The decimal mark is the first that is known of these: the column's option, the file's option, the mark that the
    numbers show, and the usual mark of the file's format.
    """
    # Only numeric columns without a declared mark of their own show which mark the file uses.
    undeclared = [
        cells for cells, column in zip(numbers, named, strict=True) if cells is not None and not column.decimal
    ]
    file_decimal = options.decimal or decimal_mark(undeclared) or sheet.usual_decimal

    return [
        Notation(
            own=column,
            decimal=column.decimal or file_decimal,
            is_declared=bool(column.decimal or options.decimal),
            shared=options.missing,
            dates=column.dates or options.dates,
            timezone=column.timezone or options.timezone,
        )
        for column in named
    ]


def _position(known: Mapping[str, int], headings: Sequence[str], options: FileOptions, name: str) -> int:
    """Return the index of a column. A search for each of those that are `known` would take long in a wide table."""
    return known[name] if name in known else positions_of([options.of(name)], headings)[0]


def _declared_columns(
    sheet: Sheet, columns: Sequence[ColumnSpec], request: ReaderArguments, lenient: Collection[str]
) -> Columns:
    """Convert the sheet's declared columns, and return them by name.

    Raises TableError for bad cells and summary rows.
    """
    options = request.options
    column_options = [options.of(column.name) for column in columns]
    declared = dict(zip(positions_of(column_options, sheet.headings), columns, strict=True))
    numeric = {position: sheet.columns[position] for position, column in declared.items() if column.is_number}
    numeric_cells = [numeric.get(position) for position in declared]
    notations = dict(zip(declared, notations_of(sheet, column_options, numeric_cells, options), strict=True))

    def convert(position: int) -> NDArray[Any]:
        column = declared[position]
        if problem := sheet.unreadable.get(sheet.headings[position]):
            raise TableError(f"column '{column.name}' {problem}", column.name)
        return _converted(sheet.columns[position], column, notations[position], column.name not in lenient)

    converted = {}
    results = in_threads(convert, declared, len(sheet.rows))
    for column in declared.values():
        try:
            converted[column.name] = next(results)
        except CellError as error:
            # First check whether the whole row is headings, units or a summary. Advice about one cell would lead the
            # user to turn such a row into an example.
            refuse_words(sheet, error.index, list(numeric), options)
            declared_values = {
                position: [*(declared[position].values or ()), *notations[position].own.values] for position in declared
            }
            legible = [legible_numbers(cells, notations[position].decimal) for position, cells in numeric.items()]
            searched = {position: declared_values.get(position, ()) for position in range(len(sheet.columns))}
            refuse_summaries(sheet, searched, legible, options)
            raise TableError(error.at(sheet.rows[error.index], column.name), column.name) from None
    results.close()

    # A column that is not declared may hold the label of a summary row.
    undeclared = {position: () for position in range(len(sheet.columns)) if position not in declared}
    written_numbers = [
        legible_numbers(cells, notations[position].decimal)
        if notations[position].own.converts
        else converted[declared[position].name]
        for position, cells in numeric.items()
    ]
    refuse_summaries(sheet, undeclared, written_numbers, options)

    losing_values = [
        position
        for position in numeric
        if _loses_values(numeric[position], declared[position], notations[position], converted[declared[position].name])
    ]
    if losing_values:
        names = ", ".join(repr(declared[position].name) for position in losing_values)
        request.warn(
            "ValuesTakenAsMissing",
            f"{PREFIX}missing applies to all columns, and removes possible values of "
            f"{names}; set {PREFIX}missing.COLUMN for one column",
        )
    return converted


def _converted(cells: Cells, column: ColumnSpec, notation: Notation, strict: bool) -> NDArray[Any]:
    """Convert one column's cells, from their value labels or else from the cells themselves. Raises CellError."""
    own = notation.own
    if own.converts and not column.is_number:
        raise TableError(f"{PREFIX}factor and {PREFIX}offset are for numbers, and '{column.name}' is none", column.name)
    if column.type is ColumnType.DATE:
        return to_days(cells, notation, column.parts or ())
    if column.is_text:
        markers = {*notation.shared, *own.missing}
        return np.array(["" if text in markers else text for text in cells.all_texts()], object)
    if not _is_read_by_labels(cells, column, notation):
        return _parsed(cells, column, notation, strict)

    # A declared value of a category wins over the markers for all columns.
    missing = notation.missing if column.is_number else own.missing
    try:
        # The codes of the other columns do not show which decimal mark the labels have.
        labelled = by_labels(cells, own, missing)
        decimal = notation.decimal or decimal_mark([labelled])
        return _parsed(labelled, column, replace(notation, decimal=decimal), strict)
    except CellError as error:
        if cells.labels == BOOLEANS:
            raise
        advice = f"To read the codes instead of the value labels, set {own.parameter('labels', 'ignore')}"
        raise CellError(error.index, f"{error}. {advice}", error.count) from None


def _is_read_by_labels(cells: Cells, column: ColumnSpec, notation: Notation) -> bool:
    """Return whether the column's values are its value labels, and not the codes that the file stores."""
    if not (labels := labels_of(cells, notation.own)):
        return False
    if notation.own.labels == "use":
        return True
    return contradict_codes(labels) if column.values is None else declares_labels(cells, column.values, notation)


def _parsed(cells: Cells, column: ColumnSpec, notation: Notation, strict: bool) -> NDArray[Any]:
    """Convert cells to the indices of a category's values, or to numbers. Raises CellError and TableError."""
    if column.values is not None:
        indices = to_indices(cells, column.values, notation, strict=strict and column.other is None)
        if column.other is not None:
            indices[indices == UNKNOWN] = column.values.index(column.other)
        return indices
    if notation.own.values:
        cells = with_mapped_numbers(cells, notation.own)
    return to_numbers(cells, column, notation)


def _loses_values(cells: Cells, column: ColumnSpec, notation: Notation, numbers: NDArray[np.float64]) -> bool:
    """Return whether a missing-value marker for all columns removes numbers of this column that may be real.

    A number may be real if it is within the bounds, and is 0 or lies among the other values.
    """
    for marker in notation.shared:
        with suppress(ValueError, CellError):  # The marker is a word, or is beyond the bounds.
            value = float(marker)
            may_be_real = value == 0 or np.fmin.reduce(numbers) <= value <= np.fmax.reduce(numbers)
            if not may_be_real:
                continue

            without_marker = replace(notation, shared=[other for other in notation.shared if other != marker])
            missing_without_marker = np.isnan(_converted(cells, column, without_marker, strict=True)).sum()
            if missing_without_marker < np.isnan(numbers).sum():
                return True
    return False
