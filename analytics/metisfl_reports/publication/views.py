"""Builds the views of results, which the terminal and the web page render. Pure."""

from collections.abc import Mapping

from metisfl.api.analyses import AnalysisResult, CustomResult, ProblemReason
from metisfl.api.views import Caution, Note, ResultView
from metisfl.text import plural
from metisfl_analyses.differences import small_differences
from metisfl_analyses.presenting import excluded_lines, weighting_blocks
from metisfl_analyses.types import view_for
from metisfl_reports.publication.corrections import corrected


def views_of(results: Mapping[str, AnalysisResult]) -> dict[str, ResultView]:
    """Return the view of each result, for the team or for publication, by the name of its analysis."""
    views = {name: _view(corrected(result)) for name, result in results.items()}
    for difference in small_differences(results):
        caution = Caution(reason=ProblemReason.SMALL_DIFFERENCE, message=difference.message)
        views[difference.analysis].warnings.append(caution)
    return views


def _view(result: AnalysisResult) -> ResultView:
    view = view_for(result)
    heading = view.heading(result)
    if result.sites is not None:
        heading += f"; {plural(result.sites, 'site')}"
    blocks = list(view.blocks(result))
    if not isinstance(result, CustomResult):
        blocks += weighting_blocks(result)
        if result.has_only_rounded_counts:
            blocks.append(Note(text="counts are rounded to multiples of 5, and need not add up"))
    return ResultView(
        heading=heading,
        blocks=blocks,
        excluded=list(excluded_lines(result.excluded)),
        warnings=[Caution(reason=problem.reason, message=problem.message) for problem in result.problems],
        has_estimates=isinstance(result, CustomResult) or result.has_estimates,
    )
