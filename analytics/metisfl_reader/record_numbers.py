"""Tells the numbers of records from years, times and other amounts that rise with the rows. Only drafts use this."""

import re

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.units import are_serial_numbers
from metisfl_reader.codes import words_of_heading

_TIME = re.compile(
    r"\b(years?|yr|quarter|months?|weeks?|days?|hours?|minutes?|seconds?|age|period|date|(date)?time(stamp)?|"
    r"elapsed|total|cum(ulative)?)\b"
)
"""A running total measures the time too."""

_RANGES_OF_TIMES = ((1800, 2100), (1800_01, 2100_12), (1800_01_01, 2100_12_31), (1e9, 2.2e9))
"""Years, YYYYMM, YYYYMMDD, and seconds since 1970."""


def names_time(heading: str) -> bool:
    return _TIME.search(words_of_heading(heading)) is not None


def are_record_numbers(heading: str, numbers: NDArray[np.float64]) -> bool:
    """Return whether different whole numbers count the rows of a file, in either direction, and perhaps with gaps.

    A file can also be sorted by an amount, but some amounts would repeat if they lay so close together.
    """
    steps = np.diff(numbers)
    if names_time(heading) or not ((steps > 0).all() or (steps < 0).all()):
        return False
    are_times = any(first <= numbers.min() and numbers.max() <= last for first, last in _RANGES_OF_TIMES)
    return not are_times and are_serial_numbers(numbers)
