"""Proportional hazards with one baseline for all sites, which is constant between the declared cuts.

This is a Poisson model of the events in each piece, with the time at risk as exposure. Its likelihood is written as
d·η - t·exp(η), so an event at time 0 needs no logarithm. The logarithms of the hazards are the first coefficients.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import compress
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses import newton
from metisfl.analyses.built_in import Counts, Floats, listed, named, presence, triangle
from metisfl.analyses.cox import Hazards
from metisfl.analyses.interface import Arrays, Question, Rows, refuse_small
from metisfl.analyses.regression import meat_of
from metisfl.api.analyses import Problem, ProblemReason
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec

_AT_RISK = "at risk by "


class _Prepared(NamedTuple):
    x: Floats
    exposure: Floats
    """Shape (pieces, rows): the time at risk, times the weight."""

    events: Floats
    """Shape (pieces, rows), times the weight."""

    persons: NDArray[np.intp] | None
    varying: NDArray[np.bool_]
    """For each of `_indicators`."""


class PiecewiseCox(Hazards):
    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        super().__init__(spec, table, masked)
        assert spec.baseline is not None
        self.cuts = np.array(list(map(float, spec.baseline.cuts)))
        self.hidden_coefficients = len(self.cuts) + 1
        self.method = f"Proportional hazards with a shared baseline in {self.hidden_coefficients} pieces"

    def summed(self, rows: Rows, question: Question) -> dict[str, Floats]:
        return {named(self.spec.time): self.times(rows) / self.cuts[-1]}

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            refuse_small(self._piece_counts(rows), min_count, "events or persons at risk in a piece of the baseline")
            for name, counts in self._at_risk(rows).items():
                refuse_small(counts, min_count, f"persons with a value of '{name}' in a piece of the baseline")

    def describe(self, rows: Rows) -> dict[str, ArrayLike]:
        sums = {"piece_events": self._piece_counts(rows)[0], "piece_times": self._exposure(rows).sum(axis=1)}
        return super().describe(rows) | sums | {_AT_RISK + name: each for name, each in self._at_risk(rows).items()}

    def survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        return super().survey(rows, question) | presence(question, pieces=self._piece_counts(rows)[0])

    def obstacle(self, question: Question, totals: Arrays) -> Problem | None:
        if (problem := super().obstacle(question, totals)) is not None:
            return problem
        if (lacking := (totals["piece_events"] < self.table.min_count) | (totals["piece_times"] <= 0)).any():
            count = "no" if self.table.min_count == 1 else f"fewer than {self.table.min_count}"
            message = f"{self._piece(lacking)} has {count} events, so no model was fitted; remove one of its cuts"
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)
        for name in (each.removeprefix(_AT_RISK) for each in totals if each.startswith(_AT_RISK)):
            if (small := np.asarray(self.small(totals[_AT_RISK + name]).any(axis=0))).any():
                message = (
                    f"{self._piece(small)} has fewer than {self.table.min_count} persons with a value of '{name}', so "
                    "no model was fitted: its sums would show their times; merge values, or remove the cut at its start"
                )
                return Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=[name])
        if (few := self.of_few_sites(question, totals, "pieces")).any():
            return self.few_sites(question, "no model was fitted", f"events in {self._piece(few)}")
        return None

    def begin(self, totals: Arrays) -> dict[str, Any]:
        hazards = np.log(totals["piece_events"] / totals["piece_times"]).round(1)  # Sites see them.
        return newton.start(np.concatenate([hazards, np.zeros(len(self.terms))]))

    def prepare(self, rows: Rows, design: Floats) -> _Prepared:
        weights, events = self.weights(rows), self._in_piece(rows) * self.outcome(rows)
        varying = np.array([(line != line[:1]).any() for line in self._indicators(rows)])
        return _Prepared(design, self._exposure(rows) * weights, events * weights, self.persons(rows), varying)

    def derivatives(self, prepared: _Prepared, beta: Floats, question: Question) -> dict[str, ArrayLike]:
        x, pieces = prepared.x, self.hidden_coefficients
        eta = beta[:pieces, None] + beta[pieces:] @ x
        expected = prepared.exposure * np.exp(eta)
        residuals = prepared.events - expected
        # Each term acts on all pieces. In the test of proportional hazards, it also acts in proportion to their rank.
        trends = [np.ones(pieces), np.linspace(-0.5, 0.5, pieces)][: 1 + self.has_diagnostics(question)]
        scores = np.vstack([residuals, *(x * (trend @ residuals) for trend in trends)])
        mixed = np.hstack([(trend[:, None] * expected) @ x.T for trend in trends])
        slopes = np.block([[(x * ((one * other) @ expected)) @ x.T for other in trends] for one in trends])
        information = np.block([[np.diag(expected.sum(axis=1)), mixed], [mixed.T, slopes]])
        sums: dict[str, ArrayLike] = {"likelihood": float((prepared.events * eta).sum() - expected.sum())}
        if self.wants_meat(question):
            sums["meat"] = triangle(meat_of(scores, prepared.persons))
        score = scores.sum(axis=1)
        if self.has_diagnostics(question):
            # An intercept, which acts on all pieces, takes the place of the first one.
            change = np.eye(len(beta), len(score))
            change[0, :pieces] = 1
            sums |= self.pooling_sums(change @ score, change @ information @ change.T, question)
        return sums | self.split(score, information, len(beta)) | {"varying": prepared.varying}

    def further_problems(self, totals: Arrays, fit: newton.Fit) -> Iterator[Problem]:
        sizes = [len(each.values or "1") for each in self.variables]
        varying = np.split(totals["varying"], np.cumsum(sizes)[:-1])
        kept = compress(self.terms, fit.kept[self.hidden_coefficients :])
        estimated = {name for term in kept for name in self.design.columns_of(term)}
        names = [
            column.name
            for (column, rows), sites in zip(self.counts_of_levels(totals), varying, strict=True)
            if column.name in estimated and ((sites == 0) & (column.is_number or rows > 0)).any()
        ]
        if names:
            message = (
                f"{listed(names)} is confounded with the site: no site has the rows for this comparison, so its "
                "estimate includes all other differences between the sites"
            )
            yield Problem(reason=ProblemReason.SITES_CONFOUND, message=message, terms=names)
        else:
            yield from self.confounding(totals, fit, 1, "remove baseline")

    def contribute_to_fit(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        if "levels" not in rows.cache:
            rows.cache["levels"] = super().describe(rows)["levels"]
        return super().contribute_to_fit(rows, question) | {"levels": rows.cache["levels"]}

    def _indicators(self, rows: Rows) -> Iterator[NDArray[Any]]:
        """Each number, and each value of a category with its reference."""
        for column in self.variables:
            values = self.values(rows, column.name)
            yield from [values] if column.values is None else (values == at for at in range(len(column.values)))

    def _at_risk(self, rows: Rows) -> dict[str, Counts]:
        """For each column and each interaction, of shape (groups, pieces): the persons at risk. The
        information has the time at risk of each group in each piece."""
        reached, persons = (self._exposure(rows) > 0).sum(axis=0), self.persons(rows)

        def count(group: NDArray[np.bool_]) -> Counts:
            last = reached[group]
            if persons is not None:
                np.maximum.at(last := np.zeros(len(persons), np.int64), persons[group], reached[group])
            return np.bincount(last, minlength=self.hidden_coefficients + 1)[:0:-1].cumsum()[::-1]

        groups = self.design.groups(lambda name: self.values(rows, name))
        return {name: np.array(list(map(count, each))) for name, each in groups}

    def _in_piece(self, rows: Rows) -> NDArray[np.bool_]:
        """Shape (pieces, rows): where each row ends. A piece includes its end."""
        return np.asarray(np.arange(self.hidden_coefficients)[:, None] == self.cuts.searchsorted(self.times(rows)))

    def _exposure(self, rows: Rows) -> Floats:
        starts = np.append(0, self.cuts)[:, None]
        return np.asarray(np.clip(self.times(rows) - starts, 0, np.diff(starts, axis=0, append=np.inf)))

    def _piece_counts(self, rows: Rows) -> NDArray[np.int64]:
        """Shape (2, pieces): the persons with an event, and those at risk."""
        chosen = (self._in_piece(rows) & (self.outcome(rows) != 0), self._exposure(rows) > 0)
        return np.array([[self.count_persons(rows, piece) for piece in each] for each in chosen], np.int64)

    def _piece(self, chosen: NDArray[np.bool_]) -> str:
        at = int(chosen.argmax())
        return f"the piece up to {self.cuts[at]:g}" if at < len(self.cuts) else f"the piece after {self.cuts[-1]:g}"
