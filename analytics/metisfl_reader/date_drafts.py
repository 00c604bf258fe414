"""Drafts how a column of dates is read, and which of its parts become inputs.

A format is only drafted if the file's dates fit no other. It then becomes a parameter, so that learners and predictions
never guess from the rows that they happen to have.
"""

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import DatePart
from metisfl.tables.date_parts import part_of
from metisfl_reader.cells import Cells
from metisfl_reader.dates import ISO, MONTHS, parse_date, plain_date, to_days
from metisfl_reader.errors import CellError, TableError, shown
from metisfl_reader.labels import distinct_codes
from metisfl_reader.numbers import Notation
from metisfl_reader.options import date_pattern

_FORMATS = (
    *(form.replace("/", mark) for form in ("DD/MM/YYYY", "MM/DD/YYYY") for mark in "/.-"),
    *("YYYY/MM/DD", "YYYY.MM.DD", "DD-MMM-YYYY", "DD MMM YYYY", "DDMMMYYYY", "MMM DD, YYYY"),
)
_TIME = re.compile(r"(,? |[t:])\d\d?:\d\d.*")
_MONTH = f"({'|'.join(name[:3] for name in MONTHS)})[a-z]*"
_ANY_DATE = re.compile(
    rf"""
    ((mon|tue|wed|thu|fri|sat|sun)[a-z]*,?[ ])?
    ( \d{{4}} [-./] [01]?\d [-./] [0-3]?\d
    | [0-3]?\d [-./] [0-3]?\d [-./] (\d\d){{1,2}}
    | [0-3]?\d [-/ ]? {_MONTH} [-/ ]? (\d\d){{1,2}}
    | {_MONTH} [ ] [0-3]?\d ,?[ ] \d{{4}}
    )
    ([ t,:].*)?
    """,
    re.VERBOSE,
)
"""A date as people write it, also in a format that cannot be read, such as one with a year of two digits."""

_ANY_TIME = re.compile(r"\d\d?:\d\d(:\d\d)?( ?[ap]m)?")
_MOST_TIMES = 96
"""So many times of day, such as the quarters of each hour, can be the values of a category."""

_SAMPLE = 1000

_HELD_OUT = 0.2
_HELD_OUT_RANGE = (0.15, 0.25)
"""The share of the latest rows that is held out, and the shares that are accepted to begin with a whole month."""

_ROWS_PER_VALUE = 20
"""A part is only drafted if each of its values has so many rows on average. With fewer, a model learns their noise."""

LEAST_DAYS = {DatePart.WEEKDAY: 6, DatePart.MONTH: 334, DatePart.YEAR: 548, DatePart.ELAPSED: 90}
"""The shortest period for which a part is drafted. Otherwise, later dates would have weekdays or months that the model
has never seen. Within less than a year and a half, one of the years may have only a few days."""


class ReadDates(NamedTuple):
    days: NDArray[np.float64]
    """The dates of a file, without the missing ones, as `to_days` returns them."""

    format: str | None
    """The format that the site must name; None if it need not, or already has."""


@dataclass(frozen=True)
class DateColumn:
    """A column of one file that seems to have dates. `rows` has the number of each row."""

    cells: Cells
    notation: Notation
    rows: NDArray[np.intp]

    def read(self) -> ReadDates:
        """Find the format, and read the dates as a learner would. Raises TableError with what the user can do."""
        found = None if self.notation.dates else self._format()
        try:
            days = to_days(self.cells, replace(self.notation, dates=self.notation.dates or found), [DatePart.YEAR])
        except CellError as error:
            raise TableError(f"in row {self.rows[error.index]}, {error}") from None
        return ReadDates(days[~np.isnan(days)], found)

    def _format(self) -> str | None:
        """Return the only format that fits all dates that are not in ISO format; None if there are no such dates."""
        texts = {_TIME.sub("", plain_date(text)) for text in distinct_codes(self.cells)[0]}
        patterns = {form: [date_pattern(form)] for form in _FORMATS}
        texts_by_format = {form: {text for text in texts if parse_date(text, patterns[form])} for form in _FORMATS}
        dates = set().union(*texts_by_format.values())
        if not dates:
            return None

        fitting = [form for form in _FORMATS if texts_by_format[form] == dates]
        if not fitting:
            usual = max(_FORMATS, key=lambda form: len(texts_by_format[form]))
            other = min(dates - texts_by_format[usual])
            raise TableError(f"most dates have the format {usual}, and {shown(other)} has another; use one format")
        if len(fitting) > 1:
            choices = " or ".join(self.notation.own.parameter("dates", form) for form in fitting)
            raise TableError(
                f"no date shows whether {shown(min(dates))} begins with the day or the month; set {choices}"
            )
        return fitting[0]


def are_dates(texts: Iterable[str], notation: Notation) -> bool:
    """Return whether most of a column's distinct texts look like dates in a known format."""
    patterns = [date_pattern(form) for form in (ISO, notation.dates, *_FORMATS) if form]
    return _holds_for_most(texts, lambda text: any(pattern.fullmatch(text) for pattern in patterns))


def are_unusable_dates(texts: Collection[str]) -> bool:
    """Return whether a column that is not read as dates has dates nevertheless, or too many times for a category."""
    if _holds_for_most(texts, _ANY_TIME.fullmatch):
        return len(texts) > _MOST_TIMES
    return len(texts) > 2 and _holds_for_most(texts, _ANY_DATE.fullmatch)


def _holds_for_most(texts: Iterable[str], condition: Callable[[str], object]) -> bool:
    sample = [plain_date(text) for text in islice(texts, _SAMPLE)]
    return 2 * sum(bool(condition(text)) for text in sample) > len(sample)


def has_times(days: NDArray[np.float64]) -> bool:
    """Return whether dates have times of day. A fixed time can have two hours, because of daylight saving time."""
    return len(np.unique(part_of(days, DatePart.HOUR))) > 2


def first_held_out_day(days: NDArray[np.float64]) -> str:
    """Return the day from which about a fifth of the rows are, as YYYY-MM-DD. Raises TableError."""
    dates = np.sort(np.floor(days).astype("datetime64[D]"))
    if not len(dates) or dates[0] == dates[-1]:
        raise TableError("it needs at least two different days")
    each_day = np.unique(dates)[1:]
    month_starts = np.unique(each_day.astype("datetime64[M]")).astype("datetime64[D]")
    for candidates in (month_starts, each_day):
        shares = 1 - np.searchsorted(dates, candidates) / len(dates)
        best = np.abs(shares - _HELD_OUT).argmin()
        if _HELD_OUT_RANGE[0] <= shares[best] <= _HELD_OUT_RANGE[1]:
            break
    return str(candidates[best])


def useful_parts(files: Sequence[NDArray[np.float64]], *, is_time: bool = False) -> list[DatePart]:
    """Return the parts from which a model can learn. `files` has the dates of each site.

    The column of `table.time` gets the elapsed time instead of the year, which would grow without limit.
    """
    days = np.concatenate(files)

    def is_useful(part: DatePart) -> bool:
        has_enough_rows = len(days) >= _ROWS_PER_VALUE * len(part.values or [part])
        if not has_enough_rows or np.ptp(days) < LEAST_DAYS.get(part, 0):
            return False
        if part is DatePart.HOUR:
            return all(has_times(own) for own in files if len(own))
        return len(np.unique(part_of(days, part))) > 1

    other_trend = DatePart.YEAR if is_time else DatePart.ELAPSED
    return [part for part in DatePart if part is not other_trend and is_useful(part)]
