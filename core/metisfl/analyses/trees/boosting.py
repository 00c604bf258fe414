"""The steps of BoostedTrees: moments, a fine histogram of each feature, one sum for each level of each tree, and the
metrics of the held-out rows."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.analyses.built_in import (
    MIN_SITES,
    BuiltIn,
    Counts,
    Floats,
    code_counts,
    counts_sites,
    listed,
    named,
    power_sums,
    presence,
    rough_scale,
    variation,
)
from metisfl.analyses.interface import AnalysisError, Arrays, Question, Rows, refuse_small
from metisfl.analyses.trees import bins, grid_search
from metisfl.analyses.trees.export import xgboost_model
from metisfl.analyses.trees.forest import Forest
from metisfl.analyses.trees.histograms import FINEST_UNIT, Descent, Loss
from metisfl.api.analyses import Problem, ProblemReason, TreesResult
from metisfl.disclosure import values as rules
from metisfl.disclosure.sites import varies
from metisfl.metrics import roc
from metisfl.spec.analyses import Family, tree_bins

_SETTING = ("grids", "cuts", "logistic", "outcome", "rounding")
"""The arrays of a question that stay the same while trees grow."""

_HALVES = "halves"
"""A question with this array asks for only one of each two siblings. The other one is the rest of their parent."""


class BoostedTrees(BuiltIn):
    """Rows with missing features are used. A category has one feature of 0 and 1 for each of its values."""

    _above: Floats | None = None
    """At the controller: the histograms of the level above the question's. They have small counts, so no question may
    hold them."""

    @property
    def required(self) -> list[str]:
        return [self.outcome]

    @property
    def outcome(self) -> str:
        return named(self.spec.outcome)

    @property
    def trees(self) -> int:
        return self.spec.trees or 50

    @cached_property
    def features(self) -> list[str]:
        return [
            column.name if column.is_number else f"{column.name}={value}"
            for column in self.variables
            for value in column.values or "1"
        ]

    @cached_property
    def most_cuts(self) -> int:
        return tree_bins(len(self.features), self.spec.depth) - 2

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            refuse_small(np.bincount(self._held_out(rows)), min_count, "training rows, or held-out rows")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        if "grids" not in question:
            return self._counts(rows) | self._describe(rows)
        if "sides" in question:
            return self._sides(rows, question)
        if "cuts" not in question:
            training = ~self._held_out(rows)
            counts = [np.bincount(cells[training], minlength=bins.EDGES + 2) for cells in self._cells(rows, question)]
            return {
                "cells": np.array(counts)[:, :-1],
                **(self._spread(rows, question) if MIN_SITES in question else {}),
            }
        forest, level = self._forest(question), int(question.checked("level", (), 0, self.spec.depth))
        is_grown = level == self.spec.depth
        loss, (descent, targets) = _loss(question), self._descent(rows, question, held_out=is_grown)
        if is_grown:
            metrics = _metric_sums(descent.scores(forest), targets, loss.is_logistic)
            if MIN_SITES in question and not loss.is_logistic:
                metrics["outcomes"] = rules.histogram(targets)
            return self._counts(rows) | metrics | presence(question, held_out=len(targets))
        nodes = forest.smaller_siblings(level) if level and _HALVES in question else forest.open_nodes(level)
        return loss.to_counts(descent.histograms(forest, level, nodes, loss, targets))

    def step(self, question: Question, totals: Arrays) -> Question | TreesResult:
        if "grids" not in question:
            return self._begin(question, totals)
        if "sides" in question:
            return self._with_cuts_of_many_sites(question, totals)
        if "cuts" not in question:
            if MIN_SITES in question and (problem := self._shows_outcomes(question, totals)) is not None:
                return self._result(totals, [problem])
            question = grid_search.advance(question, totals["cells"], self.most_cuts, self.table.min_count)
            if "cuts" not in question:
                return question
            sides = {"sides": 1} if counts_sites(question) else {}
            return question.replace(level=0, **Forest.empty(self.spec.depth).arrays, **sides)
        forest, level = self._forest(question), int(question["level"])
        if level == self.spec.depth:
            return self._finish(question, forest, totals)
        histograms = _loss(question).from_counts(totals["rows"], totals["high"], totals["low"])
        if _HALVES in question:
            question = Question(**{name: each for name, each in question.items() if name != _HALVES})
            if self._above is None:
                return question  # The controller was restarted.
            histograms = _with_siblings(forest, level, histograms, self._above)
        rate, min_count = float(self.spec.learning_rate or 0.3), self.table.min_count
        forest.grow(level, histograms, rate, min_count, question.get("tied", np.zeros(len(self.features), np.bool_)))
        if level + 1 < self.spec.depth and len(forest.open_nodes(level + 1)):
            self._above = histograms
            # Sites of release 0.3.0 always answer for all open nodes.
            halves = {_HALVES: True} if MIN_SITES in question else {}
            return question.replace(level=level + 1, **forest.arrays, **halves)
        if len(forest) < self.trees:
            return question.replace(level=0, **forest.followed_by(Forest.empty(self.spec.depth)).arrays)
        return question.replace(level=self.spec.depth, **forest.arrays)

    def _held_out(self, rows: Rows) -> NDArray[np.bool_]:
        return rows.held_out[self.used(rows)]

    def _counts(self, rows: Rows) -> dict[str, ArrayLike]:
        held_out = self._held_out(rows)
        return {"training": (~held_out).sum(), "held_out": held_out.sum(), "left_out": self.left_out(rows)}

    def _targets(self, rows: Rows) -> Floats:
        return (self.events if self.spec.family is Family.BINOMIAL else self.values)(rows, self.outcome)

    def _features(self, rows: Rows) -> Iterator[Floats]:
        for column in self.variables:
            values = self.values(rows, column.name)
            if column.values is None:
                yield values
            else:
                yield from (np.where(np.isnan(values), np.nan, values == i) for i in range(len(column.values)))

    def _describe(self, rows: Rows) -> dict[str, ArrayLike]:
        """Of the training rows, for the outcome and each feature."""
        training, counts, moments = ~self._held_out(rows), [], []
        for column in (self._targets(rows), *self._features(rows)):
            values = column[training & ~np.isnan(column)]
            counts.append([len(values), *code_counts(values)])
            moments.append(power_sums(values))
        return {"counts": np.array(counts), "moments": np.array(moments)}

    def _spread(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """The histogram of the training rows' outcome."""
        mean, scale = question.checked("outcome", (2,), -1e25, 1e25).tolist()
        values = (self._targets(rows)[~self._held_out(rows)] - mean) / max(scale, 1e-30)
        cells = rules.histogram(values)
        sites = variation(question, cells, varies(values))
        return self._counts(rows) | sites | {"outcomes": cells, "powers": power_sums(values)}

    def _are_dominated(self, cells: Counts, powers: Floats) -> bool:
        """Whether a few rows make up the outcomes with this histogram and these `power_sums`."""
        return bool(rules.exceptions(cells, rules.squares_of(cells.sum(), powers), self.table.min_count))

    def _shows_outcomes(self, question: Question, totals: Arrays) -> Problem | None:
        min_count = self.table.min_count
        if self._are_dominated(totals["outcomes"], totals["powers"]):
            message = (
                f"fewer than {min_count} training rows make up nearly all of the variance of '{self.outcome}', so no "
                "trees were grown: they would show these values; correct or transform extreme values"
            )
            return Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=[self.outcome])
        if self.varies_at_few_sites(question, totals):
            return self.few_sites(question, "no trees were grown", f"some values of '{self.outcome}'", [self.outcome])
        return None

    def _sides(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Whether the site has training rows below and above each cut, and without and with a value of each feature."""
        cuts, training = self._cuts(question), ~self._held_out(rows)
        sides = np.zeros((2, *cuts.shape), np.bool_)
        filled = np.zeros((2, len(cuts)), np.int64)
        for index, cells in enumerate(self._cells(rows, question)):
            present = cells[training & (cells <= bins.EDGES)]
            filled[:, index] = training.sum() - len(present), len(present)
            if len(present):
                sides[:, index] = present.min() <= cuts[index], present.max() > cuts[index]
        return {"missing": filled[0], **presence(question, sides=sides, filled=filled)}

    def _with_cuts_of_many_sites(self, question: Question, totals: Arrays) -> Question:
        """A category loses all its features with one, because the rows of that one are those of no other."""
        cuts = question["cuts"]
        few = self.of_few_sites(question, totals, "sides").any(axis=0) & (cuts < bins.EDGES)
        ends = np.cumsum([len(column.values or "1") for column in self.variables])
        unused = []
        for column, own, own_cuts in zip(self.variables, np.split(few, ends), np.split(cuts, ends), strict=False):
            if not column.is_number:
                own |= own.any()
            unused.append(own.any() and (own | (own_cuts == bins.EDGES)).all())
        kept = [each[~dropped & (each < bins.EDGES)].tolist() for each, dropped in zip(cuts, few, strict=True)]
        others = {name: each for name, each in question.items() if name != "sides"}
        # A split by missing values has no threshold. A few missing values follow the majority anyway.
        tied = self.of_few_sites(question, totals, "filled").any(axis=0) & (totals["missing"] >= self.table.min_count)
        return Question(**others).replace(cuts=bins.padded(kept), unused=unused, tied=tied)

    def _cuts(self, question: Question) -> NDArray[np.int16]:
        width = min(max((0, *np.shape(question.get("cuts", ()))[1:])), self.most_cuts)
        return question.checked("cuts", (len(self.features), width), 0, bins.EDGES)

    def _begin(self, question: Question, totals: Arrays) -> Question | TreesResult:
        rows, codes, min_count = int(totals["training"]), totals["counts"][0, 1:], self.table.min_count
        if rows < 2 * min_count:
            return self._result(totals, [self.too_few_rows(2 * min_count)])
        is_binary = codes[:2].sum() == rows
        is_logistic = self.spec.family is not Family.GAUSSIAN and is_binary
        if self.small(rows - codes).any() or (is_logistic and not codes[:2].all()):
            message = f"all or nearly all training rows have the same value of '{self.outcome}', so no trees were grown"
            return self._result(totals, [Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)])
        # The scale of a few values, or of a few exceptions, would show them.
        grids = [
            rough_scale(int(counts[0]), moments) if counts[0] - counts[1:].max() >= min_count else (0.0, 1.0)
            for counts, moments in zip(totals["counts"], totals["moments"], strict=True)
        ]
        mean = float(totals["moments"][0, 0]) / rows
        if min_count > 1 and not is_logistic:
            # The model has the mean. With all its digits, it would give an outcome that is no multiple of the others.
            step = 2.0 ** math.floor(math.log2(grids[0][1] / math.sqrt(rows)))
            mean = round(mean / step) * step
        # No value is more than √rows deviations from the mean. The total of a cell stays below 2⁵⁰.
        bound = 1.0 if is_logistic else 2.0 ** math.ceil(math.log2(2 * math.sqrt(rows)))
        unit = min(FINEST_UNIT, 2.0 ** math.floor(math.log2(2**48 / rows / bound)))
        outcome = (mean, 1.0 if is_logistic else grids[0][1])
        # A feature of CODES needs no search, and the scale of a few typos in it would merge its codes.
        searched = totals["counts"][1:, 0] - totals["counts"][1:, 1:].sum(axis=1) >= min_count
        grids = [
            each if is_free or each[1] <= 1 else (0.0, 1.0) for each, is_free in zip(grids[1:], searched, strict=True)
        ]
        setting = {"binary": is_binary, "logistic": is_logistic, "outcome": outcome, "rounding": (bound, unit)}
        return question.replace(grids=grids, **setting, **grid_search.start(searched))

    def _forest(self, question: Question) -> Forest:
        return Forest.of(question, self.trees, self.spec.depth, len(self.features))

    def _cells(self, rows: Rows, question: Question) -> list[NDArray[np.uint16]]:
        """Of the used rows, for each feature."""
        grids = question.checked("grids", (len(self.features), 2), -1e25, 1e25).tolist()
        if rows.cache.get("grids") != grids:
            pairs = zip(self._features(rows), grids, strict=True)
            rows.cache.update(cells=[bins.cells_of(values, bins.grid(*each)) for values, each in pairs], grids=grids)
        return list(rows.cache["cells"])

    def _descent(self, rows: Rows, question: Question, *, held_out: bool) -> tuple[Descent, Floats]:
        """The training rows or the held-out rows, with their targets."""
        key = [held_out, *(np.asarray(question.get(name, 0)).tobytes() for name in _SETTING)]
        if rows.cache.get("setting") != key:
            cuts = self._cuts(question)
            width = cuts.shape[1]
            chosen = np.flatnonzero(self._held_out(rows) == held_out)
            pairs = zip(self._cells(rows, question), cuts, strict=True)
            binned = np.array([bins.bins_of(cells.take(chosen), each) for cells, each in pairs])
            mean, scale = question.checked("outcome", (2,), -1e25, 1e25).tolist()
            is_logistic = _loss(question).is_logistic
            if scale < 1e-30 or (is_logistic and not 0 < mean < 1):
                raise AnalysisError("the question has an impossible mean or scale of the outcome")
            if is_logistic:
                base, targets = math.log(mean / (1 - mean)), self.events(rows, self.outcome)
            else:
                base, targets = 0.0, (self._targets(rows) - mean) / scale
            rows.cache.update(descent=(Descent(binned, width + 2, self.spec.depth, base), targets[chosen]), setting=key)
        descent, targets = rows.cache["descent"]
        return descent, targets

    def _finish(self, question: Question, forest: Forest, totals: Arrays) -> TreesResult:
        is_logistic, (mean, scale) = bool(question["logistic"]), question["outcome"].tolist()
        pairs = zip(question["grids"], question["cuts"], strict=True)
        thresholds = np.array([bins.thresholds(bins.grid(*each), cuts) for each, cuts in pairs])
        is_split = forest.feature >= 0
        gains = np.bincount(forest.feature[is_split], forest.gain[is_split], len(self.features))
        groups = totals["scores"].reshape(2, -1).sum(axis=1) if is_logistic else [totals["held_out"]]
        problems = []
        if min(groups) < self.table.min_count:
            message = f"no metrics: fewer than {self.table.min_count} rows{' of an outcome' * is_logistic} are held out"
            problems.append(Problem(reason=ProblemReason.NO_HELD_OUT_ROWS, message=message))
        elif self.of_few_sites(question, totals, "held_out"):
            problems.append(self.few_sites(question, "no metrics", "held-out rows"))
        elif "outcomes" in totals and self._are_dominated(totals["outcomes"], totals["targets"]):
            message = (
                f"no metrics: fewer than {self.table.min_count} held-out rows make up nearly all of the variance of "
                f"'{self.outcome}'; correct or transform extreme values"
            )
            problems.append(Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=[self.outcome]))
        metrics = {} if problems else _metrics(totals, is_logistic, scale)
        if names := [self.variables[index].name for index in np.flatnonzero(question.get("unused", ()))]:
            problems.append(self.few_sites(question, f"the trees do not use {listed(names)}", "some values", names))
        if names := [self.features[index] for index in np.flatnonzero(question.get("tied", ()))]:
            what = f"the trees do not set apart the missing values of {listed(names)}"
            problems.append(self.few_sites(question, what, "rows without, or with, a value", names))
        if names := [self.features[index] for index in np.flatnonzero(question.get("coarse", ()))]:
            message = (
                f"the values of {listed(names)} lie on very different scales, so the trees cannot tell many of them "
                "apart; check that all sites use one unit, or take logarithms"
            )
            problems.append(Problem(reason=ProblemReason.COARSE_BINS, message=message, terms=names))
        if not is_split.any():
            message = "no split improves the fit and leaves enough rows on both sides, so all predictions are equal"
            problems.append(Problem(reason=ProblemReason.TOO_FEW_ROWS, message=message))
        return self._result(
            totals,
            problems,
            family=(Family.BINOMIAL if is_logistic else Family.GAUSSIAN).value,
            trees=len(forest),
            is_binary=bool(question["binary"]),
            importance=dict(zip(self.features, (gains / (gains.sum() or 1)).tolist(), strict=True)),
            metrics=metrics,
            model=xgboost_model(forest, thresholds, self.features, is_logistic=is_logistic, base=mean, scale=scale),
        )

    def _result(
        self, totals: Arrays, problems: list[Problem], *, is_binary: bool = False, **fields: Any
    ) -> TreesResult:
        if is_binary or self.spec.family is Family.BINOMIAL or not self.declared[self.outcome].is_number:
            fields |= self.event_values(self.outcome)
        summary, held_out = self.summary(int(totals["training"]), totals, problems), self.shown(totals["held_out"])
        return TreesResult(**summary, **fields, outcome=self.outcome, features=self.features, held_out_rows=held_out)


def _loss(question: Question) -> Loss:
    bound, unit = question.checked("rounding", (2,), 1, FINEST_UNIT).tolist()
    return Loss(bool(question.checked("logistic", (), 0, 1)), bound, unit)


def _with_siblings(forest: Forest, level: int, halves: Floats, above: Floats) -> Floats:
    """The histograms of all open nodes. The differences are exact, because all sums are multiples of the unit.

    Raises AnalysisError if the two levels have different rows. A site that has lost its state cannot notice that.
    """
    nodes, asked = forest.open_nodes(level), forest.smaller_siblings(level)
    places, parents = nodes.searchsorted(asked), forest.open_nodes(level - 1).searchsorted((asked - 1) // 2)
    histograms = np.empty((3, len(nodes), *halves.shape[2:]))
    histograms[:, places], histograms[:, places ^ 1] = halves, above[:, parents] - halves
    # Each bin of a parent's feature belongs to one child, so the other child has nothing in it.
    split = histograms[:, np.arange(len(nodes)), forest.feature[-1, (nodes - 1) // 2]] != 0
    if histograms[0].min() < 0 or (split[:, ::2] & split[:, 1::2]).any():
        raise AnalysisError("a site's table has changed since the analyses began; create another federation")
    return histograms


def _metric_sums(scores: Floats, targets: Floats, is_logistic: bool) -> dict[str, ArrayLike]:
    if is_logistic:
        histograms = roc.histograms_of(targets.astype(np.int64), scores).astype(np.int64)
        return {"scores": histograms, "loss": (np.logaddexp(0, scores) - targets * scores).sum()}
    errors = scores - targets
    return {"errors": np.array([errors @ errors, np.abs(errors).sum()]), "targets": power_sums(targets)}


def _metrics(totals: Arrays, is_logistic: bool, scale: float) -> dict[str, float]:
    rows = int(totals["held_out"])
    if is_logistic:
        return {"auc": roc.area(totals["scores"][:, None].astype(np.float64)), "log_loss": float(totals["loss"]) / rows}
    (squared, absolute), (first, second) = totals["errors"].tolist(), totals["targets"].tolist()
    metrics = {"rmse": scale * math.sqrt(squared / rows), "mae": scale * absolute / rows}
    spread = second - first**2 / rows
    return metrics | {"r2": 1 - squared / spread} if spread > 1e-12 * second else metrics
