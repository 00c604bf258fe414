"""Kaplan-Meier curves of weighted rows, with robust errors and tests.

A row's influence depends only on its weight, its group, its cell of time and its event. So Σw and Σw² of each such cell
give the infinitesimal jackknife, which R's `survfit` uses, and the robust variance of the log-rank statistic. `sums`
have the shape (…, 2, 2, cells): these two powers, of the censored rows and of the events.
"""

from bisect import bisect_left
from collections.abc import Mapping

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import SurvivalAt
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl_analyses.built_in import Counts, Floats, effective_rows, named, significant, triangle
from metisfl_analyses.survival.curves import GroupEstimate
from metisfl_analyses.survival.fit import at_risk
from metisfl_analyses.survival.kaplan_meier import KaplanMeier
from metisfl_analyses.survival.rounded import RoundedEstimate, estimate_of_rounded


class WeightedKaplanMeier(KaplanMeier):
    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        """Return a site's unweighted counts, its sums of weights in each cell, and its weighted log-rank sums."""
        unweighted = super().contribute(rows, question)
        weights = self.weights(rows)
        cells = self.edges.searchsorted(self.times(rows))
        events = self.events(rows, named(self.spec.event)).astype(np.intp)
        sums = np.zeros((len(self.groups), 2, 2, len(self.edges)))
        for power in (1, 2):
            np.add.at(sums[:, power - 1], (self.group_of(rows), events, cells), weights**power)
        excess, variance = _log_rank_sums(sums)
        return {**unweighted, "weights": sums, "excess": excess, "variance": triangle(variance)}

    def estimate(self, totals: Arrays, group: int, stride: int, chosen: list[int]) -> GroupEstimate:
        counts = totals["counts"][group]
        sums = totals["weights"][group]
        return _WeightedEstimate(sums, counts, self.edges, stride, chosen, self.table.min_count)

    def log_rank_sums(self, totals: Arrays) -> tuple[Floats, Floats]:
        return _log_rank_sums(totals["weights"])

    def judged_counts(self, totals: Arrays) -> tuple[Counts, Counts]:
        """Return the effective numbers of rows and of events in each group, which are compared with minCount."""
        sums = totals["weights"].sum(axis=-1).swapaxes(0, 1)
        return effective_rows(sums.sum(axis=-1)), effective_rows(sums[..., 1])


class _WeightedEstimate(GroupEstimate):
    """A Kaplan-Meier estimate of weighted rows.

    The disclosure rules on the numbers of events and of remaining rows also apply to their effective numbers. The
    numbers at risk and of events that it shows are unweighted.
    """

    def __init__(
        self, sums: Floats, counts: Counts, edges: Floats, stride: int, chosen: list[int], min_count: int
    ) -> None:
        self._sums = sums
        super().__init__(counts, edges, stride, chosen, min_count)

    def _estimate(self, counts: Counts) -> tuple[Floats, Floats]:
        """Return the weighted survival in each cell, and the robust standard error of its logarithm."""
        weights, (censored_squares, event_squares) = self._sums
        risk = at_risk(weights)
        events = weights[1]
        survivors = _later_sums(weights.sum(axis=0)) + weights[0]

        # A row's influence on minus the log survival is its weight times `jump` if it has an event, less `drift` for
        # its time at risk. The variance is the sum of the squared influences.
        jump = _ratio(np.ones(len(survivors)), survivors)
        drift = np.cumsum(_ratio(events, risk) * jump)
        variance = (
            np.cumsum(event_squares * (jump - drift) ** 2 + censored_squares * drift**2)
            + _later_sums(censored_squares + event_squares) * drift**2
        )
        survival = np.cumprod(np.where(events > 0, _ratio(survivors, risk), 1))
        return np.asarray(survival, np.float64), np.sqrt(variance)

    def _has_rounded_curve(self) -> bool:
        return super()._has_rounded_curve() and not self._small(effective_rows(self._sums[:, 1].sum(axis=1)))

    def _rounded(self) -> RoundedEstimate:
        """Return the estimate from rounded weights, which are measured in effective rows for rounding.

        Its robust error is rounded, and changes only where the estimate does.
        """
        weights, squares = self._sums
        survival, _ = estimate_of_rounded(weights * weights.sum() / squares.sum())
        _, first_cell_of_level, level_of_cell = np.unique(survival, return_index=True, return_inverse=True)
        level_errors = np.array([significant(error) for error in self._error[first_cell_of_level]])
        error = level_errors[level_of_cell]
        sizes = effective_rows(at_risk(self._sums)).astype(np.float64)
        return RoundedEstimate(self._counts, (survival, error), sizes, self._edges, self._min_count)

    def _few_remain(self) -> NDArray[np.bool_]:
        return super()._few_remain() | self._small(effective_rows(_later_sums(self._sums.sum(axis=1))))

    def _shown_cells(self) -> list[int]:
        """Return the unweighted curve's cells, less those with few effective events between them and a neighbour."""
        events = self._sums[:, 1]
        shown = list[int]()
        for cell in sorted(super()._shown_cells(), key=lambda cell: cell not in self._chosen):
            position = bisect_left(shown, cell)
            start = shown[position - 1] + 1 if position else 0
            end = shown[position] + 1 if position < len(shown) else None
            sides = np.array([events[:, start : cell + 1].sum(axis=1), events[:, cell + 1 : end].sum(axis=1)])
            if not self._small(effective_rows(sides.T)).any():
                shown.insert(position, cell)
        return shown

    def _at_chosen(self, cell: int) -> SurvivalAt:
        """Return the survival estimate at a chosen time, without the bounds that hold only if all rows have the same
        weight."""
        unknown = []
        if not self._shows_events:
            unknown += ["at_risk_least", "at_risk_most"]
        if not any(shown > cell for shown in self._shown):
            unknown += ["survival_least", "survival_most"]
        return super()._at_chosen(cell).model_copy(update=dict.fromkeys(unknown))


def _log_rank_sums(sums: Floats) -> tuple[Floats, Floats]:
    """Return each group's weighted observed minus expected events, and their robust covariance matrix."""
    risk = at_risk(sums[:, 0])
    events = sums[:, 0, 1]
    shares = _ratio(risk, risk.sum(axis=0))
    hazard = _ratio(events.sum(axis=0), risk.sum(axis=0))

    # Add up the outer products of the rows' score residuals, one group at a time.
    variance = np.zeros((len(sums), len(sums)))
    for membership, (censored_squares, event_squares) in zip(np.eye(len(sums)), sums[:, 1], strict=True):
        surprise = membership[:, None] - shares
        expected = np.cumsum(hazard * surprise, axis=1)
        residual = surprise - expected  # This is for a row with an event. A censored row has only the expected part.
        variance += (expected * censored_squares) @ expected.T + (residual * event_squares) @ residual.T
    return (events - risk * hazard).sum(axis=1), variance


def _later_sums(values: Floats) -> Floats:
    """Return, for each cell, the sum of `values` in all later cells. It is exactly 0 after the last row."""
    later = np.zeros_like(values)
    later[..., :-1] = values[..., :0:-1].cumsum(axis=-1)[..., ::-1]
    return later


def _ratio(part: Floats, whole: Floats) -> Floats:
    """Return `part / whole`, with 0 where `whole` is not positive."""
    return np.asarray(np.divide(part, whole, out=np.zeros_like(part), where=whole > 0))
