"""Kaplan-Meier curves and log-rank tests, from one sum: the events and censorings of each group in cells of time.

Curves are computed on all cells, but shown only at some times. Most cells have at most one event, and a step at each
would show each person's time.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from functools import cached_property

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses.built_in import BuiltIn, Counts, Floats, listed, named, presence, round_step, symmetric, triangle
from metisfl.analyses.distributions import Z95, chi_square_p
from metisfl.analyses.interface import AnalysisError, Arrays, Question, Rows, refuse_small
from metisfl.analyses.newton import estimable
from metisfl.api.analyses import Curve, CurvePoint, LogRankTest, Problem, ProblemReason, SurvivalResult
from metisfl.spec.analyses import time_cells

_ROUND_TIMES = 200
"""At most so many times, from 0 to the column's max, are round."""

_FEWEST_CELLS = 50
"""With fewer, rounding changes the results visibly: 35 cells moved the lung study's χ² from 10.3 to 11.2."""


class KaplanMeier(BuiltIn):
    @property
    def required(self) -> list[str]:
        return self.columns

    @cached_property
    def edges(self) -> Floats:
        """The right edge of each cell, which belongs to it. A division gives the float that a file's decimal has."""
        step = self.spec.step_of_time
        numerator, denominator = step.as_integer_ratio()
        return np.arange(time_cells(self.declared[named(self.spec.time)], step)) * float(numerator) / denominator

    @cached_property
    def stride(self) -> int:
        """The cells from one round time to the next."""
        return 1 if self.table.min_count == 1 else int(round_step(max((len(self.edges) - 1) / _ROUND_TIMES, 2)))

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            refuse_small(np.bincount(self.group_of(rows)), min_count, f"rows in a group of '{self.spec.by}'")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        times = self.not_negative(rows, named(self.spec.time))
        cells = self.edges.searchsorted(times)
        if (cells == len(self.edges)).any():
            raise AnalysisError(f"column '{self.spec.time}' has values above its max")
        counts = np.zeros((len(self.groups), 2, len(self.edges)), np.int64)
        np.add.at(counts, (self.group_of(rows), self.events(rows, named(self.spec.event)).astype(np.intp), cells), 1)
        excess, variance = _log_rank_sums(counts)
        sums = {"counts": counts, "left_out": self.left_out(rows), "excess": excess, "variance": triangle(variance)}
        groups = [counts.sum(axis=(1, 2)), counts[:, 1].sum(axis=1)]
        sites = presence(question, groups=np.array(groups), strata=variance.diagonal() > 1e-12)
        return {**sums, **sites, "rounds": (self.edges[cells] != times).any()}

    def step(self, question: Question, totals: Arrays) -> SurvivalResult:
        counts = totals["counts"]
        sizes, events = counts.sum(axis=(1, 2)), counts[:, 1].sum(axis=1)
        few = np.broadcast_to(self.of_few_sites(question, totals, "groups"), (2, len(sizes)))
        # A group with few rows or events has no curve anyway, and a problem of its own.
        withheld = (few[0] & ~self.small(sizes)) | (few[1] & ~self.small(events))
        may_test = not (self.small([sizes, events]).any() or withheld.any())
        may_stratify = may_test and not self.of_few_sites(question, totals, "strata").any()
        curves = [
            Curve(name=name) if is_withheld else self._curve(name, each)
            for name, each, is_withheld in zip(self.groups, counts, withheld, strict=True)
        ]
        problems = [*self._problems(sizes, events, curves), *self._coarseness(totals)]
        if names := [self.groups[index] for index in np.flatnonzero(withheld)]:
            what = f"no curve for {listed(names)}, and no test"
            problems.append(self.few_sites(question, what, "rows or events in such a group", names))
        elif may_test and not may_stratify:
            problems.append(self.few_sites(question, "no stratified test", "one of the groups beside another one"))
        # The total would show the size of a group that is left out.
        rows = None if (self.small(sizes) | withheld).any() else int(sizes.sum())
        return SurvivalResult(
            **self.summary(rows, totals, problems),
            time=named(self.spec.time),
            event=named(self.spec.event),
            by=self.spec.by,
            time_step=float(self.spec.step_of_time),
            curves=curves,
            log_rank=_test(*_log_rank_sums(counts)) if may_test else None,
            stratified_log_rank=_test(totals["excess"], symmetric(totals["variance"])) if may_stratify else None,
        )

    def _problems(self, sizes: Counts, events: Counts, curves: list[Curve]) -> Iterator[Problem]:
        if not sizes.any():
            yield self.too_few_rows()
        elif not events.any():
            yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message="there are no events")
        for reason, what, is_small in (
            (ProblemReason.SMALL_GROUP, "rows", self.small(sizes)),
            (ProblemReason.TOO_FEW_EVENTS, "events", self.small(events) & ~self.small(sizes)),
        ):
            if names := [self.groups[index] for index in np.flatnonzero(is_small)]:
                message = f"no curve for {listed(names)}, and no test: fewer than {self.table.min_count} {what}"
                yield Problem(reason=reason, message=message, terms=names)
        limit = self.table.min_count
        if names := [
            each.name
            for each, count in zip(curves, events, strict=True)
            if count >= limit and each.rows and not each.points
        ]:
            message = (
                f"no curve for {listed(names)}: each of its points would leave fewer than {limit} events or rows; "
                f"check that the max of '{self.spec.time}' is near the longest time"
            )
            yield Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message, terms=names)

    def _coarseness(self, totals: Arrays) -> Iterator[Problem]:
        if totals["rounds"] and not totals["counts"][..., _FEWEST_CELLS:].any():
            message = (
                f"times were rounded up to fewer than {_FEWEST_CELLS} multiples of {self.spec.step_of_time}, so curves "
                "and tests differ from those of the exact times; set a smaller timeStep"
            )
            yield Problem(reason=ProblemReason.COARSE_TIMES, message=message)

    def _curve(self, name: str, counts: Counts) -> Curve:
        censored, events = counts
        rows, risk = int(counts.sum()), _at_risk(counts)
        if self.small(rows):
            return Curve(name=name)
        survival = np.cumprod(1 - events / np.maximum(risk, 1))
        greenwood = np.cumsum(events / np.maximum(risk * (risk - events), 1))
        remaining, ended, lost = risk - events - censored, events.cumsum(), censored.cumsum()
        # Rows less events are the censored rows, in all and between two numbers at risk.
        shows_events = not self.small([ended[-1], lost[-1]]).any()
        points, ended_before, lost_before = [], 0, 0
        for cell in self._shown_cells(rows, events, remaining):
            shows_risk = shows_events and not self.small([lost[cell] - lost_before, lost[-1] - lost[cell]]).any()
            points.append(
                CurvePoint(
                    time=self.edges[cell],
                    **_estimate(float(survival[cell]), float(greenwood[cell])),
                    at_risk=int(remaining[cell]) if shows_risk else None,
                    events=int(ended[cell] - ended_before) if shows_events else None,
                )
            )
            ended_before, lost_before = ended[cell], lost[cell] if shows_risk else lost_before
        halved = np.flatnonzero(self._is_round(events) & (survival <= 0.5 + 1e-12))
        has_median = points and len(halved) and not self._few_remain(events, remaining)[halved[0]]
        return Curve(
            name=name,
            rows=rows,
            events=int(ended[-1]) if shows_events else None,
            points=points,
            median=self.edges[halved[0]] if has_median else None,
        )

    def _is_round(self, events: Counts) -> NDArray[np.bool_]:
        """The cells whose time says nothing about one person: it is fixed in advance, or many have an event at it."""
        is_round = events >= self.table.min_count
        is_round[:: self.stride] = is_round[-1] = True
        return np.asarray(is_round)

    def _few_remain(self, events: Counts, remaining: Counts) -> NDArray[np.bool_]:
        """If the last rows are few, this includes the cells after them, which would show the longest time."""
        last = remaining[self._is_round(events) & (remaining > 0)][-1:]
        return np.asarray(self.small(remaining) | ((remaining == 0) & self.small(last).any()))

    def _shown_cells(self, rows: int, events: Counts, remaining: Counts) -> Iterator[int]:
        """Each has `minCount` events since the one before, and leaves no small number of events or rows."""
        ended, before = events.cumsum(), 0
        # If few rows have no event, the last level of the curve shows their number, also after they are censored.
        leaves_few = self.small([ended[-1] - ended, rows - ended]).any(axis=0) | self._few_remain(events, remaining)
        for cell in np.flatnonzero(self._is_round(events) & ~leaves_few):
            if ended[cell] - before >= self.table.min_count:
                before = ended[cell]
                yield int(cell)


def _at_risk(counts: Counts) -> Floats:
    """Shape (…, cells), from (…, 2, cells). Rows that are censored in a cell are at risk in it."""
    return np.asarray(counts.sum(axis=-2)[..., ::-1].cumsum(axis=-1)[..., ::-1], np.float64)


def _estimate(survival: float, greenwood: float) -> dict[str, float]:
    if not survival:
        return {"survival": 0.0}
    factor = math.exp(Z95 * math.sqrt(greenwood) / -math.log(survival))
    return {
        "survival": survival,
        "standard_error": survival * math.sqrt(greenwood),
        "lower": survival**factor,
        "upper": survival ** (1 / factor),
    }


def _log_rank_sums(counts: Counts) -> tuple[Floats, Floats]:
    """Observed less expected events of each group, and their covariance."""
    risk, events = _at_risk(counts), counts[:, 1]
    all_risk, all_events = risk.sum(axis=0), events.sum(axis=0)
    shares = risk / np.maximum(all_risk, 1)
    weights = all_events * (all_risk - all_events) / np.maximum(all_risk - 1, 1)
    return (events - shares * all_events).sum(axis=1), np.diag(shares @ weights) - (shares * weights) @ shares.T


def _test(excess: Floats, variance: Floats) -> LogRankTest | None:
    """None unless two groups are at risk together."""
    kept = estimable(variance, floor=1.0)
    if not kept.any():
        return None
    statistic = float(excess[kept] @ np.linalg.solve(variance[np.ix_(kept, kept)], excess[kept]))
    freedom = int(kept.sum())
    return LogRankTest(chi_square=statistic, degrees_of_freedom=freedom, p=chi_square_p(statistic, freedom))
