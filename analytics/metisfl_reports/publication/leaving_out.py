"""Decides what a publication leaves out, because a reader could compute a hidden count from it. Pure."""

from collections.abc import Mapping

from metisfl.api.analyses import (
    AnalysisResult,
    BuiltInResult,
    CustomResult,
    Problem,
    ProblemReason,
    RegressionResult,
    SubgroupEffect,
    SurvivalResult,
    TableResult,
    Term,
)
from metisfl_analyses.differences import criteria, small_differences

_NO_ESTIMATE = dict.fromkeys(
    ("estimate", "standard_error", "lower", "upper", "p", "ratio", "ratio_lower", "ratio_upper")
)


def revealing_results(results: Mapping[str, AnalysisResult]) -> dict[str, str]:
    """Return the name of each result to leave out, with that of an earlier one together with which it reveals a count.

    A result is only compared with those that stay.
    """
    kept: dict[str, BuiltInResult] = {}
    left_out = {}
    for name, result in results.items():
        if isinstance(result, CustomResult):
            continue
        earlier = next((other for other in kept if _reveal_a_count(kept[other], result)), None)
        if earlier is None:
            kept[name] = result
        else:
            left_out[name] = earlier
    return left_out


def _reveal_a_count(one: BuiltInResult, other: BuiltInResult) -> bool:
    differences = small_differences({"one": one, "other": other})
    if any(difference.others != [difference.analysis] for difference in differences):
        return True
    orders = ((one, other), (other, one))
    return any(_excludes_a_few_rows(*pair) or _hides_a_group_of(*pair) for pair in orders)


def _excludes_a_few_rows(part: BuiltInResult, whole: BuiltInResult) -> bool:
    """Return whether `part` has further criteria, and a few rows less. All that both show then describes those rows."""
    if part.rows is None or whole.rows is None:
        return False
    return criteria(whole) < criteria(part) and 0 < whole.rows - part.rows < part.min_count


def _hides_a_group_of(result: BuiltInResult, other: BuiltInResult) -> bool:
    """Return whether `other` has the total that `result` withholds because of a small group."""
    if not isinstance(result, TableResult | SurvivalResult) or other.rows is None or other.has_only_rounded_counts:
        return False
    sizes = [group.rows for group in (result.groups if isinstance(result, TableResult) else result.curves)]
    return None in sizes and 0 < other.rows - sum(filter(None, sizes)) < result.min_count


def without_small_cells(result: BuiltInResult) -> BuiltInResult:
    """Return a result without the estimates that rest on a small count, which often follows from their intervals."""
    if not isinstance(result, RegressionResult) or not result.small_cells:
        return result
    small = result.small_cells

    def shown[Effect: (Term, SubgroupEffect)](effect: Effect, name: str) -> Effect:
        return effect.model_copy(update=_NO_ESTIMATE) if name in small else effect

    def is_compared(term: str) -> bool:
        return term not in small and f"the heterogeneity of {term}" not in small

    subgroups = [shown(effect, f"{effect.term} in {effect.by}={effect.subgroup}") for effect in result.subgroups]
    message = (
        f"these estimates are not published, because they would reveal a count below {result.min_count}: "
        f"{'; '.join(small)}; merge rare values to publish them"
    )
    fields = {
        "terms": [shown(term, term.name) for term in result.terms],
        "subgroups": subgroups,
        "interaction": result.interaction if subgroups == result.subgroups else None,
        "heterogeneity": [each for each in result.heterogeneity if is_compared(each.term)],
        "site_effects": [each for each in result.site_effects if is_compared(each.term)],
        "small_cells": [],
        "problems": [*result.problems, Problem(reason=ProblemReason.SMALL_GROUP, message=message)],
    }
    return result.model_copy(update=fields)
