"""Converts cells to dates. 03/04/2020 has two readings, so every format but ISO 8601 must be declared."""

import datetime
import re
from collections.abc import Collection, Iterable
from contextlib import suppress

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.expressions import day_of
from metisfl.spec.table import DatePart
from metisfl_reader import times
from metisfl_reader.cells import Cells
from metisfl_reader.errors import CellError, shown
from metisfl_reader.labels import distinct_codes
from metisfl_reader.numbers import MISSING_NUMBERS, Notation
from metisfl_reader.options import PREFIX, date_pattern, time_zone

ISO = "YYYY-MM-DD"
AS_ISO = f"write the dates as {ISO}, in pandas with to_json(..., date_format='iso')"
MONTHS = (
    *("january", "february", "march", "april", "may", "june"),
    *("july", "august", "september", "october", "november", "december"),
)
_MONTH_NUMBERS = {name[:length]: index + 1 for index, name in enumerate(MONTHS) for length in (3, 4, len(name))}
_YEARS = range(1800, 2200)
"""The accepted years. Others are typing errors, or codes such as 9999-12-31."""

_DAY_ZERO = day_of(datetime.date(1899, 12, 31))
"""The day that spreadsheets and databases write for an empty date. Some write the day before or after it."""

_EPOCHS = (day_of(datetime.date(1960, 1, 1)), 0)
"""The days that SAS and Stata (1960) and Unix time (1970) show for an empty date that was stored as 0."""

_FAR = 5 * 365
_MOST_MARKERS = 3
"""If a column has more different texts that are no dates, they are in another format, and do not mean "missing"."""

_MANY_MIDNIGHTS = 10
"""From this many different dates on, a column in which all times are midnight is taken to have no times."""

_ZONE_PARAMETER = f"parameter {PREFIX}timezone=Europe/Berlin"
_UTC_HOUR = re.compile(r"[ t](\d\d):(00|30)(?::00(?:\.0+)?)? ?(?:z|\+00(?::?00)?)$")


def to_days(cells: Cells, notation: Notation, parts: Collection[DatePart] = ()) -> NDArray[np.float64]:
    """Return the days since 1970, and NaN for missing values. Raises CellError.

    If the date has `parts`, the fraction of each day is its hour in local time. Otherwise, the time of day is ignored,
    unless the site has named its time zone.
    """
    column = _Dates(cells, notation, parts)
    column.refuse_other_texts()
    if parts and not notation.timezone:
        column.refuse_utc()
    column.refuse_placeholders()
    column.refuse_swapped()
    if not notation.timezone:
        column.refuse_eastern_midnights()
    if DatePart.HOUR in parts:
        column.require_times()
    return (column.days + column.hours / 24 if parts else column.days)[column.positions]


class _Dates:
    """Parses each distinct text of a column once. The arrays have one value for each text, and the checks raise
    CellError."""

    def __init__(self, cells: Cells, notation: Notation, parts: Collection[DatePart]) -> None:
        self._notation = notation
        self._options = notation.own
        self._texts, self.positions = distinct_codes(cells)
        size = len(self._texts)
        self.days = np.full(size, np.nan)
        """NaN for a missing value, and infinite for a text that is no date."""
        self.hours = np.zeros(size)
        self._is_iso, self._has_time, self._is_utc = np.zeros((3, size), np.bool_)

        markers = {*MISSING_NUMBERS, "nat", *map(plain_date, notation.missing)}
        patterns = [date_pattern(form) for form in (ISO, notation.dates) if form]
        reads_times = bool(parts or notation.timezone)
        moments = {}
        for index in np.unique(self.positions):
            text = plain_date(self._texts[index])
            if not markers.isdisjoint((text, text.removesuffix(" 00:00:00"))):
                continue
            parsed = parse_date(text, patterns, reads_times=reads_times)
            if parsed is None:
                self.days[index] = np.inf
                continue
            match, moments[index] = parsed
            self._is_iso[index] = match.re is patterns[0]
            self._has_time[index] = match["time"] is not None

        # Exports write a date without a time as T00:00:00Z. West of Greenwich, converting it would give the day before.
        # If the hour is a part, a few midnights are real times, such as those in a small batch to predict.
        are_midnights = all(moment.time() == datetime.time() for moment in moments.values())
        if are_midnights and (DatePart.HOUR not in parts or len(moments) >= _MANY_MIDNIGHTS):
            moments = {index: moment.replace(tzinfo=None) for index, moment in moments.items()}

        zone = time_zone(notation.timezone) if notation.timezone else None
        for index, written in moments.items():
            moment = times.local(written, zone)
            self.days[index] = day_of(moment.date())
            self.hours[index] = moment.hour
            self._is_utc[index] = times.is_in_utc(written)

    def _refuse(self, is_wrong: NDArray[np.bool_], problem: str, *, may_be_missing: bool = False) -> None:
        """Raise CellError for the first row whose text `is_wrong`. The message is that text, followed by `problem`."""
        rows = is_wrong[self.positions]
        if rows.any():
            first_row = int(rows.argmax())
            text = self._texts[self.positions[first_row]].strip()
            advice = self._options.missing_advice(text) if may_be_missing else ""
            raise CellError(first_row, f"{shown(text)} {problem}{advice}", int(rows.sum()))

    def refuse_other_texts(self) -> None:
        problem = (
            f"is not a date from {_YEARS[0]} to {_YEARS[-1]} in the format {self._notation.dates or ISO}, with or "
            f"without a time such as 23:59. Correct it, or name the column's format, as in "
            f"{self._options.parameter('dates', 'DD.MM.YYYY')}"
        )
        is_other = np.isinf(self.days)
        if is_other.any() and are_milliseconds(self._texts[index] for index in np.flatnonzero(is_other)):
            self._refuse(is_other, f"seems to count milliseconds since 1970; {AS_ISO}")
        self._refuse(is_other, problem, may_be_missing=int(is_other.sum()) <= _MOST_MARKERS)

    def refuse_utc(self) -> None:
        """Refuse each time in UTC, whatever the other rows have, so that no batch of rows is read in another way."""
        problem = (
            "is in UTC, and the parts of a date are those of local time. Name the site's time zone, as in "
            f"{_ZONE_PARAMETER}, or name UTC to use the times as they are"
        )
        self._refuse(self._is_utc, problem)

    def refuse_placeholders(self) -> None:
        problem = "is far from all other dates, and is what some programs write for an empty one"
        self._refuse(_perhaps_empty(self.days), problem, may_be_missing=True)

    def refuse_swapped(self) -> None:
        problem = (
            f"stands among dates in the format {self._notation.dates}, so a spreadsheet may have swapped its day and "
            "month; export the column in one format"
        )
        self._refuse(_perhaps_swapped(self.days, self._is_iso), problem)

    def refuse_eastern_midnights(self) -> None:
        is_date = ~np.isnan(self.days)
        if _are_eastern_midnights(self._texts[index] for index in np.flatnonzero(is_date)):
            problem = (
                "and the other dates look like local midnights that were converted to UTC, which makes them one day "
                f"too early; name the site's time zone, as in {_ZONE_PARAMETER}"
            )
            self._refuse(is_date, problem)

    def require_times(self) -> None:
        """Refuse a column without times of day. Among times, a date alone is midnight, which some programs leave out.

        Workbooks and data frames store every date with a time, which is then midnight.
        """
        is_date = ~np.isnan(self.days)
        are_all_midnights = len(np.unique(self.days[is_date])) >= _MANY_MIDNIGHTS and not self.hours.any()
        if are_all_midnights or not self._has_time.any():
            problem = "and the other dates have no time of day; export the times too, or remove the part Hour"
            self._refuse(is_date, problem)


def are_milliseconds(texts: Iterable[str]) -> bool:
    """Return whether these are dates as pandas writes them to JSON by default: milliseconds since 1970."""
    texts = list(texts)
    # Smaller numbers can be seconds, or dates such as 20240131. Only a few dates are that close to 1970.
    are_whole = all(re.fullmatch(r"-?\d{1,13}", text) for text in texts)
    return are_whole and 2 * sum(abs(int(text)) > 1e10 for text in texts) > len(texts)


def plain_date(text: str) -> str:
    """Return a cell as the patterns of dates expect it. Some programs write a narrow space before AM and PM."""
    return " ".join(text.lower().split())


def parse_date(
    text: str, patterns: Iterable[re.Pattern[str]], *, reads_times: bool = False
) -> tuple[re.Match[str], datetime.datetime] | None:
    """Return the first match that gives a valid date, and that date as it is written; None if there is none."""
    for match in filter(None, (pattern.fullmatch(text) for pattern in patterns)):
        with suppress(ValueError):
            month = _MONTH_NUMBERS.get(match["M"]) or int(match["M"])
            if int(match["Y"]) in _YEARS:
                date = datetime.datetime(int(match["Y"]), month, int(match["D"]))
                return match, times.with_time(date, match["time"]) if reads_times and match["time"] else date
    return None


def _perhaps_empty(days: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Return which dates are probably placeholders for an empty date: a program's day zero, far from all others."""
    distances = np.abs(days - _DAY_ZERO)
    has_dates_nearby = ((distances > 1) & (distances < _FAR)).any()
    empty = (distances <= 1) & ~has_dates_nearby
    for epoch in _EPOCHS:
        other_days = days[np.abs(days - epoch) > 1]
        # People were born on these days, so they only count if they are long before all others.
        if len(other_days) and other_days.min() > epoch + _FAR:
            empty |= np.abs(days - epoch) <= 1
    return np.asarray(empty)


def _are_eastern_midnights(texts: Iterable[str]) -> bool:
    """Return whether the dates look like local midnights east of Greenwich that were converted to UTC.

    Spark and JavaScript store dates that way. All then have the same time after noon, apart from summer time.
    """
    hours = set()
    for text in texts:
        if not (time := _UTC_HOUR.search(text.strip().lower())):
            return False
        hour, minute = time.groups()
        hours.add(int(hour) + int(minute) / 60)
    return bool(hours) and min(hours) > 12 and max(hours) - min(hours) <= 1


def _perhaps_swapped(days: NDArray[np.float64], is_iso: NDArray[np.bool_]) -> NDArray[np.bool_]:
    """Return which dates may have their day and month swapped. A spreadsheet that expects the other order converts
    03/04/2020 wrongly, and leaves 25/04/2020 as a text."""
    known = ~np.isnan(days)
    converted = known & is_iso
    dates = days[converted].astype("datetime64[D]")
    day_in_month = (dates - dates.astype("datetime64[M]")).astype(np.int64)  # The first day is 0.
    all_could_be_months = (day_in_month < len(MONTHS)).all()
    has_other_format = (known & ~is_iso).any()
    return converted & bool(has_other_format and all_could_be_months)
