"""Lists what the reviewer of a publication has to judge, and which checks have found it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import combinations

from metisfl.api.analyses import BuiltInResult, RegressionResult, SubgroupEffect, SurvivalResult, TableResult, Term
from metisfl_analyses.differences import small_differences
from metisfl_analyses.regression.details import requirement

REVIEW = (
    "A person must review these results before they are passed on. The checks do not prove that nothing follows about "
    "a patient, for example from three results together, from another run, or from what a reader already knows."
)


def checks(results: Mapping[str, BuiltInResult], min_count: int) -> Iterator[str]:
    """Yield a sentence for each check that applies to these results."""
    if min_count <= 1:
        return
    yield f"Counts from 1 to {min_count - 1} are hidden, or merged with others."
    current = [result for result in results.values() if not result.for_publication]
    if any(isinstance(result, TableResult) for result in current):
        yield "In a descriptive table, each range of a count is computed only from that table's exact counts."
    if any(isinstance(result, RegressionResult) and result.small_cells is not None for result in current):
        yield (
            "A model's estimate for all rows, a subgroup or a site is withheld or listed here if a group that it "
            f"compares has from 1 to {min_count - 1} persons, events, or non-events of a binary outcome."
        )
    if len(current) > 1:
        yield "Pairs of results are listed here if their rows, or counts that they share, differ by a small count."


def findings(results: Mapping[str, BuiltInResult], min_count: int) -> Iterator[str]:
    """Yield the reviewer's list. It names results and terms, but no count."""
    rows = {name: result.rows for name, result in results.items() if result.rows and not result.for_publication}
    yield from _similar_rows(rows, min_count)
    for difference in small_differences(results):
        yield f"Compare {difference.analysis} with {', '.join(difference.others)}: {difference.message}."
    for name, result in results.items():
        if isinstance(result, TableResult | SurvivalResult):
            yield from _revealed_groups(name, result, rows)
    if min_count > 1:
        yield from _of_models({name: each for name, each in results.items() if isinstance(each, RegressionResult)})


def _of_models(models: Mapping[str, RegressionResult]) -> Iterator[str]:
    """Yield the estimates that rest on a small cell, and the other models from which a small count may follow."""
    unchecked = []
    with_hidden_counts = []
    for name, model in models.items():
        effects: list[Term | SubgroupEffect] = [*model.terms, *model.subgroups]
        if model.small_cells:
            yield (
                f"Estimates of {name} rest on a count below {model.min_count}, which a reader can often compute from "
                f"the confidence interval: {'; '.join(model.small_cells)}. Merge values, or leave these estimates out."
            )
        elif model.small_cells is None and model.terms and (model.ratio_name or model.event_value):
            unchecked.append(name)
        if any(effect.withheld for effect in model.subgroups) or any(map(_hides_rows, effects)):
            with_hidden_counts.append(name)
    if with_hidden_counts:
        yield (
            f"A small group is hidden in {', '.join(with_hidden_counts)}, but its counts may follow if the other "
            "groups are subtracted from a total, also one of another result. Merge that group with another one."
        )
    if unchecked:
        yield (
            f"Check that no estimate of {', '.join(unchecked)} rests on a few events, in all rows, in a subgroup or at "
            f"a site. This was not checked, because the check needs {requirement()}."
        )


def _hides_rows(effect: Term | SubgroupEffect) -> bool:
    return bool(effect.counts_rounded) and effect.rows is None


def _revealed_groups(name: str, result: TableResult | SurvivalResult, rows: Mapping[str, int]) -> Iterator[str]:
    """Yield a finding if other results have the total that this one withholds because of a small group."""
    sizes = [group.rows for group in (result.groups if isinstance(result, TableResult) else result.curves)]
    shown = sum(filter(None, sizes))
    others = [other for other, total in rows.items() if 0 < total - shown < result.min_count]
    if others and None in sizes:
        yield (
            f"Compare {name} with {', '.join(others)}: the size of a hidden group follows from their number of rows; "
            "merge that group with another one."
        )


def _similar_rows(rows: Mapping[str, int], min_count: int) -> Iterator[str]:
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
