"""Repeats the fine histogram with narrower grids, until extreme values no longer decide the bins of any feature.

A feature keeps the grid that gives it the most cuts without losing its tails. Sites only read `grids`. The other
arrays of the question are the state of the search, and have no counts.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Question
from metisfl_analyses.built_in import Counts, without
from metisfl_analyses.trees import bins

MAX_STEPS = 8
"""The most steps of the search. Each narrows a grid up to 256 times, or 32,768 times around 0."""

_STATE = ("searched", "search_step", "best_grids", "best_cuts")


def start(searched: NDArray[np.bool_]) -> dict[str, Any]:
    """Return the arrays that start the search. `searched` marks the features that may need a narrower grid."""
    return {"searched": searched, "search_step": 0, "coarse": np.zeros(len(searched), np.bool_)}


def advance(question: Question, cells: Counts, most_cuts: int, min_count: int) -> Question:
    """Advance the search, and return a question with narrower grids, or the last question, which has `cuts`.

    The array `coarse` marks the features for which a narrower grid would resolve far more values, but would leave too
    many others outside.
    """
    grids = question["grids"].copy()
    step = int(question.get("search_step", 0))
    searched = np.array(question.get("searched", [False] * len(grids)))
    coarse = np.array(question.get("coarse", [False] * len(grids)))
    best_grids = question.get("best_grids", grids).copy()
    best_cuts: list[list[int]] = [[] for _ in grids]
    if step:
        best_cuts = [padded[padded < bins.EDGES].tolist() for padded in question["best_cuts"]]

    # The first step gives every feature its cuts. Later steps only visit those that are still searched.
    for index in np.flatnonzero(searched | (step == 0)):
        counts = cells[index]
        (centre, scale) = grids[index].tolist()
        cuts = bins.choose_cuts(counts, bins.grid(centre, scale), most_cuts, min_count)
        loses_tails = counts[0] + counts[-1] > max(bins.TAIL * counts.sum(), min_count)
        if step and (loses_tails or len(cuts) < len(best_cuts[index])):
            # This grid is worse than the best one, so the search for this feature ends.
            best_thresholds = bins.grid(*best_grids[index])[best_cuts[index]]
            low, high = bins.grid(centre, scale)[[0, -1]]
            best_bins_within_grid = np.count_nonzero((low <= best_thresholds) & (best_thresholds <= high)) + 1
            coarse[index] = len(cuts) > 2 * best_bins_within_grid
            searched[index] = False
        elif not step or len(cuts) > len(best_cuts[index]):
            best_cuts[index] = cuts
            best_grids[index] = grids[index]

        may_narrow = searched[index] and step < MAX_STEPS
        narrower_grid = bins.narrower(counts, centre, scale, min_count) if may_narrow else None
        searched[index] = narrower_grid is not None
        if narrower_grid is not None:
            grids[index] = narrower_grid

    if searched.any():
        state: dict[str, Any] = {
            "searched": searched,
            "search_step": step + 1,
            "best_grids": best_grids,
            "best_cuts": bins.padded(best_cuts),
        }
        return question.replace(grids=grids, coarse=coarse, **state)
    return without(question, *_STATE).replace(grids=best_grids, cuts=bins.padded(best_cuts), coarse=coarse)
