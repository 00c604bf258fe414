"""The code of each type of analysis: its classes, and the view of its result.

`TYPES` in `metisfl.spec.analyses` has what the spec must know about each type.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from metisfl.api.analyses import AnalysisResult
from metisfl.api.views import Block
from metisfl.spec.analyses import AnalysisType
from metisfl_analyses import custom_view
from metisfl_analyses.built_in import BuiltIn
from metisfl_analyses.descriptive import view as descriptive_view
from metisfl_analyses.descriptive.baseline import Table
from metisfl_analyses.descriptive.weighted_table import WeightedTable
from metisfl_analyses.presenting import Rows
from metisfl_analyses.regression import view as regression_view
from metisfl_analyses.regression.analysis import Regression
from metisfl_analyses.survival import view as survival_view
from metisfl_analyses.survival.kaplan_meier import KaplanMeier
from metisfl_analyses.survival.weighted_curves import WeightedKaplanMeier
from metisfl_analyses.trees import view as trees_view
from metisfl_analyses.trees.boosting import BoostedTrees


class View(Protocol):
    """A module that presents the results of one type."""

    def heading(self, result: Any) -> str: ...

    def blocks(self, result: Any) -> Iterator[Block]:
        """Yield the tables, notes and figures for the terminal and the web page."""

    def files(self, result: Any) -> Iterator[tuple[str, Rows]]:
        """Yield the tables for CSV files, each with the suffix of its name. The main table has an empty suffix."""


@dataclass(frozen=True)
class Implementation:
    view: View

    analysis: type[BuiltIn] | None = None
    """The class that computes the result. It is None if the spec names the user's class."""

    weighted: type[BuiltIn] | None = None
    """The class for an analysis with weights, if that is another one."""


IMPLEMENTATIONS: Mapping[AnalysisType, Implementation] = {
    AnalysisType.TABLE: Implementation(descriptive_view, Table, weighted=WeightedTable),
    AnalysisType.GLM: Implementation(regression_view, Regression),
    AnalysisType.KAPLAN_MEIER: Implementation(survival_view, KaplanMeier, weighted=WeightedKaplanMeier),
    AnalysisType.COX: Implementation(regression_view, Regression),
    AnalysisType.BOOSTED_TREES: Implementation(trees_view, BoostedTrees),
    AnalysisType.CUSTOM: Implementation(custom_view),
}


def view_for(result: AnalysisResult) -> View:
    return IMPLEMENTATIONS[AnalysisType(result.type)].view
