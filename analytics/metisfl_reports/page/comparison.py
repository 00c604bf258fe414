"""The data of the page that compares runs, which is also the JSON of `metisfl compare`."""

import statistics
from collections.abc import Sequence

from pydantic import BaseModel

from metisfl.display.intervals import supported_digits


class Spread(BaseModel):
    """The values of one number in runs that differ only in their seeds."""

    mean: float
    deviation: float | None
    """The sample standard deviation; None for a single value."""

    values: list[float]

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        deviation = statistics.stdev(values) if len(values) > 1 else None
        return cls(mean=statistics.mean(values), deviation=deviation, values=list(values))


def spread_with_interval(spread: Spread, limits: tuple[float, float]) -> str:
    """Return a text such as "0.80 ± 0.01 (0.72 to 0.87)", with the deviation of the seeds if there are several."""
    mean, lower, upper = supported_digits(spread.mean, *limits)
    decimals = len(mean.partition(".")[2])
    deviation = "" if spread.deviation is None else f" ± {spread.deviation:.{decimals}f}"
    return f"{mean}{deviation} ({lower} to {upper})"


class Point(BaseModel):
    """A metric of one version, with the time and the traffic until the version was committed.

    For several runs, these are means, and `deviation` is the sample standard deviation of the metric.
    """

    round: int
    seconds: float
    bytes: int
    value: float
    deviation: float | None = None


class RunGroup(BaseModel):
    """Runs that differ only in their seeds, or a single run."""

    runs: list[str]
    metrics: dict[str, Spread]
    """The metrics of the runs' results, by the names of their rows in `RunComparison.results`."""

    errors: dict[str, float] = {}
    """For private metrics: the standard error that the noise gives to their mean, by the same names."""

    intervals: dict[str, tuple[float, float]] = {}
    """The mean limits of the runs' 95 % intervals, which come from the held-out examples, by the same names."""


class RunComparison(BaseModel):
    """The groups of runs that are compared. Each list has an entry for each group."""

    runs: list[str]
    """The headings of the groups."""

    groups: list[RunGroup]
    settings: dict[str, list[str]]
    """The fields of `spec` and of the population that differ, by path."""

    results: dict[str, list[str]]
    curves: dict[str, list[list[Point]]]
    """The points of each group, by the name of the metric."""
