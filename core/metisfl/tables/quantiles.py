"""Quantiles from a fine histogram. A value that many rows share is found exactly, by dividing its cell further."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.questions import Grid, Histograms, Ranges, RangeTotals
from metisfl.wire.sums import Summands

PERCENTS = (5, 25, 50, 75, 95)

MAX_STEPS = 6
"""The most steps of a search. They separate values that are 10⁻¹² deviations apart. Most tables need at most two."""

_NARROW = 1 / 8
"""The distance between the quartiles, in deviations, below which a grid is too coarse. It is 1.35 for normal values."""


@dataclass(frozen=True)
class Shared:
    """A value, and the number of rows that have it."""

    value: float
    count: int


@dataclass(frozen=True)
class QuantileRange:
    """The range in which a quantile lies.

    It has `count` values, from `lower` to below `upper`. The quantile is the one with the rank `rank` among them,
    counted from 1.
    """

    lower: float
    upper: float
    count: int
    rank: int

    @classmethod
    def of(cls, rank: int, edges: NDArray[np.float64], counts: NDArray[np.int64]) -> QuantileRange:
        """Return the cell that has the value of this rank. `edges` has one more entry than `counts`."""
        running_counts = np.cumsum(counts)
        cell = int(np.searchsorted(running_counts, rank))
        count = int(counts[cell])
        count_below = int(running_counts[cell]) - count
        return cls(lower=float(edges[cell]), upper=float(edges[cell + 1]), count=count, rank=rank - count_below)

    @property
    def is_open(self) -> bool:
        return math.isinf(self.lower) or math.isinf(self.upper)

    @property
    def estimate(self) -> float:
        """An estimate of the quantile: the middle of the range, rounded. An interpolation would reveal the counts."""
        middle = (self.lower + self.upper) / 2
        width = self.upper - self.lower
        if width < 1 and self.count > 1 and self.lower <= round(middle) < self.upper:
            return float(round(middle))  # as in a column of ages or counts
        decimals = -math.floor(math.log10(width / 2))
        return round(middle, decimals) + 0.0  # The addition removes a negative zero.


def places_of(edges: NDArray[np.float64], counts: NDArray[np.int64]) -> dict[int, QuantileRange]:
    """Return the cell in which each of PERCENTS lies, leaving out those in the two open cells.

    `edges` are the edges between the cells. A quantile is the smallest value with that share of the values at or below
    it.
    """
    total = int(counts.sum())
    if not total:
        return {}
    bounds = np.concatenate([[-np.inf], edges, [np.inf]])
    places = {}
    for percent in PERCENTS:
        rank = (total * percent + 99) // 100  # Rounded up.
        place = QuantileRange.of(rank, bounds, counts)
        if not place.is_open:
            places[percent] = place
    return places


@dataclass(eq=False)
class QuantileSearch:
    """Follows each quantile into smaller ranges, until its range has only one value or fewer than `min_count` rows."""

    min_count: int
    shared: dict[str, dict[int, Shared]] = field(default_factory=dict)
    """What was found, by column and percent."""

    _places: dict[tuple[str, int], QuantileRange] = field(default_factory=dict)
    _middles: dict[str, dict[int, float]] = field(default_factory=dict)
    """The middle of the smallest range that is known for each quantile."""

    _steps: int = 0

    @classmethod
    def after(cls, histograms: Histograms, cells: Mapping[str, NDArray[np.int64]], min_count: int) -> QuantileSearch:
        """Start a search from the totals `cells` of the fine histograms."""
        search = cls(min_count)
        for name, counts in cells.items():
            for percent, place in places_of(histograms.grids[name].edges, counts).items():
                search._follow(name, percent, place)
        return search

    @property
    def question(self) -> Ranges | None:
        """The next question, or None when the search has ended."""
        ranges: dict[str, set[tuple[float, float]]] = {}
        for (name, _), place in self._places.items():
            ranges.setdefault(name, set()).add((place.lower, place.upper))
        if not ranges or self._steps == MAX_STEPS:
            return None
        return Ranges(ranges={name: sorted(bounds) for name, bounds in ranges.items()})

    def add(self, question: Ranges, total: Summands) -> None:
        """Take the total of the answers to `question`. Record each shared value found, and narrow the other places."""
        totals = question.totals(total)
        places = self._places
        self._places = {}
        self._steps += 1
        for (name, percent), place in places.items():
            range_totals: RangeTotals = totals[name, place.lower, place.upper]
            if range_totals.counts.sum() != place.count:
                continue  # A learner is missing, so the rank is not known.
            if range_totals.only_value is not None:
                self.shared.setdefault(name, {})[percent] = Shared(range_totals.only_value, place.count)
            else:
                self._follow(name, percent, QuantileRange.of(place.rank, range_totals.edges, range_totals.counts))

    def narrower(self, histograms: Histograms) -> Histograms:
        """Return the question for narrower histograms of the columns whose deviation is dominated by extreme values.

        Most rows of such a column fall into a few cells of `histograms`, so the new grid is centred on its quartiles.
        Call this after the search has ended.
        """
        grids = {}
        for name, middles in self._middles.items():
            quantiles = middles | {percent: shared.value for percent, shared in self.shared.get(name, {}).items()}
            if len(quantiles) == len(PERCENTS):
                # If the quartiles are equal, use the 5 % and 95 % quantiles instead.
                tail_percent = 25 if quantiles[25] < quantiles[75] else 5
                low = quantiles[tail_percent]
                high = quantiles[100 - tail_percent]
                if 0 < high - low < _NARROW * histograms.grids[name].width:
                    grids[name] = Grid.around((low + high) / 2, high - low)
        return Histograms(grids=grids)

    def _follow(self, name: str, percent: int, place: QuantileRange) -> None:
        """Record the range of a quantile, and keep searching in it if it has at least `min_count` rows."""
        self._middles.setdefault(name, {})[percent] = (place.lower + place.upper) / 2
        if place.count >= self.min_count:
            self._places[name, percent] = place
