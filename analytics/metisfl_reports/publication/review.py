"""Lists what the reviewer of a publication has to judge, and which checks have found it. Pure."""

from collections.abc import Iterator, Mapping
from itertools import combinations

from metisfl.api.analyses import BuiltInResult, RegressionResult, SubgroupEffect, TableResult, Term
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
            "A model's estimate for all rows, a subgroup or a site is withheld if a group that it "
            f"compares has from 1 to {min_count - 1} persons, events, or non-events of a binary outcome."
        )
    if len(current) > 1:
        yield (
            "Of two results that reveal a hidden count together, the later one is left out. Other pairs are listed "
            "here if they have nearly the same number of rows."
        )


def findings(results: Mapping[str, BuiltInResult], min_count: int) -> Iterator[str]:
    """Yield the reviewer's list. It names results and terms, but no count."""
    rows = {name: result.rows for name, result in results.items() if result.rows and not result.for_publication}
    yield from _similar_rows(rows, min_count)
    if min_count > 1:
        yield from _of_models({name: each for name, each in results.items() if isinstance(each, RegressionResult)})


def _of_models(models: Mapping[str, RegressionResult]) -> Iterator[str]:
    """Yield the models from which a small count may follow."""
    unchecked = []
    with_hidden_counts = []
    for name, model in models.items():
        effects: list[Term | SubgroupEffect] = [*model.terms, *model.subgroups]
        if model.small_cells is None and model.terms and (model.ratio_name or model.event_value):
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
