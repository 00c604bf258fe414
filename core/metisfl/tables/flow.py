"""How many rows each criterion has excluded, for a flow chart, without small counts."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.flow import Exclusion
from metisfl.spec.expressions import Node


def size(criteria: Sequence[Node]) -> int:
    """Return the length of the list that `counts` returns for these criteria."""
    return 2 * (len(criteria) + 1) if criteria else 0


def counts(excluded: Sequence[NDArray[np.bool_]], persons: NDArray[Any] | None) -> list[int]:
    """Count a site's excluded rows and persons for each mask of `Selection.excluded`, and return the pairs in one list.

    A person counts only under the first criterion that excludes them, so that merged counts are never too large.
    """
    flat_pairs = []
    seen_persons = np.zeros(0, np.uint64)
    for rows in excluded:
        count = int(rows.sum())
        new_persons = count
        if persons is not None:
            seen_count = len(seen_persons)
            seen_persons = np.union1d(seen_persons, persons[rows])
            new_persons = len(seen_persons) - seen_count
        flat_pairs += [count, new_persons]
    return flat_pairs


def exclusions(criteria: Sequence[Node], total: NDArray[np.int64], min_count: int) -> list[Exclusion]:
    """Return the exclusions for a total of `counts`. Each small count is merged with the next smallest."""
    rows, persons = total.reshape(-1, 2).T

    def is_small(steps: list[int]) -> bool:
        return min_count > 1 and bool(rows[steps].any() and persons[steps].sum() < min_count)

    def size_of(steps: list[int]) -> int:
        return int(persons[steps].sum())

    # A step is the index of a criterion. The last step, which has no criterion, counts the undecided rows.
    merged = sorted(([step] for step in range(len(rows)) if rows[step]), key=size_of)
    while len(merged) > 1 and is_small(merged[0]):
        smallest, second, *others = merged
        merged = sorted([sorted(smallest + second), *others], key=size_of)

    empty_steps = [[step] for step in range(len(criteria)) if not rows[step]]
    groups = sorted(merged + empty_steps)
    if merged and is_small(merged[0]):  # Otherwise, the list would tell which criteria a few rows have failed.
        groups = [list(range(len(rows)))]

    result = []
    for steps in groups:
        texts = [criteria[step].text for step in steps if step < len(criteria)]
        count = None if is_small(steps) else int(rows[steps].sum())
        result.append(Exclusion(criteria=texts, undecided=len(criteria) in steps, rows=count))
    return result
