"""Makes the results for publication from those for the team (docs/privacy/publication.md). Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

from metisfl.api.analyses import AnalysesDocument, CustomResult, ProblemReason, TreesResult
from metisfl.api.documents import _Document
from metisfl.api.statistics import StatisticsDocument
from metisfl.disclosure.counts import ROUNDING
from metisfl.publication.fields import with_rounded_numbers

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
    notes: list[str] = []


def publication_of(
    analyses: AnalysesDocument | None, statistics: StatisticsDocument | None = None, expected: Sequence[str] = ()
) -> Publication:
    """Round all counts and estimates, unless `minCount` is 1. `expected`: the names of all analyses of the study.

    Raises TypeError for a number whose field declares no kind.
    """
    team = analyses.root if analyses else {}
    kept = {name: each for name, each in team.items() if not isinstance(each, TreesResult | CustomResult)}
    public = AnalysesDocument(dict(kept))
    for name, result in kept.items():
        if result.min_count > 1 and not result.for_publication:
            public.root[name] = with_rounded_numbers(result).model_copy(update={"for_publication": True})
    min_count = max((each.min_count for each in (*kept.values(), statistics) if each), default=0)
    if statistics and statistics.min_count > 1:
        statistics = with_rounded_numbers(statistics)

    notes = _on_rounding(min_count)
    if names := [name for name in team if name not in kept]:
        notes.append(f"Left out, because trees and custom results cannot be rounded: {', '.join(names)}.")
    if names := [*public.without_estimates(), *(name for name in expected if name not in team)]:
        notes.append(f"These analyses have no estimates: {', '.join(names)}.")
    if names := [
        name for name, each in kept.items() if any(problem.reason in _WITHHOLDING for problem in each.problems)
    ]:
        notes.append(f"Some numbers are withheld, and the result's warnings say which: {', '.join(names)}.")
    notes += _on_similar_rows({name: each.rows for name, each in kept.items() if each.rows}, min_count)
    return Publication(analyses=public, statistics=statistics, notes=notes)


def _on_rounding(min_count: int) -> list[str]:
    if not min_count:
        return []
    if min_count == 1:
        return ["Nothing is rounded, and small counts are shown, because the study has minCount: 1."]
    return [
        f"Counts are rounded to multiples of {ROUNDING}, and those of fewer than {min_count} rows are withheld. "
        "Percentages and survival curves come from rounded counts. Parts may not add up to their total.",
        "Means and coefficients are rounded to a step of about half their standard error. Errors, deviations and test "
        "statistics have two digits. Intervals, ratios and p-values are computed from these rounded numbers. "
        "A p-value can therefore be several times larger or smaller than the exact one. Rounding has not changed "
        "whether it is below 0.05, or whether an interval includes no effect.",
    ]


def _on_similar_rows(rows: Mapping[str, int], min_count: int) -> Iterator[str]:
    names: dict[int, list[str]] = {}
    for name, count in rows.items():
        names.setdefault(count, []).append(name)
    for one, other in combinations(names, 2):
        if abs(one - other) < min_count:
            yield (
                f"Nearly the same number of rows: {', '.join(names[one])} on one side, and {', '.join(names[other])} "
                "on the other. If they differ by a few persons, their difference gives a hint of these persons' values."
            )
