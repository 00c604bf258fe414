"""What is shown of one group's Kaplan-Meier estimate. Pure.

The estimate is computed on all cells of time, but shown only at some. Most cells have at most one event, and a step at
each would show each person's time. The points of the curve and the estimates at chosen times are selected together,
because their differences are counts too. A curve from `rounded` counts gives ranges for the gaps.

Curves are reported on a grid, whose spacing is about 1/200 of the follow-up and at least twice `timeStep`. The number
of events between two exact points, the number after each point, and the number still at risk are 0 or at least
`minCount`. The last exact point can therefore be well before the end of the follow-up.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.analyses import Curve, CurvePoint, MedianStatus, SurvivalAt
from metisfl.disclosure.counts import bounds_of, is_small, rounded_count, spaced
from metisfl_analyses.built_in import Counts, Floats
from metisfl_analyses.survival.fit import at_risk, log_log_interval, product_limit
from metisfl_analyses.survival.rounded import RoundedEstimate, estimate_of_rounded, with_survival_ranges

type _Mask = NDArray[np.bool_]


class GroupEstimate:
    """The Kaplan-Meier estimate of a group that has at least `min_count` rows.

    `counts`: the censored rows and the events, with shape (2, cells). `edges`: the time at which each cell ends.
    `stride`: the cells from one round time to the next. `chosen`: the cells of the chosen times, in ascending order.
    """

    def __init__(self, counts: Counts, edges: Floats, stride: int, chosen: list[int], min_count: int) -> None:
        """Compute the estimate, and choose the cells at which it and the numbers at risk may be shown."""
        self._edges = edges
        self._chosen = chosen
        self._min_count = min_count
        self._rows = int(counts.sum())
        self._risk = at_risk(counts)
        events = counts[1]
        self._censored_so_far, self._events_so_far = counts.cumsum(axis=1)
        self._remaining = self._rows - self._censored_so_far - self._events_so_far
        self._survival, self._error = self._estimate(counts)
        self._lower, self._upper = log_log_interval(self._survival, self._error)
        self._counts = counts

        # A round time reveals nothing about one person: it is either fixed in advance, or shared by many events.
        self._is_shared = events >= min_count
        self._is_round = self._is_shared.copy()
        self._is_round[::stride] = self._is_round[[*chosen, -1]] = True

        # The number of events also reveals the censored rows, as rows minus events, so neither count may be small.
        self._shows_events = not self._small([self._events_so_far[-1], self._censored_so_far[-1]]).any()
        self._shown = self._shown_cells()

        by_priority = sorted(self._shown, key=lambda cell: cell not in chosen)
        # A chosen time without an estimate gets a narrower range of rows at risk if its censored rows may be shown.
        # That requires enough rows to be censored later. Otherwise, a reader who infers that enough rows remain could
        # count the last events.
        censored_later = self._censored_so_far[-1] - self._censored_so_far
        by_priority += [cell for cell in chosen if censored_later[cell] >= min_count]
        cells_with_censored = spaced(self._censored_so_far, by_priority, min_count) if self._shows_events else ()
        self._cells_with_censored = set(cells_with_censored)
        self._cells_with_risk = self._cells_with_censored & set(self._shown)

    def curve(self, name: str, *, is_rounded: bool) -> Curve:
        """Return what is shown of the estimate. `is_rounded` says that some times were not at the end of their cell."""
        points = []
        events_before = 0
        for cell in self._shown:
            # A last point without events says until when the curve stays level.
            events = int(self._events_so_far[cell] - events_before)
            if events or (cell == self._shown[-1] and self._risk[cell]):
                points.append(CurvePoint(**self._point_fields(cell), events=events if self._shows_events else None))
            events_before = self._events_so_far[cell]
        has_median = points and not self._small(self._events_so_far[-1])
        curve = Curve(
            name=name,
            rows=self._rows,
            events=int(self._events_so_far[-1]) if self._shows_events else None,
            points=points,
            at_times=[self._at_chosen(cell) for cell in self._chosen],
            **(self._median(is_rounded) if has_median else withheld_median()),
        )
        return self._with_rounded(curve) if self._has_rounded_curve() else curve

    def _has_rounded_curve(self) -> bool:
        """Return whether a curve from rounded counts is added, which needs a threshold and enough events."""
        return self._min_count > 1 and not self._small(self._events_so_far[-1])

    def _estimate(self, counts: Counts) -> tuple[Floats, Floats]:
        """Return the survival in each cell, and the standard error of its logarithm."""
        return product_limit(counts[1], self._risk)

    def _rounded(self) -> RoundedEstimate:
        return RoundedEstimate(
            self._counts, estimate_of_rounded(self._counts), self._risk, self._edges, self._min_count
        )

    def _with_rounded(self, curve: Curve) -> Curve:
        """Add the curve from rounded counts, and narrow the ranges of withheld estimates at the chosen times."""
        rounded = self._rounded()
        cells = rounded.cells(self._is_round, self._chosen)
        at_times = [rounded.at(cell) for cell in self._chosen]
        completed = curve.model_copy(
            update={
                "at_times": list(map(_filled_from_rounded, curve.at_times, at_times, strict=True)),
                "rounded_events": rounded_count(self._events_so_far[-1]),
                "rounded_points": rounded.points(cells),
                "rounded_at_times": at_times,
                "rounding_error": rounded.largest_error(self._survival, cells),
            }
        )
        return with_survival_ranges(completed)

    def _small(self, counts: Any) -> _Mask:
        return is_small(counts, self._min_count)

    def _few_remain(self) -> _Mask:
        """Mark the cells after which few rows remain.

        If the last rows are few, this includes the cells after them, which would show the longest time.
        """
        last_remaining = self._remaining[self._is_round & (self._remaining > 0)][-1:]
        follows_few_rows = (self._remaining == 0) & self._small(last_remaining).any()
        return np.asarray(self._small(self._remaining) | follows_few_rows)

    def _shown_cells(self) -> list[int]:
        """Return the cells that are shown.

        No small number of events lies between two of them, and none leaves a small number of events or rows.
        """
        if self._small(self._events_so_far[-1]):
            return []

        # If few rows have no event, the last level of the curve shows their number, also after they are censored.
        may_show = self._is_round & ~self._small(self._rows - self._events_so_far) & ~self._few_remain()

        # After the longest time, the estimate is not known unless it is 0.
        is_known = may_show & ((self._risk > 0) | (self._survival == 0))
        chosen = spaced(self._events_so_far, [cell for cell in self._chosen if is_known[cell]], self._min_count)

        # A step is a cell with events since the candidate before it.
        candidates = np.flatnonzero(may_show)
        steps = candidates[np.diff(self._events_so_far[candidates], prepend=0) > 0]
        # A step to the level of a chosen time would only add when the last of its events happened.
        steps = steps[self._is_shared[steps] | ~np.isin(self._events_so_far[steps], self._events_so_far[chosen])]
        shown = spaced(self._events_so_far, [*chosen, *steps.tolist()], self._min_count)

        # After the last event, one more point shows until when the curve stays level.
        has_no_later_event = self._events_so_far == self._events_so_far[-1]
        end_of_last_level = np.flatnonzero(may_show & (self._risk > 0) & has_no_later_event)[-1:]
        return sorted({*shown, *end_of_last_level.tolist()})

    def _point_fields(self, cell: int) -> dict[str, Any]:
        """Return the fields of the curve's point in a cell. A survival of 0 or 1 has no error and no interval."""
        survival = float(self._survival[cell])
        risk = int(self._remaining[cell]) if cell in self._cells_with_risk else None
        fields = {"time": self._edges[cell], "survival": survival, "at_risk": risk}
        if survival in (0, 1):
            return fields
        error = survival * self._error[cell]
        return fields | {"standard_error": error, "lower": self._lower[cell], "upper": self._upper[cell]}

    def _at_chosen(self, cell: int) -> SurvivalAt:
        """Return the survival and the rows at risk at a chosen time, with bounds in place of what is withheld."""
        fields = self._point_fields(cell) if cell in self._shown else {"time": self._edges[cell]}

        # The two numbers at risk differ by the rows that end in the cell.
        if self._min_count == 1 or (cell in self._cells_with_risk and not self._counts[:, cell].any()):
            fields["at_risk_before"] = int(self._risk[cell])

        if self._shows_events and cell not in self._cells_with_risk:
            gone_bounds = bounds_of(self._events_so_far, self._shown, cell, self._min_count)
            gone_bounds += bounds_of(self._censored_so_far, self._cells_with_censored, cell, self._min_count)
            fields["at_risk_most"], fields["at_risk_least"] = (self._rows - gone_bounds).tolist()
        elif not self._shows_events and cell in self._shown:
            # Only a few rows were censored, so the survival itself gives the number at risk but for these.
            most = int(self._rows * self._survival[cell] + 1e-6)
            fields |= {"at_risk_most": most, "at_risk_least": max(most - self._min_count + 1, 0)}

        if cell not in self._shown:
            fields |= self._survival_bounds(cell, fields.get("at_risk_least", 0))
        return SurvivalAt(**fields)

    def _survival_bounds(self, cell: int, at_risk_least: int) -> dict[str, float]:
        """Return the bounds that the shown points imply for the survival in a cell that is not shown.

        The result is empty if those points leave open whether the cell is after the longest follow-up time.
        """
        before = [shown for shown in self._shown if shown < cell]
        after = [shown for shown in self._shown if shown > cell]
        most = self._survival[before[-1]] if before else 1.0
        events_before = self._events_so_far[before[-1]] if before else 0
        if after:
            return {"survival_least": self._survival[after[0]], "survival_most": most}
        if not at_risk_least:
            return {}
        # At worst, all further events have happened, and only these rows were at risk beside them.
        least = most * at_risk_least / (at_risk_least + self._events_so_far[-1] - events_before)
        return {"survival_least": least, "survival_most": most}

    def _median(self, is_rounded: bool) -> dict[str, Any]:
        """Return the fields of the median.

        Its interval is that of Brookmeyer and Crowley: the times at which the curve's interval includes one half.
        """
        cells = np.flatnonzero(self._is_round)
        few_remain = self._few_remain()

        def halved(curve: Floats) -> tuple[int | None, MedianStatus]:
            """Return the index of the first round time at which `curve` is at most one half, and its status."""
            # The limits of an interval can rise again, so they may be below one half only between two round times.
            at_most_half = np.flatnonzero(np.minimum.accumulate(curve)[cells] <= 0.5 + 1e-12)
            if not len(at_most_half):
                return None, "NotReached"
            if few_remain[cells[at_most_half[0]]]:
                return None, "Withheld"
            return int(at_most_half[0]), "Reached"

        def time(index: int | None) -> float | None:
            return None if index is None else float(self._edges[cells[index]])

        median, status = halved(self._survival)
        lower, _ = halved(self._lower)
        upper, upper_status = halved(self._upper)
        if lower and (is_rounded or cells[lower] - cells[lower - 1] > 1):
            lower -= 1  # It is rounded down, so that rounding only widens the interval.
        return {
            "median": time(median),
            "median_status": status,
            "median_lower": time(lower),
            "median_upper": time(upper),
            "median_upper_status": upper_status,
        }


def _filled_from_rounded(exact: SurvivalAt, rounded: SurvivalAt) -> SurvivalAt:
    """Return `exact` with its withheld survival and rows at risk taken from `rounded`."""
    names: set[str] = set()
    if exact.survival is None:
        names |= {"survival", "standard_error", "lower", "upper", "rounded"}
    if exact.at_risk_before is None:
        names |= {"at_risk_before", "at_risk_rounded"}
    return exact.model_copy(update=rounded.model_dump(include=names))


def withheld_median() -> dict[str, Any]:
    """Return the fields of a `Curve` whose median is withheld."""
    return {"median_status": "Withheld", "median_upper_status": "Withheld"}
