"""Finds numbers that lie far outside the training rows, from a column's mean and standard deviation alone. Pure.

Extremes are single persons' values, so no model has them. Correct values of a skewed column, such as rainfall, lie up
to 40 deviations from its mean, whereas a temperature in the wrong unit lies at 25. The limit for one value therefore
grows with the column's deviation relative to its mean, as the tail of a log-normal distribution does. A second rule
holds for any distribution: by Chebyshev's inequality, at most 4 % of the training rows are beyond 5 deviations.
Neither rule finds a unit that moves all values towards zero, so a third compares their size with the mean.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import numpy as np

from metisfl.api.statistics import StatisticsDocument
from metisfl.spec.table import Scaling
from metisfl.tables.preparation import Columns, Preparation
from metisfl.text import listed, number, plural

_DESCRIBED_COLUMNS = 3  # In a wide table, one odd row can be far in thousands of columns.

# These distances are in standard deviations.
_SHIFTED = 5
_NEAREST_LIMIT = 15
_FARTHEST_LIMIT = 200
_LOG_NORMAL_LIMIT = 5.5

# A column is named if at least this many of its values, and this share of them, are shifted.
_SHIFTED_VALUES = 10
_SHIFTED_SHARE = 0.25

# It is also named if it has this many values other than zero, and their mean size is below this share of its mean.
_SMALL_VALUES = 20
_SMALL_SHARE = 1 / 8


class Moments(NamedTuple):
    """The mean and the standard deviation of a column in the training rows."""

    mean: float
    deviation: float

    @property
    def limits(self) -> tuple[float, float]:
        """How many deviations a single value may lie below and above the mean."""
        variation = self.deviation / max(abs(self.mean), self.deviation / 100)
        variance = math.log1p(variation**2)
        tail = math.expm1(_LOG_NORMAL_LIMIT * math.sqrt(variance) - variance / 2) / variation
        away_from_zero = min(max(tail, _NEAREST_LIMIT), _FARTHEST_LIMIT)
        # A column that varies by more than its mean can have a long tail on both sides, as a balance does.
        towards_zero = _NEAREST_LIMIT * (1 if variation <= 1 else 3)
        return (towards_zero, away_from_zero) if self.mean >= 0 else (away_from_zero, towards_zero)


def moments_of(preparation: Preparation | None, statistics: StatisticsDocument | None) -> dict[str, Moments]:
    """Return the moments in a run's statistics, or else in its model's scaling, which can be that of an earlier run.

    Private statistics are too inexact.
    """
    moments = {}
    if preparation and preparation.table.scaling is Scaling.STANDARD and not preparation.table.is_private:
        ignored = set(preparation.ignored)
        moments = {
            name: Moments(own.offset, own.scale) for name, own in preparation.numbers.items() if name not in ignored
        }
    columns = statistics.columns if statistics and statistics.count_error is None else []
    return moments | {each.name: Moments(each.mean, each.deviation or 1) for each in columns if each.mean is not None}


class FarInputs:
    """Counts the far values of some columns, over all pieces of a table."""

    def __init__(self, moments: Mapping[str, Moments]) -> None:
        self._moments = moments
        self._present: Counter[str] = Counter()
        self._shifted: Counter[str] = Counter()
        self._far: Counter[str] = Counter()
        self._nonzero: Counter[str] = Counter()
        self._sizes = dict.fromkeys(moments, 0.0)
        self._first: dict[tuple[str, bool], str] = {}
        """A description of the first value, by its column and by whether it is far or only shifted."""

    def add(self, columns: Columns, row_numbers: np.typing.NDArray[np.intp]) -> None:
        for name, moments in self._moments.items():
            values = columns[name]
            sizes = np.abs(values[~np.isnan(values)])
            self._present[name] += len(sizes)
            self._nonzero[name] += int(np.count_nonzero(sizes))
            self._sizes[name] += float(sizes.sum())

            distances = (values - moments.mean) / moments.deviation
            if not np.count_nonzero(np.abs(distances) > _SHIFTED):
                continue
            if 0 <= moments.mean <= 1 and moments.deviation**2 >= moments.mean * (1 - moments.mean) / 2:
                distances[(values == 0) | (values == 1)] = 0  # The column can be the indicator of something rare.
            below, above = moments.limits
            for is_far, counts, chosen in (
                (False, self._shifted, np.abs(distances) > _SHIFTED),
                (True, self._far, (distances < -below) | (distances > above)),
            ):
                if chosen.any():
                    counts[name] += int(chosen.sum())
                    self._first.setdefault((name, is_far), f"{values[chosen][0]:g} in row {row_numbers[chosen][0]}")

    def findings(self) -> Iterator[str]:
        """Yield a sentence for each of the first columns with far values, and one for all further ones."""
        sentences: dict[str, str] = {}
        for name, (mean, deviation) in self._moments.items():
            is_shifted = self._shifted[name] >= max(_SHIFTED_VALUES, _SHIFTED_SHARE * self._present[name])
            if count := self._shifted[name] if is_shifted else self._far[name]:
                sentences[name] = (
                    f"column '{name}' is far outside the training data in {plural(count, 'row')}, such as "
                    f"{self._first[name, not is_shifted]} (training had a mean of {number(mean)} and a deviation of "
                    f"{number(deviation)}); these predictions are unreliable. A common cause is another unit, or a "
                    "code for missing values"
                )
            elif (count := self._nonzero[name]) >= _SMALL_VALUES and self._sizes[name] / count < _SMALL_SHARE * abs(
                mean
            ):
                sentences[name] = (
                    f"column '{name}' is far smaller than in the training data: its mean size is "
                    f"{number(self._sizes[name] / count)} in {count} rows, and training had a mean of {number(mean)}; "
                    "check the unit"
                )
        yield from list(sentences.values())[:_DESCRIBED_COLUMNS]
        if further := [repr(name) for name in sentences][_DESCRIBED_COLUMNS:]:
            yield f"values are also far from the training data in {listed(further)}"
