"""Kaplan-Meier curves and log-rank tests, from one sum: the events and censorings of each group in cells of time.

`fit` has the mathematics, and `curves` decides what is shown of each group.
"""

import math
from collections.abc import Iterator, Mapping
from decimal import Decimal
from functools import cached_property

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import Curve, Problem, ProblemReason, SurvivalResult
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows, refuse_small
from metisfl.spec.analyses import time_cells
from metisfl_analyses.built_in import BuiltIn, Counts, Floats, listed, named, presence, round_step, symmetric, triangle
from metisfl_analyses.survival.curves import GroupEstimate, withheld_median
from metisfl_analyses.survival.fit import log_rank_sums, log_rank_test
from metisfl_analyses.survival.pooled import pooled_survival

_ROUND_TIMES = 200
"""The largest number of round times, at which a curve may have points, within the usual follow-up."""

_DEFAULT_TIMES = 7
"""The largest number of times with numbers at risk, unless the entry names its own."""

_FEWEST_CELLS = 50
"""The fewest cells of time that the follow-up should span.

With fewer, rounding changes the results visibly: 35 cells moved the lung study's χ² from 10.3 to 11.2.
"""

_MOST_TIES = 1 / 30
"""The share of the pairs of events that may be in one cell, as when events spread evenly over 30 cells."""


class KaplanMeier(BuiltIn):
    @property
    def required(self) -> list[str]:
        return self.columns

    @cached_property
    def edges(self) -> Floats:
        """The right edge of each cell of time, which belongs to the cell.

        The edges are computed by a division, so that each equals the float that is read from the same decimal in a
        file.
        """
        step = self.spec.step_of_time
        numerator, denominator = step.as_integer_ratio()
        return np.arange(time_cells(self.declared[named(self.spec.time)], step)) * float(numerator) / denominator

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            refuse_small(np.bincount(self.group_of(rows)), min_count, f"rows in a group of '{self.spec.by}'")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        """Return a site's counts, with the shape (groups, 2, cells), and its own sums for the stratified test.

        `rounds` says whether any of its times had to be rounded up to the edge of a cell.
        """
        times = self.times(rows)
        cells = self.edges.searchsorted(times)
        if (cells == len(self.edges)).any():
            raise AnalysisError(f"column '{self.spec.time}' has values above its max")

        counts = np.zeros((len(self.groups), 2, len(self.edges)), np.int64)
        group_of_row = self.group_of(rows)
        has_event = self.events(rows, named(self.spec.event)).astype(np.intp)
        np.add.at(counts, (group_of_row, has_event, cells), 1)

        excess, variance = log_rank_sums(counts)
        sums = {"counts": counts, "left_out": self.left_out(rows), "excess": excess, "variance": triangle(variance)}
        rows_and_events = [counts.sum(axis=(1, 2)), counts[:, 1].sum(axis=1)]
        site_flags = presence(question, groups=np.array(rows_and_events), strata=variance.diagonal() > 1e-12)
        return {**sums, **site_flags, "rounds": (self.edges[cells] != times).any()}

    def step(self, question: Question, totals: Arrays) -> SurvivalResult:
        """Build the curves and log-rank tests from the only total, withholding what would reveal a few rows or
        sites.
        """
        counts = totals["counts"]
        sizes, events = self.judged_counts(totals)
        rows_at_few_sites, events_at_few_sites = np.broadcast_to(
            self.of_few_sites(question, totals, "groups"), (2, len(sizes))
        )
        # A group with few rows or events has no curve anyway, and a problem of its own.
        withheld = (rows_at_few_sites & ~self.small(sizes)) | (events_at_few_sites & ~self.small(events))
        may_test = not (self.small([sizes, events]).any() or withheld.any())
        may_stratify = may_test and not self.of_few_sites(question, totals, "strata").any()
        has_curve = (sizes >= self.table.min_count) & ~withheld

        stride = self._stride(counts[has_curve])
        is_rounded = bool(totals["rounds"])
        chosen_cells = self._chosen_cells(counts[has_curve], stride)
        curves = []
        for group, name in enumerate(self.groups):
            if has_curve[group]:
                curves.append(self.estimate(totals, group, stride, chosen_cells).curve(name, is_rounded=is_rounded))
            elif withheld[group] or counts[group].any():
                curves.append(Curve(name=name, **withheld_median()))
            else:
                curves.append(Curve(name=name, rows=0, events=0))

        problems = [*self._problems(sizes, events, curves), *self._coarse_time_problems(totals)]
        if names := self.group_names(withheld):
            what = f"no curve for {listed(names)}, and no test"
            problems.append(self.few_sites(question, what, "rows or events in such a group", names))
        elif may_test and not may_stratify:
            problems.append(self.few_sites(question, "no stratified test", "one of the groups beside another one"))

        # The total would show the size of a group that is left out.
        rows = None if (self.small(sizes) | withheld).any() else int(counts.sum())
        stratified = log_rank_test(totals["excess"], symmetric(totals["variance"])) if may_stratify else None
        return SurvivalResult(
            **self.summary(rows, totals, problems),
            rounded_rows=self.rounded_total(counts.sum(axis=(1, 2)), withheld),
            time=named(self.spec.time),
            event=named(self.spec.event),
            by=self.spec.by,
            time_step=float(self.spec.step_of_time),
            times=self.edges[chosen_cells].tolist(),
            median_step=float(stride * self.spec.step_of_time) if stride > 1 or is_rounded else 0.0,
            curves=curves,
            pooled_survival=pooled_survival(counts.sum(axis=0), self.table.min_count) if may_test else [],
            log_rank=log_rank_test(*self.log_rank_sums(totals)) if may_test else None,
            stratified_log_rank=stratified,
        )

    def judged_counts(self, totals: Arrays) -> tuple[Counts, Counts]:
        """Return the numbers of rows and of events in each group that are compared with minCount."""
        return totals["counts"].sum(axis=(1, 2)), totals["counts"][:, 1].sum(axis=1)

    def estimate(self, totals: Arrays, group: int, stride: int, chosen: list[int]) -> GroupEstimate:
        return GroupEstimate(totals["counts"][group], self.edges, stride, chosen, self.table.min_count)

    def log_rank_sums(self, totals: Arrays) -> tuple[Floats, Floats]:
        return log_rank_sums(totals["counts"])

    def _problems(self, sizes: Counts, events: Counts, curves: list[Curve]) -> Iterator[Problem]:
        """Yield the problems that explain why groups have no curve: too few rows, or too few events."""
        effective = "effective " if self.spec.weights else ""
        if not sizes.any():
            yield self.too_few_rows()
        elif not events.any():
            yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message="there are no events")

        for reason, what, is_small in (
            (ProblemReason.SMALL_GROUP, "rows", self.small(sizes)),
            (ProblemReason.TOO_FEW_EVENTS, "events", self.small(events) & ~self.small(sizes)),
        ):
            if names := self.group_names(is_small):
                message = (
                    f"no curve for {listed(names)}, and no test: fewer than {self.table.min_count} {effective}{what}"
                )
                yield Problem(reason=reason, message=message, terms=names)

        limit = self.table.min_count
        names = []
        for curve, event_count in zip(curves, events, strict=True):
            points = (*curve.points, *curve.rounded_points)
            shows_its_events = any(point.survival < 1 or not event_count for point in points)
            if curve.rows and not self.small(event_count) and not shows_its_events:
                names.append(curve.name)
        if names:
            message = f"no curve for {listed(names)}: each of its points would leave fewer than {limit} events or rows"
            yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=names)

    def _coarse_time_problems(self, totals: Arrays) -> Iterator[Problem]:
        """Yield a problem if rounding to `timeStep` makes many times equal.

        A few very long times do not affect this check.
        """
        counts = totals["counts"].sum(axis=0)
        _, event_counts = counts
        events = event_counts.astype(np.float64)

        # n events form n·(n - 1) ordered pairs. A pair is tied if both events are in the same cell.
        tied_pairs = events @ (events - 1)
        all_pairs = events.sum() * (events.sum() - 1)
        has_many_ties = not self.small(events.sum()) and tied_pairs > _MOST_TIES * all_pairs

        some_time_was_rounded = bool(totals["rounds"])
        if some_time_was_rounded and (has_many_ties or _spans_few_cells(counts)):
            message = (
                f"rounding up to multiples of {self.spec.step_of_time} makes many times equal, so curves and tests "
                "differ from those of the exact times; set a smaller timeStep"
            )
            yield Problem(reason=ProblemReason.COARSE_TIMES, message=message)

    def _stride(self, counts: Counts) -> int:
        """Return the number of cells between two round times, at which a curve may have points.

        It depends on the usual follow-up, so neither a generous `max` nor a few long times increase it.
        """
        if self.table.min_count == 1:
            return 1
        span = min(len(self.edges) - 1, 4 * self._follow_up(counts, 0.75))
        return int(round_step(max(span / _ROUND_TIMES, 2)))

    def _chosen_cells(self, counts: Counts, stride: int) -> list[int]:
        """Return the cells of the entry's `times`, or else a few round times at which a tenth of the rows are left."""
        if self.spec.times is not None:
            return sorted({int(Decimal(time) / self.spec.step_of_time) for time in self.spec.times})
        end = self._follow_up(counts, 0.9)
        spacing = stride * math.ceil(round_step(max(end / _DEFAULT_TIMES, 1)) / stride)
        return list(range(spacing, end, spacing))

    def _follow_up(self, counts: Counts, share: float) -> int:
        """Return the length of the follow-up in cells: the time by which `share` of the rows have ended.

        It is at most twice the time by which 95 % of the events have happened.
        """
        end = _cell_of_share(counts, share)
        events = counts[:, 1]
        events = events[~self.small(events.sum(axis=1))]
        limit = 2 * _cell_of_share(events, 0.95)
        return min(end, limit) if limit else end


def _spans_few_cells(counts: Counts) -> bool:
    """Return whether nine tenths of the rows end within the first _FEWEST_CELLS cells."""
    return _cell_of_share(counts, 0.9) < _FEWEST_CELLS


def _cell_of_share(counts: Counts, share: float) -> int:
    """Return the first cell by whose end `share` of the rows have ended. `counts` has the shape (…, cells)."""
    ended_so_far = counts.reshape(-1, counts.shape[-1]).sum(axis=0).cumsum()
    return int(ended_so_far.searchsorted(share * ended_so_far[-1]))
