"""Makes the `Analysis` of an entry of `spec.analyses`, and the document of its result."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from metisfl.analyses.built_in import BuiltIn
from metisfl.analyses.descriptive.baseline import Table
from metisfl.analyses.descriptive.weighted_table import WeightedTable
from metisfl.analyses.interface import Analysis, AnalysisError, Result
from metisfl.analyses.propensity import Weighted
from metisfl.analyses.regression.analysis import Regression
from metisfl.analyses.regression.pooled_curve import CoxWithPooledCurve, covering_curves
from metisfl.analyses.survival.kaplan_meier import KaplanMeier
from metisfl.analyses.survival.weighted_curves import WeightedKaplanMeier
from metisfl.analyses.trees.boosting import BoostedTrees
from metisfl.api.analyses import AnalysisResult, CustomResult
from metisfl.entrypoints import ClassKind
from metisfl.spec.analyses import AnalysisSpec, AnalysisType
from metisfl.spec.studies import propensity_model, weights_problems
from metisfl.spec.table import TableSpec

_BUILT_IN: Mapping[AnalysisType, type[BuiltIn]] = {
    AnalysisType.TABLE: Table,
    AnalysisType.GLM: Regression,
    AnalysisType.KAPLAN_MEIER: KaplanMeier,
    AnalysisType.COX: Regression,
    AnalysisType.BOOSTED_TREES: BoostedTrees,
}
_WITH_WEIGHTS: Mapping[AnalysisType, type[BuiltIn]] = {
    **_BUILT_IN,
    AnalysisType.TABLE: WeightedTable,
    AnalysisType.KAPLAN_MEIER: WeightedKaplanMeier,
}


def build_analysis(
    spec: AnalysisSpec,
    table: TableSpec,
    *,
    masked: bool,
    component: str = "controller",
    study: Sequence[AnalysisSpec] = (),
) -> Analysis:
    """Build the analysis of an entry. It validates the entry again, because a site does not trust the controller.

    Type Custom imports the user's code, so a site asks its policy first. `component`: "controller" or "learner", for
    messages about missing code. `study`: all entries, because weights and Cox models depend on others.
    Raises AnalysisError, and CodeError if the code cannot be imported.
    """
    if problems := spec.problems(table) or list(weights_problems(spec, study, masked=masked)):
        raise AnalysisError("; ".join(problems))
    if curves := covering_curves(spec, table, study):
        return CoxWithPooledCurve(spec, table, masked, curves)
    if spec.entrypoint is None:
        model = propensity_model(spec, study)
        if model is None:
            return _BUILT_IN[spec.type](spec, table, masked)
        return Weighted(_WITH_WEIGHTS[spec.type](spec, table, masked), model)
    kind: ClassKind[Analysis] = ClassKind(Analysis, "metisfl.extensions.Analysis", "custom analysis", component)
    # The user's code may change the lists in the table, which `read_table` shares with every later reader.
    return kind.load(spec.entrypoint)(spec, table.model_copy(deep=True), masked)


def document_of(result: Result) -> AnalysisResult:
    """Return an analysis's result as a document.

    In a user's dictionary, arrays become lists, and numbers that are not finite become None. Raises TypeError if the
    result is not a dictionary, or has values that JSON cannot hold.
    """
    if isinstance(result, AnalysisResult):
        return result
    values = json.loads(json.dumps(result, default=_to_json_value), parse_constant=lambda _: None)
    if not isinstance(values, dict):
        raise TypeError(f"step must return a Question or a dictionary, and returned {type(result).__name__}")
    return CustomResult(values=values)


def _to_json_value(value: object) -> Any:
    """Convert a NumPy array or scalar for `json.dumps`. Raises TypeError for any other value."""
    if isinstance(value, np.ndarray | np.generic):
        return value.tolist()
    raise TypeError(f"a result holds numbers, texts, lists, arrays and dictionaries, not {type(value).__name__}")
