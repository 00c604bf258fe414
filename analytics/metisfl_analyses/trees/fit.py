"""Grows the trees: a site's histograms, and the controller's splits. The rule for splits is passed in."""

import math
from collections.abc import Iterator, Mapping
from functools import cached_property

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.disclosure import values as rules
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows
from metisfl.metrics import roc
from metisfl.spec.analyses import Family, tree_bins
from metisfl_analyses.built_in import (
    Floats,
    RowReader,
    code_counts,
    named,
    power_sums,
    presence,
    without,
)
from metisfl_analyses.trees import bins
from metisfl_analyses.trees.forest import Forest, SplitRule
from metisfl_analyses.trees.histograms import FINEST_UNIT, Descent, TreeLoss
from metisfl_analyses.trees.stages import HALVES, Growing

_SETTING = ("grids", "cuts", "logistic", "outcome", "rounding")
"""The arrays of a question that stay the same while trees grow."""


class Booster:
    _parent_histograms: Floats | None = None
    """The histograms of the level above the question's, which the controller keeps in memory.

    They contain small counts, so they must not be stored in a question.
    """

    def __init__(self, reader: RowReader) -> None:
        self.reader = reader
        self.spec = reader.spec

    @property
    def outcome(self) -> str:
        return named(self.spec.outcome)

    @property
    def trees(self) -> int:
        return self.spec.trees or 50

    @cached_property
    def features(self) -> list[str]:
        names = []
        for column in self.reader.variables:
            if column.is_number:
                names.append(column.name)
            else:
                names.extend(f"{column.name}={value}" for value in column.values or ())
        return names

    @cached_property
    def most_cuts(self) -> int:
        return tree_bins(len(self.features), self.spec.depth) - 2

    def fine_histograms(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Count a site's training rows in each cell of each feature's grid, without the missing values."""
        training = ~self.held_out(rows)
        counts = [np.bincount(cells[training], minlength=bins.EDGES + 2) for cells in self.cells(rows, question)]
        return {"cells": np.array(counts)[:, :-1]}

    def histograms(self, rows: Rows, question: Question, stage: Growing) -> Mapping[str, ArrayLike]:
        """Return a site's histograms for the open nodes of a level, or only for the smaller of each two siblings."""
        forest = self.forest(question)
        loss = _loss(question)
        descent, targets = self._descent(rows, question, held_out=False)
        nodes = forest.smaller_siblings(stage.level) if stage.only_halves else forest.open_nodes(stage.level)
        return loss.to_counts(descent.histograms(forest, stage.level, nodes, loss, targets))

    def evaluate(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return a site's sums for the metrics of the held-out rows."""
        forest = self.forest(question)
        loss = _loss(question)
        descent, targets = self._descent(rows, question, held_out=True)
        metrics = _metric_sums(descent.scores(forest), targets, loss.is_logistic)
        if not loss.is_logistic:
            metrics["outcomes"] = rules.histogram(targets)
        return self.counts(rows) | metrics | presence(question, held_out=len(targets))

    def grow(self, question: Question, stage: Growing, totals: Arrays, rule: SplitRule) -> Question:
        """Split the open nodes of one level, and return the question for the next level, the next tree or the
        evaluation.

        If sites have sent only one of each two siblings and a restart has lost the parents' histograms, the level is
        requested again in full.
        """
        forest = self.forest(question)
        level = stage.level
        histograms = _loss(question).from_counts(totals["rows"], totals["high"], totals["low"])
        if stage.only_halves:
            question = without(question, HALVES)
            if self._parent_histograms is None:
                return question  # The controller was restarted.
            histograms = _with_siblings(forest, level, histograms, self._parent_histograms)
        forest.grow(level, histograms, float(self.spec.learning_rate or 0.3), rule)
        if level + 1 < self.spec.depth and len(forest.open_nodes(level + 1)):
            self._parent_histograms = histograms
            return question.replace(level=level + 1, **forest.arrays, **{HALVES: True})
        if len(forest) < self.trees:
            return question.replace(level=0, **forest.followed_by(Forest.empty(self.spec.depth)).arrays)
        return question.replace(level=self.spec.depth, **forest.arrays)

    def held_out(self, rows: Rows) -> NDArray[np.bool_]:
        return rows.held_out[self.reader.used(rows)]

    def counts(self, rows: Rows) -> dict[str, ArrayLike]:
        held_out = self.held_out(rows)
        return {"training": (~held_out).sum(), "held_out": held_out.sum(), "left_out": self.reader.left_out(rows)}

    def targets(self, rows: Rows) -> Floats:
        if self.spec.family is Family.BINOMIAL:
            return self.reader.events(rows, self.outcome)
        return self.reader.values(rows, self.outcome)

    def describe(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return the counts and the moments of the training rows, for the outcome and each feature."""
        training = ~self.held_out(rows)
        counts = []
        moments = []
        for column in (self.targets(rows), *self._feature_values(rows)):
            values = column[training & ~np.isnan(column)]
            counts.append([len(values), *code_counts(values)])
            moments.append(power_sums(values))
        return {"counts": np.array(counts), "moments": np.array(moments)}

    def cuts(self, question: Question) -> NDArray[np.int16]:
        """Return the question's cuts, with a line of at most `most_cuts` for each feature. Raises AnalysisError."""
        sent_shape = np.shape(question.get("cuts", ()))
        sent_width = max(sent_shape[1:], default=0)
        width = min(sent_width, self.most_cuts)
        return question.checked("cuts", (len(self.features), width), 0, bins.EDGES)

    def forest(self, question: Question) -> Forest:
        return Forest.of(question, self.trees, self.spec.depth, len(self.features))

    def cells(self, rows: Rows, question: Question) -> list[NDArray[np.uint16]]:
        """Return, for each feature, the cell of its grid into which each used row falls."""
        grids = question.checked("grids", (len(self.features), 2), -1e25, 1e25).tolist()
        if rows.cache.get("grids") != grids:
            pairs = zip(self._feature_values(rows), grids, strict=True)
            cells = [bins.cells_of(values, bins.grid(*grid)) for values, grid in pairs]
            rows.cache.update(cells=cells, grids=grids)
        return list(rows.cache["cells"])

    def _feature_values(self, rows: Rows) -> Iterator[Floats]:
        """Yield each feature's values in the used rows.

        A category has one indicator for each of its values, which is NaN where the category is missing.
        """
        for column in self.reader.variables:
            values = self.reader.values(rows, column.name)
            if column.values is None:
                yield values
            else:
                yield from (np.where(np.isnan(values), np.nan, values == i) for i in range(len(column.values)))

    def _descent(self, rows: Rows, question: Question, *, held_out: bool) -> tuple[Descent, Floats]:
        """Return the binned training rows, or with `held_out` the held-out rows, and their targets.

        The result is cached.
        """
        key = [held_out, *(np.asarray(question.get(name, 0)).tobytes() for name in _SETTING)]
        if rows.cache.get("setting") != key:
            cuts = self.cuts(question)
            width = cuts.shape[1]
            chosen = np.flatnonzero(self.held_out(rows) == held_out)
            pairs = zip(self.cells(rows, question), cuts, strict=True)
            binned = np.array([bins.bins_of(cells.take(chosen), feature_cuts) for cells, feature_cuts in pairs])

            mean, scale = question.checked("outcome", (2,), -1e25, 1e25).tolist()
            is_logistic = _loss(question).is_logistic
            if scale < 1e-30 or (is_logistic and not 0 < mean < 1):
                raise AnalysisError("the question has an impossible mean or scale of the outcome")
            if is_logistic:
                base = math.log(mean / (1 - mean))
                targets = self.reader.events(rows, self.outcome)
            else:
                base = 0.0
                targets = (self.targets(rows) - mean) / scale

            bin_count = width + 2  # The cuts make width + 1 bins, and one more has the missing values.
            descent = Descent(binned, bin_count, self.spec.depth, base)
            rows.cache.update(descent=(descent, targets[chosen]), setting=key)
        descent, targets = rows.cache["descent"]
        return descent, targets


def _loss(question: Question) -> TreeLoss:
    bound, unit = question.checked("rounding", (2,), 1, FINEST_UNIT).tolist()
    return TreeLoss(bool(question.checked("logistic", (), 0, 1)), bound, unit)


def _with_siblings(forest: Forest, level: int, halves: Floats, above: Floats) -> Floats:
    """Return the histograms of all open nodes, computing each missing sibling as its parent minus the other child.

    The subtraction is exact, because all sums are multiples of the same unit.

    Raises AnalysisError if the two levels were computed from different rows, which a site that has lost its state
    cannot notice itself.
    """
    nodes = forest.open_nodes(level)
    sent_nodes = forest.smaller_siblings(level)
    places = nodes.searchsorted(sent_nodes)
    parents = forest.open_nodes(level - 1).searchsorted((sent_nodes - 1) // 2)

    # Siblings are neighbours among the open nodes, so flipping the lowest bit of a place gives that of the sibling.
    histograms = np.empty((3, len(nodes), *halves.shape[2:]))
    histograms[:, places] = halves
    histograms[:, places ^ 1] = above[:, parents] - halves

    # Each bin of a parent's feature belongs to one child, so the other child has nothing in it.
    parent_features = forest.feature[-1, (nodes - 1) // 2]
    is_filled = histograms[:, np.arange(len(nodes)), parent_features] != 0
    has_negative_count = histograms[0].min() < 0
    siblings_share_a_bin = (is_filled[:, ::2] & is_filled[:, 1::2]).any()
    if has_negative_count or siblings_share_a_bin:
        raise AnalysisError("a site's table has changed since the analyses began; create another federation")
    return histograms


def _metric_sums(scores: Floats, targets: Floats, is_logistic: bool) -> dict[str, ArrayLike]:
    """Return a site's sums for `metrics_of`, from the model's scores and the targets of the held-out rows."""
    if is_logistic:
        histograms = roc.histograms_of(targets.astype(np.int64), scores).astype(np.int64)
        return {"scores": histograms, "loss": (np.logaddexp(0, scores) - targets * scores).sum()}
    errors = scores - targets
    return {"errors": np.array([errors @ errors, np.abs(errors).sum()]), "targets": power_sums(targets)}


def metrics_of(totals: Arrays, is_logistic: bool, scale: float) -> dict[str, float]:
    """Return the metrics of the held-out rows from the totals of `_metric_sums`. `scale` is that of the outcome."""
    rows = int(totals["held_out"])
    if is_logistic:
        return {"auc": roc.area(totals["scores"][:, None].astype(np.float64)), "log_loss": float(totals["loss"]) / rows}
    (squared_errors, absolute_errors) = totals["errors"].tolist()
    (target_sum, target_squares) = totals["targets"].tolist()
    metrics = {"rmse": scale * math.sqrt(squared_errors / rows), "mae": scale * absolute_errors / rows}
    centred_squares = target_squares - target_sum**2 / rows
    if centred_squares > 1e-12 * target_squares:
        metrics["r2"] = 1 - squared_errors / centred_squares
    return metrics
