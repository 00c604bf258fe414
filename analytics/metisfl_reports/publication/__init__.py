"""Makes the results for publication from those for the team (docs/privacy/disclosure.md). Pure.

Each published number is the true value at ordinary precision, or a range that contains it, or absent. Private
statistics have noise instead, and say so.

Each numeric field declares a kind of quantity (`metisfl/api/kinds.py`), which determines how it is rounded.
"""

from collections.abc import Sequence

from metisfl.api.analyses import (
    AnalysesDocument,
    AnalysisResult,
    CustomResult,
    ProblemReason,
    TreesResult,
)
from metisfl.api.documents import ValidationDocument, _Document
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.views import ResultView
from metisfl.disclosure.counts import ROUNDING
from metisfl.faults import RunFaults
from metisfl.spec.table import TableSpec
from metisfl_reports.publication.corrections import corrected
from metisfl_reports.publication.fields import with_rounded_numbers
from metisfl_reports.publication.leaving_out import revealing_results, without_small_cells
from metisfl_reports.publication.review import REVIEW, checks, findings
from metisfl_reports.publication.validation import published_validation
from metisfl_reports.publication.views import views_of
from metisfl_reports.validation.view import validation_views

_WITHHOLDING = (
    ProblemReason.SMALL_GROUP,
    ProblemReason.FEW_ROWS_DOMINATE,
    ProblemReason.FEW_SITES,
    ProblemReason.COUNTS_WITHHELD,
    ProblemReason.HAZARDS_NOT_TESTED,
)


_USUAL_MIN_COUNT: int = TableSpec.model_fields["min_count"].default


class NoPublicationError(Exception):
    """The results cannot be published. The message says why, and what to do."""


class Publication(_Document):
    """Rounded results, and what a person should know who reviews them."""

    analyses: AnalysesDocument
    statistics: StatisticsDocument | None = None
    left_out: list[str] = []
    """The analyses that would reveal a hidden count together with an earlier one."""
    similar_rows: list[str] = []
    """The reviewer's list: the results that could reveal a person, alone or together."""
    checks: list[str] = []
    review: str = REVIEW
    notes: list[str] = []
    analysis_views: dict[str, ResultView] = {}
    validations: list[ValidationDocument] = []
    methods: str = ""
    """The paragraph on how the model was trained and validated."""


def publication_of(
    analyses: AnalysesDocument | None,
    statistics: StatisticsDocument | None = None,
    expected: Sequence[str] = (),
    validations: Sequence[ValidationDocument] = (),
    *,
    faults: RunFaults | None = None,
) -> Publication:
    """Return the results for publication, with all estimates rounded unless `minCount` is 1.

    `expected`: the names of all analyses of the study. The notes begin with the run's `faults`.

    Raises NoPublicationError, and TypeError for a number whose field declares no kind.
    """
    # `metisfl new` lowers minCount so that a few persons can train, which is no decision to publish their statistics.
    if statistics and statistics.count_error is None and statistics.min_count < _USUAL_MIN_COUNT:
        raise NoPublicationError(
            f"the statistics can describe fewer than {_USUAL_MIN_COUNT} persons, because table.minCount is "
            f"{statistics.min_count}; to publish them, run the study with a minCount of {_USUAL_MIN_COUNT} or more"
        )

    if any(each.min_count < _USUAL_MIN_COUNT for each in validations):
        raise NoPublicationError(f"the validation needs a study with a table.minCount of {_USUAL_MIN_COUNT} or more")
    validations = list(map(published_validation, validations))

    team_results = analyses.root if analyses else {}
    left_out = revealing_results(team_results)
    built_in_results = {
        name: without_small_cells(result)
        for name, result in team_results.items()
        if not isinstance(result, CustomResult) and name not in left_out
    }
    public = AnalysesDocument({name: _published(result) for name, result in built_in_results.items()})
    min_count = max((part.min_count for part in (*built_in_results.values(), statistics) if part), default=0)
    if statistics and statistics.count_error is None:
        statistics = with_rounded_numbers(statistics)

    # With repeated persons, a validation can show fewer rows than the statistics, because it counts the persons.
    least_shown = min(filter(None, [min_count, *(each.min_count for each in validations)]), default=0)
    notes = _rounding_notes(least_shown)
    if statistics and statistics.count_error is not None:
        statistics = _without_guessed_counts(statistics)
        notes.append(
            f"The statistics have random noise for {statistics.guarantee}. Each count of a column has a standard "
            f"error of {statistics.count_error:.0f}. Only the numbers of rows and learners have no noise."
        )
    names = [name for name, result in built_in_results.items() if result.for_publication]
    if names:
        notes = [f"Copied from another publication: {', '.join(names)}. Publish the run itself for corrected numbers."]
    for name, earlier in left_out.items():
        notes.append(f"Left out, because it reveals a hidden count together with {earlier}: {name}.")
    names = [name for name, result in team_results.items() if isinstance(result, CustomResult)]
    if names:
        notes.append(f"Left out, because custom results cannot be rounded: {', '.join(names)}.")
    names = [*public.without_estimates(), *(name for name in expected if name not in team_results)]
    if names:
        notes.append(f"These analyses have no estimates: {', '.join(names)}.")
    names = [name for name, result in built_in_results.items() if _withholds_numbers(result)]
    if names:
        notes.append(f"Some numbers are withheld, and the result's warnings say which: {', '.join(names)}.")

    return Publication(
        analyses=public,
        statistics=statistics,
        left_out=list(left_out),
        similar_rows=list(findings(built_in_results, min_count)),
        checks=list(checks(built_in_results, least_shown)),
        notes=[*faults.sentences, *notes] if faults else notes,
        analysis_views=views_of(public.root) | validation_views(validations),
        validations=validations,
    )


def _withholds_numbers(result: AnalysisResult) -> bool:
    return any(problem.reason in _WITHHOLDING for problem in result.problems)


def _without_guessed_counts(private: StatisticsDocument) -> StatisticsDocument:
    """Remove the counts of missing values that are only 0 because the noise hides them."""
    unknown = {"count": None, "missing": None}
    columns = [column if column.missing else column.model_copy(update=unknown) for column in private.columns]
    return private.model_copy(update={"columns": columns})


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
        f"is approximate, and a multiple of {ROUNDING}.",
        "Estimates, means and percentages are true values at ordinary precision. A range contains the true value. "
        "Only the figures of survival curves are drawn from rounded counts.",
    ]
