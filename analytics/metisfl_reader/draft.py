"""Drafts `spec.table` from one site's file."""

import re
import shlex
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import MAX_LISTED, MAX_TEXT, MAX_VALUES, ColumnSpec, ColumnType, comparable
from metisfl.tables.threads import in_threads
from metisfl.text import listed
from metisfl_reader.categories import finder, without_midnight
from metisfl_reader.cells import Cells, ReaderArguments, Sheet, as_text
from metisfl_reader.codes import has_leading_zeros, may_be_codes, names_codes
from metisfl_reader.date_drafts import DateColumn, are_dates, are_unusable_dates
from metisfl_reader.dates import AS_ISO, are_milliseconds
from metisfl_reader.errors import CellError, TableError, shown
from metisfl_reader.files import open_sheet
from metisfl_reader.headings import positions_of, spelled_as_in
from metisfl_reader.labels import by_labels, contradict_codes, distinct_codes, labels_of
from metisfl_reader.numbers import (
    MISSING,
    Notation,
    are_limits,
    legible_numbers,
    to_numbers,
    with_mapped_numbers,
    without_limit_signs,
)
from metisfl_reader.options import ColumnOptions, FileOptions
from metisfl_reader.other_rows import refuse_summaries, refuse_words
from metisfl_reader.reading import check_options, examples_of, logged, naming, notations_of
from metisfl_reader.record_numbers import are_record_numbers, names_time
from metisfl_reader.words import count_words

FOR_TEXTS = "To learn from its words, use `metisfl new` with --text COLUMN"

_MAX_CLASSES = 20
"""A target with at most this number of different whole numbers is drafted as a category."""

_MAX_CODES = 10
"""A column with words and at most this number of different whole numbers, such as 1, 2 and 3a, is a category."""

RARE = 11
"""The number of rows below which a value counts as rare, and could identify somebody."""

RARE_VALUES = f"has rare values, each in fewer than {RARE} rows: check them before you share the declaration"

OTHER = "(other)"
"""The value that stands for the rare ones of a category."""

_COMMON_SHARE = 0.05
"""A category with many values is kept if at least this share of the rows have one that is not rare."""

_MANY_PERSONS = 50
"""With so many values, any identifier that repeats becomes `table.person`. With fewer, it may be that of a ward."""

_TEXT_WORDS = 4
"""A column with too many values for a category is free text if these have at least so many words on average."""

_DESCRIPTION_WORDS = 1.5
"""With so many, its values may be short descriptions."""

_SAMPLED_TEXTS = 1000

_FIRST_ROWS = 100_000
"""So many rows show how long the texts of a column are, and whether its fractions have leading zeros."""

_NAMES_DATE = re.compile(r"(\b(date|day|time)|datetime|timestamp)$|^date\b")
_LEAST_DATE = 20_000
"""A recent date is a larger number than this, whether it counts a spreadsheet's days or seconds, or is YYYYMMDD."""

_NAMES_ROW_NUMBER = re.compile(r"(no|nr|index)\.?|#")
"""These headings count only if each row has another whole number. NO is also a gas."""

_PERSON = "patient|pat|subject|participant|person|record|case|study|row|sample|customer|client"
_ONLY_PERSON = re.compile(r"(patient|pa?t|u?subj(ect)?|participant|person|mrn|ssn)\W?(id|no|nb?r|num|number|#)?$")
_NAMES_PERSON = re.compile(rf"{_PERSON}|u?subj|user|student|child|animal|mrn|ssn|id$")
_IDENTIFIER = re.compile(
    rf"(.*\W)?(id|identifier|uuid|guid|mrn|ssn|usubjid|subjid|ptid)|({_PERSON})\W?(id|no|nb?r|num|number|#|name|code)\.?|"
    r"patient|subject|participant|(first|last|full|sur)? ?name|e-?mail|unnamed: \d+|\.\.\.1"
)


@dataclass(frozen=True)
class Note:
    """Something that the user should check. `text` is the same for all columns with that problem."""

    text: str
    column: str = ""
    detail: str = ""
    names_files: bool = False
    """Whether the user must learn which file has the problem in which column."""

    def __str__(self) -> str:
        subject = f"column '{self.column}' " if self.column else ""
        return f"{subject}{self.text}: {self.detail}" if self.detail else f"{subject}{self.text}"


class Draft(NamedTuple):
    table: dict[str, Any]
    """The declaration as JSON. It has no bounds, because each would be one person's value. Dates have no parts yet,
    because these depend on the files of all sites."""

    dates: dict[str, DateColumn]
    """The columns of type Date, by their `comparable` names."""

    counts: dict[str, Mapping[str, int]]
    """For each category, by its `comparable` name: the rows with each value, or the persons if these are fewer."""

    names: set[str]
    """The `comparable` names of all columns, also of those that are left out."""

    rows: int
    sheet: Sheet | None
    """The cells of a CSV file, for `read_rows`. Those of other formats can depend on what is declared."""

    has_repeated_identifier: bool = False
    """Whether a column that is known to be an identifier has a value in several rows."""

    free_texts: Sequence[str] = ()
    """The names of the columns that are left out because they have free text."""

    amounts: Collection[str] = ()
    """The `comparable` names of the numeric columns that have too many or too fine values to be codes or bands."""

    target_texts: Callable[[NDArray[np.intp]], list[str]] = lambda row_numbers: []
    """A function that returns the target's cells in the rows with these numbers, as they are written."""

    numbers: Mapping[str, int] = {}
    """For each column, by its `comparable` name: how many of its cells have a number."""


def draft(
    file: Path,
    target: str | None,
    options: FileOptions,
    note: Callable[[Note], None],
    *,
    with_person: bool = False,
    person: str | None = None,
    with_codes: bool = False,
    with_limits: bool = False,
    types: Mapping[str, ColumnType] | None = None,
    progress: Callable[[str], None] = lambda text: None,
) -> Draft:
    """Return a declaration of the file's columns.

    `note` receives what the user should check. With `with_person`, an identifier that repeats becomes `person`,
    unless the argument `person` names that column. `types` are those that are already decided, by the `comparable`
    names of their columns. With `with_codes`, numbers that are codes become categories, and a category can have more
    values than a declaration allows, of which the caller keeps the common ones. With `with_limits`, a numeric input
    with results such as <3 gets `detectionLimits`. `progress` gets a text about each step. Raises TableError.
    """
    types = types or {}

    def log(text: str) -> None:
        note(Note(text))

    def show_rows(rows: int) -> None:
        progress(f"reading {file}: {rows:,} rows")

    with naming(str(file)):
        texts = [name for name, decided in types.items() if decided is ColumnType.TEXT]
        request = ReaderArguments([], options, _check_width, log, logged(log), texts, show_rows)
        with_notes = open_sheet(file, request)
        sheet = examples_of(with_notes, request, values=[])
        column_options = _column_options(sheet.headings, options)
        positions = positions_of(column_options, sheet.headings)
        names = [column.name for column in column_options]
        check_options(options, names)
        if target is not None:
            target = spelled_as_in(names, target)
        if person is not None:
            person = spelled_as_in(names, person)

        cells = [sheet.columns[index] for index in positions]
        notations = notations_of(sheet, column_options, cells, options)

        def examined(index: int) -> _Column:
            is_target = names[index] == target
            return _Column(cells[index], notations[index], sheet.rows, is_target, with_codes, note, texts)

        columns = []
        for column in in_threads(examined, range(len(cells)), len(sheet.rows)):
            columns.append(column)
            progress(f"examining {file}: {len(columns):,} of {len(cells):,} columns")
            if column.is_by_labels:
                note(
                    Note("is drafted from its value labels, which look like other numbers than its codes", column.name)
                )

        _refuse_other_rows(sheet, dict(zip(positions, columns, strict=True)), options)
        # The first column is exempt, because R and pandas write the names of rows without a heading.
        unnamed = [
            str(index + 1)
            for index, column_cells in enumerate(sheet.columns)
            if index and not sheet.headings[index].strip() and not column_cells.are_empty().all()
        ]
        if len(unnamed) > 1:
            log(f"columns {listed(unnamed)} are left out, because they have no heading")
        elif unnamed:
            log(f"column {unnamed[0]} is left out, because it has no heading")
        for position, column in list(zip(positions, columns, strict=True)):
            problem = sheet.unreadable.get(sheet.headings[position])
            if problem and column.name not in (target, person) and comparable(column.name) not in types:
                note(Note(f"is left out, because it {problem}", column.name))
                columns = [other for other in columns if other is not column]
        if person is None and with_person:
            person = _person_column(columns, note)
        declarations = [
            None
            if column.name == person
            else column.declaration(types.get(comparable(column.name)), with_limits=with_limits)
            for column in columns
        ]

    drafted: dict[str, Any] = {"columns": [entry for entry in declarations if entry]}
    if target is not None:
        drafted["target"] = target
    if person is not None:
        drafted["person"] = person
    dates = {
        comparable(column.name): DateColumn(column.cells, column.notation, column.rows)
        for column, entry in zip(columns, declarations, strict=True)
        if entry and entry["type"] == ColumnType.DATE
    }
    persons = next((_stripped_codes(column.cells)[1] for column in columns if column.name == person), None)
    counts: dict[str, Mapping[str, int]] = {
        comparable(column.name): column.counts_of(entry["values"], persons)
        for column, entry in zip(columns, declarations, strict=True)
        if entry and "values" in entry
    }
    return Draft(
        drafted,
        dates,
        counts,
        set(map(comparable, names)),
        len(sheet.rows),
        with_notes if sheet.separator else None,
        any(column.is_repeated_identifier for column in columns),
        [
            column.name
            for column, entry in zip(columns, declarations, strict=True)
            if not (entry or column.is_identifier or column.name == person) and column.has_free_text
        ],
        {
            comparable(column.name)
            for column, entry in zip(columns, declarations, strict=True)
            if entry and entry["type"] == ColumnType.NUMBER and column.has_amounts
        },
        partial(_texts_in, next((column.cells for column in columns if column.is_target), None), sheet.rows),
        {comparable(column.name): column.filled_count for column in columns},
    )


def _texts_in(cells: Cells | None, rows: NDArray[np.intp], wanted: NDArray[np.intp]) -> list[str]:
    return cells.take(np.flatnonzero(np.isin(rows, wanted))).all_texts() if cells else []


def headings_and_rows(file: Path, options: FileOptions) -> tuple[list[str], int]:
    """Return the names of a file's columns and its number of rows, without examining the values. Raises TableError."""
    with naming(str(file)):
        request = ReaderArguments([], options, _check_width, lambda text: None, logged(lambda text: None))
        sheet = examples_of(open_sheet(file, request), request, values=[])
        return [column.name for column in _column_options(sheet.headings, options)], len(sheet.rows)


def _refuse_other_rows(sheet: Sheet, columns: Mapping[int, _Column], options: FileOptions) -> None:
    """Raise TableError for rows that are no examples, such as units and totals. `columns` are by their positions."""
    numeric = {position: column for position, column in columns.items() if column.is_numeric}
    rows_with_errors = {column.error.index for column in numeric.values() if column.error}
    for index in sorted({0, *rows_with_errors}):
        refuse_words(sheet, index, list(numeric), options)
    measured = [column.numbers for column in numeric.values() if not column.is_identifier]
    # A review can consist of the word Average.
    texts = {
        position
        for position, column in columns.items()
        if column.is_text or (position not in numeric and column.has_free_text)
    }
    without_labels = texts | {position for position, column in columns.items() if column.has_only_numbers}
    searched = {position: () for position in range(len(sheet.columns)) if position not in without_labels}
    refuse_summaries(sheet, searched, measured, options)


def _person_column(columns: Sequence[_Column], note: Callable[[Note], None]) -> str | None:
    """Return the name of the column that identifies persons, if one clearly does. A model that is tested on other rows
    of the persons that it was trained on seems better than it is."""
    repeating = [column for column in columns if column.is_repeated_identifier]
    if not repeating:
        return None

    def rank(candidate: _Column) -> tuple[bool, bool, bool, int]:
        # A person can have many visits or samples, which have identifiers too.
        value_count = len(candidate.counts)
        is_clear = _ONLY_PERSON.match(comparable(candidate.name)) is not None
        return is_clear, value_count >= _MANY_PERSONS, candidate.names_person, value_count

    column = max(repeating, key=rank)
    observation = f"it has {len(column.counts)} different values in {len(column.rows)} rows"
    is_complete = column.counts.total() == len(column.rows)
    if (column.names_person or len(column.counts) >= _MANY_PERSONS) and is_complete:
        note(Note("becomes table.person, so rows with the same value are held out together", column.name, observation))
        return column.name
    text = (
        "may identify persons. If so, the metrics will be too good for new persons, unless you run the command again "
        f"with --person {shlex.quote(column.name)}. Every row then needs a value"
    )
    note(Note(text, column.name, observation))
    return None


def _check_width(headings: Sequence[str]) -> None:
    """Raise TableError if there are too many columns, not counting identifiers and those without a heading."""
    if len(headings) > MAX_LISTED:
        count = sum(bool(heading.strip()) and not names_identifier(heading) for heading in headings)
        if count > MAX_LISTED:
            raise TableError(f"it has {count} columns, and at most {MAX_LISTED} can be declared; draft from fewer")


def _column_options(headings: Sequence[str], options: FileOptions) -> list[ColumnOptions]:
    """Return the options of each column with a heading, then those whose declared heading the file lacks."""
    renamed = {comparable(column.heading): column for column in options.columns.values() if column.heading}
    in_file = [renamed.pop(comparable(heading), None) or options.of(" ".join(heading.split())) for heading in headings]
    return [column for column in (*in_file, *renamed.values()) if comparable(column.name)]


def names_identifier(name: str) -> bool:
    """Return whether a heading is a usual name of an identifier, such as patient_id or patientID."""
    with_separate_id = re.sub("(?<=[a-z])(?=I[Dd]$)", " ", name)
    return _IDENTIFIER.fullmatch(comparable(with_separate_id)) is not None


def names_only_person(name: str) -> bool:
    """Return whether a heading names the identifier of a person, and not that of a visit or a ward."""
    return comparable(name) == "id" or _ONLY_PERSON.match(comparable(name)) is not None


def _are_whole(numbers: NDArray[np.float64]) -> bool:
    return bool((numbers == np.floor(numbers)).all())


@dataclass
class _Column:
    """Examines the cells of one column, and drafts its entry in `spec.table`."""

    cells: Cells
    notation: Notation
    rows: NDArray[np.intp]
    is_target: bool
    with_codes: bool
    note: Callable[[Note], None]
    texts: Sequence[str]
    """The `comparable` names of the columns that the user has chosen as texts."""

    def __post_init__(self) -> None:
        """Choose between the value labels and the codes, and convert the cells to numbers as far as possible."""
        self.name = self.notation.own.name
        self.is_text = comparable(self.name) in self.texts
        self.is_by_labels = False
        if self.notation.own.labels == "ignore":
            self.cells = replace(self.cells, labels={})
        elif contradict_codes(labels_of(self.cells, self.notation.own)):
            self.cells = by_labels(self.cells, replace(self.notation.own, labels="use"), self.notation.missing)
            self.is_by_labels = True
        self.error: CellError | None = None
        try:
            first = self.cells.slice(0, _SAMPLED_TEXTS)
            if len(self.rows) > _FIRST_ROWS and np.isnan(legible_numbers(first, self.notation.decimal)).all():
                to_numbers(first, ColumnSpec(name="any"), self.notation)  # It takes long to refuse millions of words.
            self.numbers = to_numbers(self.cells, ColumnSpec(name="any"), self.notation)
        except CellError as error:
            self.error = error
            self.numbers = legible_numbers(self.cells, self.notation.decimal)
        filled = self.filled
        self.filled_count = len(filled)
        self.has_only_numbers = len(filled) == len(self.numbers)
        self.distinct = np.unique(filled[:_SAMPLED_TEXTS])
        """The different numbers. For measurements with fractions, those of the first rows decide as all would."""
        if len(self.distinct) <= 2 or self.cells.labels or _are_whole(self.distinct):
            self.distinct = np.unique(filled)
        self.are_whole = _are_whole(self.distinct)

    @property
    def filled(self) -> NDArray[np.float64]:
        """The numbers without the missing ones. To keep them would double the memory for a large table."""
        is_missing = np.isnan(self.numbers)
        return self.numbers[~is_missing] if is_missing.any() else self.numbers

    @cached_property
    def has_leading_zeros(self) -> bool:
        return has_leading_zeros(self.cells)

    @cached_property
    def _has_unique_cells(self) -> bool:
        """Whether no two cells are alike. This is much faster than `counts`, if that has millions of identifiers."""
        if self.has_only_numbers:
            return len(self.distinct) == len(self.rows)
        return bool(pc.count_distinct(self.cells.texts).as_py() == len(self.rows))

    @cached_property
    def is_numeric(self) -> bool:
        """Whether at least half of its values are numbers."""
        if self.notation.own.values or self.is_text:
            return False
        return self.error is None or (self.filled_count > 0 and 2 * self.filled_count >= self.counts.total())

    @property
    def has_amounts(self) -> bool:
        """Whether its numbers are too many or too fine for codes or bands, such as 0, 1, 2 and >2."""
        return not self.are_whole or len(self.distinct) > _MAX_CODES

    @cached_property
    def is_identifier(self) -> bool:
        """Whether its name or its values suggest an identifier: row numbers, or unique numbers with leading zeros."""
        if self.is_target or self.is_text or not self.are_whole:
            return False
        if names_identifier(self.name):
            # A column 'patient' can also say whether somebody is one.
            return comparable(self.name).endswith("id") or len(self.counts) > 2
        if self.error or not self._differs_in_each_row:
            return False
        is_counter = are_record_numbers(self.name, self.filled)
        return is_counter or self.has_leading_zeros or bool(_NAMES_ROW_NUMBER.fullmatch(comparable(self.name)))

    @property
    def is_repeated_identifier(self) -> bool:
        if not self.is_identifier or self._has_unique_cells:
            return False
        return not self.has_subject_lines and 1 < len(self.counts) < self.counts.total()

    @property
    def has_subject_lines(self) -> bool:
        """Whether it has the subjects of messages, and not those of a study."""
        return comparable(self.name) == "subject" and self.has_free_text

    @property
    def _differs_in_each_row(self) -> bool:
        """Whether each row has another number, in more rows than a target can have classes."""
        return len(self.distinct) == len(self.rows) > _MAX_CLASSES

    @property
    def names_person(self) -> bool:
        return _NAMES_PERSON.match(comparable(self.name)) is not None

    @property
    def has_many_words(self) -> bool:
        """Whether it has more words than markers of missing values and typing errors explain, as ticket numbers do."""
        return sum(text[:1].isalpha() for text in self.counts) > 2 * _MAX_CODES

    @cached_property
    def mean_words(self) -> float:
        """About how many words its different values have on average, also in languages without spaces."""
        of_first_rows = self._count(self.cells.slice(0, _FIRST_ROWS)) if len(self.rows) > _FIRST_ROWS else {}
        sample = list(islice(of_first_rows or self.counts, _SAMPLED_TEXTS))
        return sum(map(count_words, sample)) / max(1, len(sample))

    @property
    def has_free_text(self) -> bool:
        return self.mean_words >= _TEXT_WORDS and not are_unusable_dates(self.counts)

    @property
    def has_dates(self) -> bool:
        """Whether it has more than two different dates, or the site has named their format. Two are a category."""
        if self.is_target:
            return False
        if self.notation.own.dates:
            return True
        return not self.is_numeric and len(self.counts) > 2 and are_dates(self.counts, self.notation)

    @cached_property
    def counts(self) -> Counter[str]:
        """The number of rows with each value, in the order in which the values first occur."""
        return self._count(self.cells)

    def _count(self, cells: Cells) -> Counter[str]:
        counted = pc.value_counts(cells.texts)
        written = (cells.labels.get(text) or text for text in counted.field("values").to_pylist())
        text_counts = list(zip(written, counted.field("counts").to_pylist(), strict=True))
        if (stored := cells.numbers) is not None:
            numbers, repeats = np.unique(stored[~np.isnan(stored)], return_counts=True)
            texts = (cells.labels.get(float(number)) or as_text(number) for number in numbers)
            text_counts += zip(texts, repeats.tolist(), strict=True)

        # Apply the site's options: a marker becomes empty, and a mapped spelling becomes its value, even NA.
        meanings = dict.fromkeys(self.notation.missing, "") | dict(self.notation.own.values)
        find = finder(list(meanings))
        meant_values = list(meanings.values())
        counts: Counter[str] = Counter()
        for text, count in text_counts:
            position = find(text) if meant_values else None
            value = without_midnight(text) if position is None else meant_values[position]
            is_missing = comparable(value) in MISSING if position is None else not value
            if not is_missing:
                counts[value] += count
        return counts

    def counts_of(self, values: Sequence[str], persons: NDArray[np.int32] | None) -> Counter[str]:
        """Return the number of rows with each of `values`. Given each row's person, a person counts once."""
        find = finder(values)

        def by_value(counts: Mapping[str, int]) -> Counter[str]:
            merged: Counter[str] = Counter()
            for text, count in counts.items():
                if (index := find(text)) is not None:
                    merged[values[index]] += count
            return merged

        if persons is None or self.cells.labels:
            return by_value(self.counts)
        texts, codes = _stripped_codes(self.cells)
        person_count = np.int64(persons.max() + 1)
        once_per_person = np.unique(codes * person_count + persons) // person_count
        counts = np.bincount(once_per_person, minlength=len(texts)).tolist()
        return by_value(self.counts) & by_value(dict(zip(texts, counts, strict=True)))

    def declaration(self, decided: ColumnType | None, *, with_limits: bool = False) -> dict[str, Any] | None:
        """Return the column's entry in `spec.table`; None if the column is left out."""
        if self.is_identifier:
            cause = f"it has free text. {FOR_TEXTS}" if self.has_subject_lines else "it seems to be an identifier"
            self._note(f"is left out, because {cause}")
            return None
        if self.is_text:
            return {"name": self.name, "type": "Text"}
        if decided is ColumnType.DATE or (decided is None and self.has_dates):
            return {"name": self.name, "type": "Date"}
        is_measured = decided is ColumnType.NUMBER or (decided is None and self.has_amounts)
        if is_measured and (entry := self._with_texts_as_numbers(decided, with_limits=with_limits)):
            return entry
        if decided is not None:
            return self._number() if decided is ColumnType.NUMBER else self._as_category()
        if not self.is_numeric or (self.error and self.has_many_words):
            return self._category_of_texts()

        if self.with_codes and (reason := self._why_codes()):
            if entry := self._as_category():
                self._note(f"is a category, because {reason}. If it has amounts, declare it as a Number without values")
            return entry

        max_codes = _MAX_CLASSES if self.is_target else _MAX_CODES
        has_codes = self.are_whole and 0 < len(self.distinct) <= max_codes
        if self.error:
            is_category = has_codes and len(self.counts) <= min(2 * _MAX_CODES, len(self.rows) // 2)
            row = self.rows[self.error.index]
            if not is_category:
                self._note("has a cell that learners will refuse", f"in row {row}, {self.error}")
                return self._number()
            cell = shown(self.cells.text(self.error.index))
            self._note("is a category, because it has few values and not all are numbers", f"row {row} has {cell}")
            return self._category_of_texts()

        # Numbers that all have a value label are the codes of a category.
        if self.cells.labels and len(self.distinct) and set(self.distinct.tolist()) <= self.cells.labels.keys():
            return self._category_of_texts()
        return self._number_or_codes(has_codes=has_codes)

    def _with_texts_as_numbers(self, decided: ColumnType | None, *, with_limits: bool) -> dict[str, Any] | None:
        """Declare a Number if the site's mapping or `detectionLimits` makes the column one. Otherwise, return None."""
        if self.error is None or (decided is None and self.has_many_words):
            return None
        own = self.notation.own
        if own.values:
            with suppress(TableError):  # The mapping is that of a category.
                notation = replace(self.notation, own=replace(own, values={}))
                mapped = replace(self, cells=with_mapped_numbers(self.cells, own), notation=notation)
                if mapped.is_numeric and not (self.with_codes and self._why_codes()):
                    return mapped.declaration(decided, with_limits=with_limits)
        elif with_limits and not self.is_target and (is_limit := are_limits(self.cells, self.notation)).any():
            plain = replace(self, cells=without_limit_signs(self.cells, is_limit), with_codes=False)
            if decided or plain.is_numeric:
                first = int(is_limit.argmax())
                example = f"{shown(self.cells.text(first))} is read as {plain.cells.text(first).strip()}"
                self._note("has results beyond a limit, which count as that limit (detectionLimits)", example)
                return self._number() | {"detectionLimits": True}
        return None

    def _why_codes(self) -> str | None:
        """Say what shows that the column's numbers are codes; None if nothing does."""
        if self.is_target or len(self.counts if self.error else self.distinct) <= 2 or self.notation.own.converts:
            return None
        if names_codes(self.name):
            return "its heading names a code"
        # Dates such as 01022020 have leading zeros, too.
        if self.are_whole and self.has_leading_zeros and not _NAMES_DATE.search(comparable(self.name)):
            return "its numbers have leading zeros"
        return None

    def _number_or_codes(self, *, has_codes: bool) -> dict[str, Any]:
        """Declare a column that has only numbers. Codes are a category if they are the target, or only 0 and 1."""
        if len(self.distinct) == 1:
            detail = f"it is {as_text(self.distinct[0])}"
            self._note("has only one value; check its type, and whether that value means missing", detail)
        is_binary = bool(np.isin(self.distinct, (0, 1)).all())
        if has_codes and (self.is_target or is_binary):
            values = ["0", "1"] if is_binary else list(map(as_text, self.distinct))
            _, repeats = np.unique(self.filled, return_counts=True)
            return self._category(values, int(repeats.min()))
        if not self.filled_count:
            self._note("has no values in this file: check its type")
        elif not self.is_target and self._may_be_milliseconds:
            self._note("may have dates as milliseconds since 1970, and is read as a number", f"if so, {AS_ISO}")
        elif not self.is_target and _NAMES_DATE.search(comparable(self.name)) and self.filled.min() > _LEAST_DATE:
            self._note(
                "may have dates, and is read as a number",
                "to learn from their parts, write them as YYYY-MM-DD HH:MM, or name a format such as "
                + self.notation.own.parameter("dates", "YYYYMMDD"),
            )
        elif self.are_whole and self._differs_in_each_row and not names_time(self.name):
            self._note("has another whole number in each row: remove it if it is an identifier")
        elif self.with_codes and not self.is_target and self._may_be_codes:
            self._note("is read as an amount. If its numbers are codes, run the command again with --category COLUMN")
        return self._number()

    @property
    def _may_be_milliseconds(self) -> bool:
        """Whether it has dates as pandas writes them to JSON. Its heading or its whole minutes must suggest that."""
        is_suggested = _NAMES_DATE.search(comparable(self.name)) or not (self.distinct % 60_000).any()
        return bool(is_suggested) and are_milliseconds(map(as_text, self.distinct[:_SAMPLED_TEXTS]))

    @property
    def _may_be_codes(self) -> bool:
        if not self.are_whole:
            return has_leading_zeros(self.cells.slice(0, _FIRST_ROWS))
        return self.has_leading_zeros or may_be_codes(self.name, self.distinct, self.filled_count)

    def _as_category(self) -> dict[str, Any] | None:
        """Declare the column as a category, even if it has only numbers. It can be empty if other sites have its
        values."""
        if not self.counts:
            return {"name": self.name, "type": "Category", "values": []}
        is_spelled = self.error or self.cells.labels or not self.are_whole or self.has_leading_zeros
        if is_spelled or len(self.distinct) > MAX_VALUES:
            return self._category_of_texts()
        return self._category(list(map(as_text, self.distinct)), min(self.counts.values()))

    def _category_of_texts(self) -> dict[str, Any] | None:
        """Declare the column as a category of its texts. Returns None, with a note, if they do not fit a category."""
        # Most values of a column with so many are unique, and it takes long to compare them.
        is_too_varied = len(self.counts) > max(10 * MAX_VALUES, len(self.rows) // 2 if self.with_codes else 0)
        counts = self.counts if is_too_varied else self._counts_ignoring_case()
        max_values = MAX_VALUES if self.is_target else min(MAX_VALUES, max(2, len(self.rows) // 2))
        if not self.is_target and are_unusable_dates(counts):
            example = shown(next(iter(counts)))
            advice = f"it has {example}; write the date and any time in one column, as YYYY-MM-DD HH:MM"
            self._note("is left out, because its dates or times cannot be read", advice)
            return None

        is_free_text = bool(counts) and sum(len(text.split()) for text in counts) >= _TEXT_WORDS * len(counts)
        repeated_rows = sum(count for count in counts.values() if count >= RARE)
        repeats_enough = repeated_rows >= (0.5 if is_free_text else _COMMON_SHARE) * len(self.rows)
        if self.with_codes and not self.is_target and len(counts) > max_values and repeats_enough:
            if self.mean_words >= _DESCRIPTION_WORDS:
                self._note(f"is a category, of which only the values that often repeat are used. {FOR_TEXTS}")
            return {"name": self.name, "type": "Category", "values": sorted(counts), "other": OTHER}

        if not 0 < len(counts) <= max_values:
            reason = "it has too many different values" if counts else "it has no values"
            problem = f"it has {len(counts)} different values in {len(self.rows)} rows"
            if counts and self.with_codes and not self.is_target:
                problem += f", and too few of them occur in {RARE} rows or more"
            else:
                problem += f", and a category at most {max_values}"
        elif max(map(len, counts)) > MAX_TEXT:
            reason = "its values are too long"
            problem = f"it has values of more than {MAX_TEXT} characters"
        else:
            if self.has_free_text and not self.is_target and min(counts.values()) < RARE:
                self._note(f"is a category, so the declaration quotes its texts. {FOR_TEXTS}")
            return self._category(sorted(counts), min(counts.values()))

        if self.error:
            problem += (
                f". In row {self.rows[self.error.index]}, {shown(self.cells.text(self.error.index))} is not a number"
            )
        if self.is_target:
            raise TableError(f"column '{self.name}' cannot be the target: {problem}", self.name)
        if self.has_free_text:
            self._note(f"is left out, because it has free text. {FOR_TEXTS}")
        elif self.mean_words >= _DESCRIPTION_WORDS:
            self._note(f"is left out, because {reason}. {FOR_TEXTS}", problem)
        else:
            self._note(f"is left out, because {reason}", problem)
        return None

    def _counts_ignoring_case(self) -> Counter[str]:
        """Return the counts, with spellings that differ only in case merged. Yes and YES are one word, which gets its
        first spelling. AA, Aa and aa are codes, whose case matters."""
        spellings: dict[str, list[str]] = {}
        for text in self.counts:
            spellings.setdefault(comparable(text), []).append(text)
        with_several_spellings = {key: texts for key, texts in spellings.items() if len(texts) > 1}

        codes = next((texts for key, texts in with_several_spellings.items() if _is_code(key)), None)
        if codes:
            detail = f"it has {', '.join(map(shown, codes))} as different values; keep only one if they mean the same"
            self._note("has codes that differ only in case", detail)
            return self.counts
        if with_several_spellings:
            example = next(iter(with_several_spellings.values()))
            detail = f"{', '.join(map(shown, example))} are read as one value"
            self._note("has words that differ only in case or spacing", detail)

        merged: Counter[str] = Counter()
        for texts in spellings.values():
            merged[texts[0]] = sum(self.counts[text] for text in texts)
        return merged

    def _number(self) -> dict[str, Any]:
        return {"name": self.name, "type": "Number"}

    def _category(self, values: list[str], rarest: int) -> dict[str, Any]:
        """Return the entry of a category, with a note if `rarest`, the count of its rarest value, is small."""
        if rarest < RARE:
            self._note(RARE_VALUES)
        return {"name": self.name, "type": "Category", "values": values}

    def _note(self, text: str, detail: str = "") -> None:
        self.note(Note(text, self.name, detail))


def _stripped_codes(cells: Cells) -> tuple[list[str], NDArray[np.int32]]:
    """Return the distinct cells as `Cells.text` gives them, and the position of each cell among them."""
    texts, positions = distinct_codes(cells)
    stripped, of_texts = Cells.of([text.strip() for text in texts]).encoded
    return stripped.to_pylist(), of_texts[positions]


def _is_code(key: str) -> bool:
    """Return whether a text is a code whose case may matter: a short text, or pairs of letters such as AaBb."""
    is_short = len(key) <= 2 and key not in ("no", "ja", "si")
    return is_short or re.fullmatch(r"(([a-z])\W?\2\W?)+", key) is not None
