"""The stages of a baseline table, decoded from its questions. The keys are part of the protocol."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Question
from metisfl_analyses.built_in import Floats

# The bounds within which a site accepts the numbers of a question.
_LARGEST_VALUE = 1e21
_LARGEST_GRID = 1e22
_SMALLEST_SCALE = 1e-40


@dataclass(frozen=True)
class Counting:
    """The stage in which sites send counts, and the flags for the disclosure rules."""


@dataclass(frozen=True)
class Ranking:
    """The stage in which sites send histograms for the quartiles of the `searched` cells.

    The last group is that of all rows.
    """

    searched: NDArray[np.bool_]
    grids: Floats


@dataclass(frozen=True)
class Summing:
    """The stage in which sites send the moments of the `wanted` cells around their centres."""

    wanted: NDArray[np.bool_]
    centres: Floats


@dataclass(frozen=True)
class ReviewingCells:
    """The stage in which sites send histograms of the cells that a few rows or sites may dominate."""

    suspects: NDArray[np.bool_]
    origins: Floats
    scales: Floats


def stage_of(
    question: Question, numeric: int, ranked: int, groups: int
) -> Counting | Ranking | Summing | ReviewingCells:
    """Return the stage that a question asks for, which follows from the names of its arrays.

    `numeric` is the number of numeric columns, `ranked` the number of those with quartiles, and `groups` the number of
    groups. Raises AnalysisError unless each array has the shape (columns, groups), and values within its bounds.
    """
    if "searched" in question:
        shape_with_total = (ranked, groups + 1)  # The additional group is that of all rows.
        return Ranking(
            searched=_mask(question, "searched", shape_with_total),
            grids=question.checked("grids", (*shape_with_total, 2), -_LARGEST_GRID, _LARGEST_GRID),
        )

    if "wanted" not in question:
        return Counting()

    shape = (numeric, groups)
    if "scales" in question:
        return ReviewingCells(
            suspects=_mask(question, "suspects", shape),
            origins=question.checked("origins", shape, -_LARGEST_VALUE, _LARGEST_VALUE),
            scales=question.checked("scales", shape, _SMALLEST_SCALE, _LARGEST_VALUE),
        )
    return Summing(
        wanted=_mask(question, "wanted", shape),
        centres=question.checked("centres", shape, -_LARGEST_VALUE, _LARGEST_VALUE),
    )


def _mask(question: Question, name: str, shape: tuple[int, int]) -> NDArray[np.bool_]:
    """Return a question's array as a mask. Raises AnalysisError unless it has this shape, and values from 0 to 1."""
    return np.asarray(question.checked(name, shape, 0, 1) != 0)
