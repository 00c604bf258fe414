"""The stages of a baseline table, decoded from its questions. Sites of earlier releases read the same keys."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from metisfl.analyses.built_in import (
    MIN_SITES,
    Floats,
)
from metisfl.analyses.interface import Question


@dataclass(frozen=True)
class Counting:
    """The stage in which sites send counts.

    With `with_survey`, they add the flags for the disclosure rules, which sites of release 0.3.0 cannot.
    """

    with_survey: bool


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
class Reviewing:
    """The stage in which sites send histograms of the cells that a few rows or sites may dominate."""

    suspects: NDArray[np.bool_]
    origins: Floats
    scales: Floats


def stage_of(question: Question, numeric: int, ranked: int, groups: int) -> Counting | Ranking | Summing | Reviewing:
    """Decode a question, whose arrays have the shape (columns, groups). Raises AnalysisError if they do not fit."""
    if "searched" in question:
        shape = (ranked, groups + 1)
        return Ranking(
            searched=question.checked("searched", shape, 0, 1) != 0,
            grids=question.checked("grids", (*shape, 2), -1e22, 1e22),
        )
    if "wanted" not in question:
        return Counting(with_survey=MIN_SITES in question)
    shape = (numeric, groups)
    if "scales" in question:
        return Reviewing(
            suspects=question.checked("suspects", shape, 0, 1) != 0,
            origins=question.checked("origins", shape, -1e21, 1e21),
            scales=question.checked("scales", shape, 1e-40, 1e21),
        )
    return Summing(
        wanted=question.checked("wanted", shape, 0, 1) != 0,
        centres=question.checked("centres", shape, -1e21, 1e21),
    )
