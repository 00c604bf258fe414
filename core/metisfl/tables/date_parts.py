"""Computes the parts of dates. Pure.

A date is a number of days since 1970 on the local calendar, so no time zone is involved here. Its fraction is the hour.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import DatePart

_FIRST_YEAR = 1970
_FIRST_WEEKDAY = 3
"""1 January 1970 was a Thursday, and Monday is 0."""


def part_of(dates: NDArray[np.float64], part: DatePart) -> NDArray[np.float64]:
    """Return the year of each date, or the index of another part in `part.values`. A missing date gives NaN."""
    known = np.nan_to_num(dates)
    days = np.floor(known)
    match part:
        case DatePart.HOUR:
            values = np.rint((known - days) * 24)
        case DatePart.WEEKDAY:
            values = (days + _FIRST_WEEKDAY) % 7
        case DatePart.MONTH:
            values = _months_since_1970(days) % 12
        case DatePart.YEAR:
            values = _months_since_1970(days) // 12 + _FIRST_YEAR
    return np.where(np.isnan(dates), np.nan, values)


def _months_since_1970(days: NDArray[np.float64]) -> NDArray[np.float64]:
    return days.astype("datetime64[D]").astype("datetime64[M]").astype(np.float64)
