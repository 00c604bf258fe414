"""Makes the results for publication from those for the team (docs/privacy/disclosure.md). Pure.

Each published number is the true value at ordinary precision, or a range that contains it, or absent.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

from metisfl.api.analyses import (
    AnalysesDocument,
    AnalysisResult,
    CustomResult,
    ProblemReason,
    RegressionResult,
    SubgroupEffect,
    Term,
    TreesResult,
)
from metisfl.api.documents import _Document
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.views import ResultView
from metisfl.disclosure.counts import ROUNDING
from metisfl_analyses.differences import small_differences
from metisfl_reports.publication.corrections import corrected
from metisfl_reports.publication.fields import with_rounded_numbers
from metisfl_reports.publication.views import views_of

_WITHHOLDING = (
    ProblemReason.SMALL_GROUP,
    ProblemReason.FEW_ROWS_DOMINATE,
    ProblemReason.FEW_SITES,
    ProblemReason.COUNTS_WITHHELD,
    ProblemReason.HAZARDS_NOT_TESTED,
)


class Publication(_Document):
    """Rounded results, and what a person should know who reviews them."""

    analyses: AnalysesDocument
    statistics: StatisticsDocument | None = None
    similar_rows: list[str] = []
    """The analyses whose difference could reveal a person. A reviewer reads this first."""
    notes: list[str] = []
    analysis_views: dict[str, ResultView] = {}


def publication_of(
    analyses: AnalysesDocument | None, statistics: StatisticsDocument | None = None, expected: Sequence[str] = ()
) -> Publication:
    """Return the results for publication, with all estimates rounded unless `minCount` is 1.

    `expected`: the names of all analyses of the study.

    Raises TypeError for a number whose field declares no kind.
    """
    team_results = analyses.root if analyses else {}
    built_in_results = {name: result for name, result in team_results.items() if not isinstance(result, CustomResult)}
    public = AnalysesDocument({name: _published(result) for name, result in built_in_results.items()})
    min_count = max((part.min_count for part in (*built_in_results.values(), statistics) if part), default=0)
    if statistics and statistics.min_count > 1:
        statistics = with_rounded_numbers(statistics)

    notes = _rounding_notes(min_count)
    names = [name for name, result in built_in_results.items() if result.for_publication]
    if names:
        notes = [f"Copied from another publication: {', '.join(names)}. Publish the run itself for corrected numbers."]
    names = [name for name in team_results if name not in built_in_results]
    if names:
        notes.append(f"Left out, because custom results cannot be rounded: {', '.join(names)}.")
    names = [*public.without_estimates(), *(name for name in expected if name not in team_results)]
    if names:
        notes.append(f"These analyses have no estimates: {', '.join(names)}.")
    names = [name for name, result in built_in_results.items() if _withholds_numbers(result)]
    if names:
        notes.append(f"Some numbers are withheld, and the result's warnings say which: {', '.join(names)}.")

    rows = {
        name: result.rows for name, result in built_in_results.items() if result.rows and not result.for_publication
    }
    similar_rows = list(_similar_rows_notes(rows, min_count))
    for difference in small_differences(team_results):
        similar_rows.append(f"Compare {difference.analysis} with {', '.join(difference.others)}: {difference.message}.")
    names = [name for name, result in built_in_results.items() if _has_ratio_of_hidden_events(result)]
    if names:
        similar_rows.append(
            f"Small counts of events are hidden beside a ratio in {', '.join(names)}, but a reader can often compute "
            "them from its confidence interval. To avoid this, merge the values that have a few events with others."
        )
    return Publication(
        analyses=public,
        statistics=statistics,
        similar_rows=similar_rows,
        notes=notes,
        analysis_views=views_of(public.root),
    )


def _withholds_numbers(result: AnalysisResult) -> bool:
    return any(problem.reason in _WITHHOLDING for problem in result.problems)


def _has_ratio_of_hidden_events(result: AnalysisResult) -> bool:
    """Return whether a model compares two groups, and hides the events of one because of a small count.

    The variance of a log ratio is about the sum of the reciprocals of the counts, so the smallest count dominates it.
    """
    if not isinstance(result, RegressionResult) or result.events is None:
        return False
    effects: list[Term | SubgroupEffect] = [*result.terms, *(result.subgroups or ())]
    return any(
        effect.counts_rounded and effect.ratio and effect.reference and None in (effect.events, effect.reference_events)
        for effect in effects
    )


def _published(result: AnalysisResult) -> AnalysisResult:
    """Return a result as it is published: corrected, without a model of trees, and rounded unless `minCount` is 1."""
    if isinstance(result, CustomResult) or result.for_publication:
        return result
    if isinstance(result, TreesResult):
        result = result.model_copy(update={"model": None, "importance": {}})
    if result.min_count == 1:
        return corrected(result)
    return with_rounded_numbers(corrected(result)).model_copy(update={"for_publication": True, "team_counts": True})


def _rounding_notes(min_count: int) -> list[str]:
    if not min_count:
        return []
    if min_count == 1:
        return ["Nothing is rounded, and small counts are shown, because the study has minCount: 1."]
    return [
        f"Counts are those of the team's results, which withhold those of fewer than {min_count} rows. A count with ≈ "
        f"is rounded to a multiple of {ROUNDING}, so that no small count follows from it.",
        "Estimates, means and percentages are true values at ordinary precision. A range contains the true value. "
        "Only the figures of survival curves are drawn from rounded counts.",
    ]


def _similar_rows_notes(rows: Mapping[str, int], min_count: int) -> Iterator[str]:
    """Yield a warning for each two numbers of rows that differ by less than `min_count`. `rows` is by analysis."""
    names_by_count: dict[int, list[str]] = {}
    for name, count in rows.items():
        names_by_count.setdefault(count, []).append(name)
    for one, other in combinations(names_by_count, 2):
        if abs(one - other) < min_count:
            one_side = ", ".join(names_by_count[one])
            other_side = ", ".join(names_by_count[other])
            yield (
                f"Nearly the same number of rows: {one_side} on one side, and {other_side} "
                "on the other. If they differ by one known patient, they can reveal that patient's outcome. To avoid "
                "this, set table.analysedRows to Complete, or publish only one side."
            )
