"""Finds the deciles of the predicted risks of all sites, and sums the rows between them. Pure.

Each query divides the interval that contains a decile, and the sites count their rows up to each point. The search for
a decile ends as soon as a point has the right rank, so the controller learns no risk more finely than it must. The
bins are those of R's `cut(risk, quantile(risk, 0:10 / 10), include.lowest = TRUE)`, in which equal risks stay together.
"""

import numpy as np
from numpy.typing import ArrayLike

from metisfl.extensions.analysis import Arrays, Question
from metisfl_analyses.built_in import Counts, Floats

BINS = 10

SUMS = "deciles"
"""The part of the last answer that has the `sums_by_bin`."""

_BOUNDS = "risk_bounds"
_EDGES = "risk_edges"
_RANKS = "risk_ranks"
_PARTS = 32

_EQUAL = 1e-9
"""Risks that are closer than this count as equal. The search gets there in six queries."""


def contribute(risks: Floats, outcome: Floats, question: Question) -> dict[str, ArrayLike]:
    """Return a site's counts for the search, or its sums once the deciles are known."""
    if _EDGES in question:
        edges = question.checked(_EDGES, (BINS - 1,), 0, 1)
        return {SUMS: sums_by_bin(edges, risks, np.ones(len(risks)), outcome)}
    return {_RANKS: np.sort(risks).searchsorted(_points(question)[:, 1:], side="right")}


def next_question(question: Question, totals: Arrays) -> Question | None:
    """Return the next question of the search, or None if `totals` does not answer one."""
    if _RANKS not in totals:
        return None
    wanted = ranks(int(totals["rows"]))
    deciles = np.arange(BINS - 1)
    part = (totals[_RANKS] >= wanted[:, None]).argmax(axis=1)
    points = _points(question)
    upper = points[deciles, part + 1]
    is_found = totals[_RANKS][deciles, part] == wanted
    lower = np.where(is_found, upper, points[deciles, part])
    if (upper - lower).max() < _EQUAL:
        return question.replace(**{_EDGES: upper})
    return question.replace(**{_BOUNDS: [lower, upper]})


def ranks(rows: int) -> Counts:
    """Return how many of `rows` different risks are at or below each decile."""
    return (rows - 1) * np.arange(1, BINS, dtype=np.int64) // BINS + 1


def sums_by_bin(edges: Floats, risks: Floats, rows: Floats, events: Floats) -> Floats:
    """Return each bin's rows, their sum of risks and their events, with the shape (3, BINS).

    `rows` and `events` have a count for each of `risks`. A bin includes its upper edge.
    """
    bins = edges.searchsorted(risks)
    return np.array([np.bincount(bins, summands, BINS) for summands in (rows, rows * risks, events)], np.float64)


def _points(question: Question) -> Floats:
    """Return the points that divide each decile's interval, including both of its ends."""
    lower, upper = np.zeros(BINS - 1), np.ones(BINS - 1)
    if _BOUNDS in question:
        lower, upper = question.checked(_BOUNDS, (2, BINS - 1), 0, 1)
    return np.linspace(lower, upper, _PARTS + 1, axis=1)
