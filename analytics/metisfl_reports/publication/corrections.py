"""Corrects the results that earlier releases have stored. Those of this release stay as they are."""

from metisfl.api.analyses import (
    AnalysesDocument,
    AnalysisResult,
    ProblemReason,
    RegressionResult,
    SurvivalResult,
    TableResult,
)
from metisfl.disclosure.counts import approximate_total
from metisfl_analyses.descriptive.ranges import with_ranges
from metisfl_analyses.survival.rounded import with_survival_ranges


def for_web_page(analyses: AnalysesDocument) -> AnalysesDocument:
    """Return the corrected results for the team, without the models of trees, which a page does not show."""
    return AnalysesDocument({name: corrected(result) for name, result in analyses.without_models().root.items()})


def corrected(result: AnalysisResult) -> AnalysisResult:
    """Replace statistics from rounded numbers with ranges, and remove the false warning of a model of death rates."""
    match result:
        case TableResult() if not result.for_publication:
            if result.rounded_rows is not None:
                sizes = [group.rows for group in result.groups]
                rows = approximate_total(sum(filter(None, sizes)), sizes.count(None), result.min_count)
                return with_ranges(result.model_copy(update={"rounded_rows": rows}))
            return with_ranges(result)
        case SurvivalResult():
            return result.model_copy(update={"curves": list(map(with_survival_ranges, result.curves))})
        case RegressionResult() if result.event_value is not None:
            problems = [problem for problem in result.problems if problem.reason is not ProblemReason.OVERDISPERSION]
            return result.model_copy(update={"problems": problems})
    return result
