"""A Kaplan-Meier curve from rounded counts, for figures. Tables take only ranges from it. Pure.

The running totals of events and of censored rows are rounded, so the errors of the counts do not add up over time.

The steps become taller as patients are censored. So that it shows no misleadingly large drop, the curve ends before
they are three times as tall as the first, but never before the last of the chosen `times`. `roundingError` holds at the
points of the grid. Between them, the error can be larger, because a drop is not drawn until the next point.
"""

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.analyses import Curve, CurvePoint, SurvivalAt
from metisfl.disclosure.counts import is_small, rounded_count, rounded_counts
from metisfl_analyses.built_in import Counts, Floats, significant
from metisfl_analyses.survival.fit import at_risk, log_log_interval, product_limit

_UNSEEN = 7.23
"""The upper 95 % limit of a Poisson count of 2, which is the largest that is rounded to 0."""

_LARGEST_STEP = 3
"""The largest step of a curve, as a multiple of its first one. Where most rows are censored, five events at once would
draw a fall that did not happen."""


def estimate_of_rounded(counts: Counts | Floats) -> tuple[Floats, Floats]:
    """Return the `product_limit` estimate of `counts` after their running totals have been rounded."""
    running_totals = rounded_counts(counts.cumsum(axis=1))
    steps = np.diff(running_totals, axis=1, prepend=0)
    ended_before = (running_totals - steps).sum(axis=0)
    risk = rounded_count(float(counts.sum())) - ended_before
    return product_limit(steps[1], np.maximum(risk, steps[1]).astype(np.float64))


def with_survival_ranges(curve: Curve) -> Curve:
    """Return the curve with a range in place of each estimate from rounded counts at a chosen time."""
    at_times = [_as_range(at, curve.rounding_error or 0) for at in curve.at_times]
    return curve.model_copy(update={"at_times": at_times})


def _as_range(at: SurvivalAt, error: float) -> SurvivalAt:
    """Replace a rounded estimate by the range that is within `error` of it, and within the exact points' bounds."""
    if not at.rounded or at.survival is None:
        return at
    least = max(at.survival - error, at.survival_least or 0.0)
    most = min(at.survival + error, 1.0 if at.survival_most is None else at.survival_most)
    withheld = dict.fromkeys(("survival", "standard_error", "lower", "upper"))
    return at.model_copy(update={**withheld, "survival_least": least, "survival_most": most, "rounded": False})


class RoundedEstimate:
    """A group's curve from rounded counts.

    `counts` has the shape (2, cells). `estimate` is that of `estimate_of_rounded`, and `sizes` has the effective rows
    at risk.
    """

    def __init__(
        self, counts: Counts, estimate: tuple[Floats, Floats], sizes: Floats, edges: Floats, min_count: int
    ) -> None:
        self._edges = edges
        self._min_count = min_count
        self._risk = at_risk(counts)
        self._survival, self._error = estimate
        self._lower, self._upper = log_log_interval(*estimate)
        self._sizes = rounded_counts(sizes)
        self._is_known = self._sizes >= rounded_count(min_count)

    def cells(self, is_round: NDArray[np.bool_], chosen: list[int]) -> NDArray[np.intp]:
        """Return the cells of the round times that the curve covers.

        After the last `chosen` time, the curve ends before its steps become large.
        """
        survival_before = np.append(1, self._survival[:-1])
        is_covered = np.logical_and.accumulate(survival_before * self._sizes[0] <= _LARGEST_STEP * self._sizes)
        is_covered[: max(chosen, default=0) + 1] = True
        return np.flatnonzero(is_round & is_covered & self._is_known)

    def points(self, cells: NDArray[np.intp]) -> list[CurvePoint]:
        """Return the curve's points: one for each of these cells in which the survival falls, and one for the last
        cell.
        """
        is_point = np.diff(self._survival[cells], prepend=1) < 0
        is_point[-1:] = True
        return [CurvePoint(time=self._edges[cell], **self._estimate(cell)) for cell in cells[is_point]]

    def at(self, cell: int) -> SurvivalAt:
        """Return the rounded survival and the rounded rows at risk in a cell, each only if enough rows are at risk."""
        fields: dict[str, Any] = {}
        if self._is_known[cell]:
            fields = self._estimate(cell) | {"rounded": True}
        if not is_small(self._risk[cell], self._min_count):
            fields |= {"at_risk_before": rounded_count(self._risk[cell]), "at_risk_rounded": True}
        return SurvivalAt(time=self._edges[cell], **fields)

    def largest_error(self, exact: Floats, cells: NDArray[np.intp]) -> float:
        """The largest distance from the exact estimate in these cells, rounded up to half a percentage point."""
        distance = np.abs(self._survival - exact)[cells].max(initial=0)
        return math.ceil(200 * (float(distance) + 1e-4)) / 200

    def _estimate(self, cell: int) -> dict[str, Any]:
        """Return the fields of the survival in a cell. At 0 or 1, the interval allows for what rounding hides."""
        survival = float(self._survival[cell])
        if survival in (0, 1):
            margin = _UNSEEN / self._sizes[cell]
            return {"survival": survival, "lower": max(survival - margin, 0), "upper": min(survival + margin, 1)}
        error = significant(survival * self._error[cell])
        return {"survival": survival, "standard_error": error, "lower": self._lower[cell], "upper": self._upper[cell]}
