"""Converts cells to dates. 03/04/2020 has two readings, so every format but ISO 8601 must be declared."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterable
from contextlib import suppress

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.expressions import day_of
from metisfl_learner.tables.cells import Cells
from metisfl_learner.tables.errors import CellError, shown
from metisfl_learner.tables.labels import distinct_codes
from metisfl_learner.tables.numbers import MISSING_NUMBERS, Notation
from metisfl_learner.tables.options import date_pattern

_ISO = "YYYY-MM-DD"
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_YEARS = range(1800, 2200)
"""The accepted years. Others are typing errors, or codes such as 9999-12-31."""

_DAY_ZERO = day_of(datetime.date(1899, 12, 31))
"""The day that spreadsheets and databases write for an empty date. Some write the day before or after it."""

_EPOCHS = (day_of(datetime.date(1960, 1, 1)), 0)
"""The days that SAS and Stata (1960) and Unix time (1970) show for an empty date that was stored as 0."""

_FAR = 5 * 365
_UTC_HOUR = re.compile(r"[ t](\d\d):(00|30)(?::00(?:\.0+)?)? ?(?:z|\+00(?::?00)?)$")


def to_days(cells: Cells, notation: Notation) -> NDArray[np.float64]:
    """Return the days since 1970, and NaN for missing values. The time of day is ignored. Raises CellError."""
    options = notation.own
    markers = {*MISSING_NUMBERS, "nat", *(marker.lower() for marker in notation.missing)}
    patterns = [date_pattern(form) for form in (_ISO, notation.dates) if form]
    texts, positions = distinct_codes(cells)
    distinct_days = np.full(len(texts), np.nan)
    plain_texts = [text.strip().lower() for text in texts]
    for index, text in enumerate(plain_texts):
        if markers.isdisjoint((text, text.removesuffix(" 00:00:00"))):
            distinct_days[index] = _parse_day(text, patterns)
    row_days = distinct_days[positions]

    wrong = np.isinf(row_days)
    if wrong.any():
        first_row = int(wrong.argmax())
        text = texts[positions[first_row]].strip()
        problem = (
            f"{shown(text)} is not a date from {_YEARS[0]} to {_YEARS[-1]} in the format {notation.dates or _ISO}. "
            f"Correct it, or name the column's format, as in {options.parameter('dates', 'DD.MM.YYYY')}"
        )
        raise CellError(first_row, problem + options.missing_advice(text), int(wrong.sum()))

    empty = _perhaps_empty(row_days)
    if empty.any():
        first_row = int(empty.argmax())
        text = texts[positions[first_row]].strip()
        problem = f"{shown(text)} is far from all other dates, and is what some programs write for an empty one"
        raise CellError(first_row, problem + options.missing_advice(text), int(empty.sum()))

    is_iso = np.array([bool(patterns[0].fullmatch(text)) for text in plain_texts], np.bool_)
    doubtful = _perhaps_swapped(row_days, is_iso[positions])
    if doubtful.any():
        first_row = int(doubtful.argmax())
        problem = (
            f"{shown(texts[positions[first_row]])} stands among dates in the format "
            f"{notation.dates}, so a spreadsheet may have swapped its day and month; export the column in one format"
        )
        raise CellError(first_row, problem, int(doubtful.sum()))

    rows_with_date = np.flatnonzero(~np.isnan(row_days))
    if _are_eastern_midnights(texts[position] for position in np.unique(positions[rows_with_date])):
        first_row = int(rows_with_date[0])
        problem = (
            f"{shown(texts[positions[first_row]])} and the other dates look like local midnights that were converted "
            "to UTC, which makes them one day too early; export the column as dates, or in local time"
        )
        raise CellError(first_row, problem, len(rows_with_date))
    return np.asarray(row_days)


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
    all_could_be_months = (day_in_month < len(_MONTHS)).all()
    has_other_format = (known & ~is_iso).any()
    return converted & bool(has_other_format and all_could_be_months)


def _parse_day(text: str, patterns: list[re.Pattern[str]]) -> float:
    """Return the days since 1970, or infinity if the text is no date."""
    for match in filter(None, (pattern.fullmatch(text) for pattern in patterns)):
        with suppress(ValueError):
            month = int(match["M"]) if match["M"].isdigit() else _MONTHS.index(match["M"]) + 1
            if int(match["Y"]) in _YEARS:
                return day_of(datetime.date(int(match["Y"]), month, int(match["D"])))
    return np.inf
