"""Makes the `Analysis` of an entry of `spec.analyses`, and the document of its result."""

import json
from collections.abc import Sequence
from typing import Any

import numpy as np

from metisfl.api.analyses import AnalysisResult, CustomResult
from metisfl.extensions.analysis import Analysis, AnalysisError, Question, Result, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.studies import propensity_model, validation_problems, weights_problems
from metisfl.spec.table import TableSpec
from metisfl.tables.rescaled import Comparison
from metisfl.user_code.entrypoints import ClassKind
from metisfl_analyses.built_in import BuiltIn, named
from metisfl_analyses.propensity import Weighted
from metisfl_analyses.regression.pooled_curve import CoxWithPooledCurve, covering_curves
from metisfl_analyses.regression.validation import Validation
from metisfl_analyses.types import IMPLEMENTATIONS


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
    if problems := spec.problems(table) or [
        *weights_problems(spec, study, masked=masked),
        *validation_problems(spec, study),
    ]:
        raise AnalysisError("; ".join(problems))
    if curves := covering_curves(spec, table, study):
        return CoxWithPooledCurve(spec, table, masked, curves)
    if spec.validation is not None:
        return Validation(spec, table, masked)
    implementation = IMPLEMENTATIONS[spec.type]
    if implementation.analysis is not None:
        model = propensity_model(spec, study)
        if model is None:
            return implementation.analysis(spec, table, masked)
        weighted = implementation.weighted or implementation.analysis
        return Weighted(weighted(spec, table, masked), model)
    kind: ClassKind[Analysis] = ClassKind(Analysis, "metisfl.extensions.Analysis", "custom analysis", component)
    # The user's code may change the lists in the table, which `read_table` shares with every later reader.
    return kind.load(named(spec.entrypoint))(spec, table.model_copy(deep=True), masked)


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


def comparisons_of(
    analysis: Analysis, rows: Rows, question: Question
) -> tuple[dict[str, Comparison], list[Comparison]]:
    """Return `BuiltIn.comparisons`. A user's analysis has none."""
    return analysis.comparisons(rows, question) if isinstance(analysis, BuiltIn) else ({}, [])
