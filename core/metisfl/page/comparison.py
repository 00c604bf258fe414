"""The data of the page that compares runs."""

from __future__ import annotations

from pydantic import BaseModel


class Point(BaseModel):
    """A metric of one version, with the time and the traffic until the version was committed."""

    round: int
    seconds: float
    bytes: int
    value: float


class RunComparison(BaseModel):
    """The runs that are compared. Each list has an entry for each run."""

    runs: list[str]
    settings: dict[str, list[str]]
    """The fields of `spec` that differ, by path."""

    results: dict[str, list[str]]
    curves: dict[str, list[list[Point]]]
    """The points of each run, by the name of the metric."""
