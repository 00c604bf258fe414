"""Corrects the results that release 0.5.0 stored. Those of later releases stay as they are."""

from __future__ import annotations

from metisfl.api.analyses import (
    AnalysesDocument,
    AnalysisResult,
    ProblemReason,
    RegressionResult,
    SurvivalResult,
    TableResult,
)
from metisfl_analyses.descriptive.ranges import with_ranges
from metisfl_analyses.survival.rounded import with_survival_ranges


def for_web_page(analyses: AnalysesDocument) -> AnalysesDocument:
    """Return the corrected results for the team, without the models of trees, which a page does not show."""
    return AnalysesDocument({name: corrected(result) for name, result in analyses.without_models().root.items()})


def corrected(result: AnalysisResult) -> AnalysisResult:
    """Replace statistics from rounded numbers with ranges, and remove the false warning of a model of death rates."""
    match result:
        case TableResult() if not result.for_publication:
            lines = [with_ranges(line, result.groups, result.min_count) for line in result.characteristics]
            return result.model_copy(update={"characteristics": lines})
        case SurvivalResult():
            return result.model_copy(update={"curves": list(map(with_survival_ranges, result.curves))})
        case RegressionResult() if result.event_value is not None:
            problems = [problem for problem in result.problems if problem.reason is not ProblemReason.OVERDISPERSION]
            return result.model_copy(update={"problems": problems})
    return result
