"""Proportional hazards with one baseline for all sites, which is constant between the declared cuts.

This is a Poisson model of the events in each piece, with the time at risk as exposure. Its likelihood is written as
d·η - t·exp(η), so an event at time 0 needs no logarithm. The logarithms of the hazards are the first coefficients.
"""

from collections.abc import Iterator
from itertools import compress
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, ProblemReason
from metisfl.extensions.analysis import Arrays, Rows
from metisfl_analyses.built_in import (
    Counts,
    Floats,
    RowReader,
    level_count,
    listed,
    named,
    triangle,
)
from metisfl_analyses.regression import diagnostics, newton
from metisfl_analyses.regression.cox import Hazards
from metisfl_analyses.regression.description import Description
from metisfl_analyses.regression.model import meat_of
from metisfl_analyses.regression.stages import (
    Fitting,
    TermScaling,
)

AT_RISK = "at risk by "


class _Prepared(NamedTuple):
    x: Floats
    exposure: Floats
    """The weighted time at risk of each row in each piece, with the shape (pieces, rows)."""

    events: Floats
    """The weighted events of each row in each piece, with the shape (pieces, rows)."""

    persons: NDArray[np.intp] | None
    varying: NDArray[np.bool_]
    """Whether each line of `_indicators` varies at the site."""


class PiecewiseCox(Hazards):
    def __init__(self, reader: RowReader) -> None:
        super().__init__(reader)
        assert self.spec.baseline is not None
        self.cuts = np.array(list(map(float, self.spec.baseline.cuts)))
        self.hidden_coefficients = len(self.cuts) + 1
        self.time_scale = "Pieces"
        self.method = f"Proportional hazards with a shared baseline in {self.hidden_coefficients} pieces"

    def summed(self, rows: Rows, scaling: TermScaling) -> dict[str, Floats]:
        return {named(self.spec.time): self.times(rows) / self.cuts[-1]}

    def starting_sums(self, rows: Rows) -> dict[str, ArrayLike]:
        sums: dict[str, ArrayLike] = {
            "piece_events": self.piece_counts(rows)[0],
            "piece_times": self._exposure(rows).sum(axis=1),
        }
        return sums | {AT_RISK + name: counts for name, counts in self.persons_at_risk(rows).items()}

    def can_begin(self, totals: Arrays) -> bool:
        return bool(totals["piece_events"].all() and totals["piece_times"].all())

    def begin(self, totals: Arrays) -> dict[str, Any]:
        hazards = np.log(totals["piece_events"] / totals["piece_times"]).round(1)  # Sites see them.
        return newton.start(np.concatenate([hazards, np.zeros(len(self.terms))]))

    def prepare(self, rows: Rows, design: Floats) -> _Prepared:
        weights = self.reader.weights(rows)
        events = self._in_piece(rows) * self.outcome(rows)
        varying = np.array([(line != line[:1]).any() for line in self._indicators(rows)])
        return _Prepared(
            x=design,
            exposure=self._exposure(rows) * weights,
            events=events * weights,
            persons=self.persons(rows),
            varying=varying,
        )

    def derivatives(self, prepared: _Prepared, stage: Fitting) -> dict[str, ArrayLike]:
        """Return a site's log-likelihood, score and information at `stage.beta`, and the sums for diagnostics."""
        x = prepared.x
        beta = stage.beta
        pieces = self.hidden_coefficients
        eta = beta[:pieces, None] + beta[pieces:] @ x
        expected = prepared.exposure * np.exp(eta)
        residuals = prepared.events - expected

        # Each term acts on all pieces. In the test of proportional hazards, it also acts in proportion to their rank.
        trends = [np.ones(pieces)]
        if self.has_diagnostics(stage):
            trends.append(np.linspace(-0.5, 0.5, pieces))
        scores = np.vstack([residuals, *(x * (trend @ residuals) for trend in trends)])
        pieces_by_terms = np.hstack([(trend[:, None] * expected) @ x.T for trend in trends])
        terms_by_terms = np.block([[(x * ((one * other) @ expected)) @ x.T for other in trends] for one in trends])
        information = np.block([[np.diag(expected.sum(axis=1)), pieces_by_terms], [pieces_by_terms.T, terms_by_terms]])

        sums: dict[str, ArrayLike] = {"likelihood": float((prepared.events * eta).sum() - expected.sum())}
        if self.wants_meat(stage):
            sums["meat"] = triangle(meat_of(scores, prepared.persons))
        score = scores.sum(axis=1)
        if self.has_diagnostics(stage):
            # An intercept, which acts on all pieces, takes the place of the first one.
            change = np.eye(len(beta), len(score))
            change[0, :pieces] = 1
            sums |= diagnostics.pooling_sums(self, change @ score, change @ information @ change.T, stage)
        return sums | self.split(score, information, len(beta)) | {"varying": prepared.varying}

    def further_problems(self, stage: Fitting, totals: Arrays, fit: newton.Fit) -> Iterator[Problem]:
        """Yield a problem if the sites confound the model, for example because a column does not vary within any
        site.
        """
        sizes = [level_count(column) for column in self.reader.variables]
        varying = np.split(totals["varying"], np.cumsum(sizes)[:-1])
        kept = compress(self.terms, fit.kept[self.hidden_coefficients :])
        estimated = {name for term in kept for name in self.design.columns_of(term)}

        names = []
        level_counts = Description(self).counts_of_levels(totals)
        for (column, rows), sites_where_it_varies in zip(level_counts, varying, strict=True):
            if column.name not in estimated:
                continue
            varies_at_no_site = (sites_where_it_varies == 0) & (column.is_number or rows > 0)
            if varies_at_no_site.any():
                names.append(column.name)

        if names:
            message = (
                f"{listed(names)} is confounded with the site: no site has the rows for this comparison, so its "
                "estimate includes all other differences between the sites"
            )
            yield Problem(reason=ProblemReason.SITES_CONFOUND, message=message, terms=names)
        else:
            yield from diagnostics.confounding(self, stage.coding, totals, fit, dispersion=1, remedy="remove baseline")

    def repeated_counts(self, rows: Rows) -> dict[str, ArrayLike]:
        if "levels" not in rows.cache:
            rows.cache["levels"] = Description(self).describe(rows)["levels"]
        return {"levels": rows.cache["levels"]}

    def _indicators(self, rows: Rows) -> Iterator[NDArray[Any]]:
        """Yield the values of each numeric column, and a mask for each value of each category, including its
        reference.
        """
        for column in self.reader.variables:
            values = self.reader.values(rows, column.name)
            if column.values is None:
                yield values
            else:
                yield from (values == level for level in range(len(column.values)))

    def persons_at_risk(self, rows: Rows) -> dict[str, Counts]:
        """Count the persons at risk in each group and piece, as an array of shape (groups, pieces) for each column and
        interaction.

        These counts must not be small, because the information matrix reveals each group's time at risk in each piece.
        """
        pieces_reached = (self._exposure(rows) > 0).sum(axis=0)
        persons = self.persons(rows)

        def count(group: NDArray[np.bool_]) -> Counts:
            last_piece = pieces_reached[group]
            if persons is not None:
                last_piece = np.zeros(len(persons), np.int64)
                np.maximum.at(last_piece, persons[group], pieces_reached[group])
            # A person is at risk in every piece up to the last one reached. Index 0 counts those who reach none.
            by_last_piece = np.bincount(last_piece, minlength=self.hidden_coefficients + 1)[1:]
            return by_last_piece[::-1].cumsum()[::-1]

        groups = self.design.groups(lambda name: self.reader.values(rows, name))
        return {name: np.array(list(map(count, masks))) for name, masks in groups}

    def _in_piece(self, rows: Rows) -> NDArray[np.bool_]:
        """Return a mask of shape (pieces, rows) for the piece in which each row's time ends.

        A piece includes its end.
        """
        return np.asarray(np.arange(self.hidden_coefficients)[:, None] == self.cuts.searchsorted(self.times(rows)))

    def _exposure(self, rows: Rows) -> Floats:
        """Return each row's time at risk in each piece, with the shape (pieces, rows)."""
        starts = np.append(0, self.cuts)[:, None]
        lengths = np.diff(starts, axis=0, append=np.inf)
        return np.asarray(np.clip(self.times(rows) - starts, 0, lengths))

    def piece_counts(self, rows: Rows) -> NDArray[np.int64]:
        """Count the persons with an event and those at risk in each piece. The result has the shape (2, pieces)."""
        with_event = self._in_piece(rows) & (self.outcome(rows) != 0)
        events = [self.count_persons(rows, piece) for piece in with_event]
        at_risk = [self.count_persons(rows, piece) for piece in self._exposure(rows) > 0]
        return np.array([events, at_risk], np.int64)

    def piece_name(self, chosen: NDArray[np.bool_]) -> str:
        """Return the words with which a message names the first piece that a mask chooses."""
        index = int(chosen.argmax())
        if index < len(self.cuts):
            return f"the piece up to {self.cuts[index]:g}"
        return f"the piece after {self.cuts[-1]:g}"
