"""How many rows each criterion has excluded, for a flow chart, without small counts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.flow import Exclusion
from metisfl.spec.expressions import Node


def size(criteria: Sequence[Node]) -> int:
    """The length of `counts`."""
    return 2 * (len(criteria) + 1) if criteria else 0


def counts(excluded: Sequence[NDArray[np.bool_]], persons: NDArray[Any] | None) -> list[int]:
    """A site's part: the rows and the persons of each set of `Selection.excluded`. A person counts only in the first of
    their sets, so that the sum over merged sets is never too large."""
    found, seen = [], np.zeros(0, np.uint64)
    for rows in excluded:
        before = len(seen)
        seen = seen if persons is None else np.union1d(seen, persons[rows])
        found += [int(rows.sum()), int(rows.sum()) if persons is None else len(seen) - before]
    return found


def exclusions(criteria: Sequence[Node], total: NDArray[np.int64], min_count: int) -> list[Exclusion]:
    """From the total of `counts`. A small count is merged with the next smallest, until none is left."""
    rows, persons = total.reshape(-1, 2).T

    def is_small(steps: list[int]) -> bool:
        return min_count > 1 and bool(rows[steps].any() and persons[steps].sum() < min_count)

    merged = sorted(([step] for step in range(len(rows)) if rows[step]), key=lambda steps: persons[steps].sum())
    while len(merged) > 1 and is_small(merged[0]):
        merged = sorted([sorted(merged[0] + merged[1]), *merged[2:]], key=lambda steps: persons[steps].sum())
    empty = [[step] for step in range(len(criteria)) if not rows[step]]
    # Otherwise, the list would tell which criteria a few rows have failed.
    groups = [list(range(len(rows)))] if merged and is_small(merged[0]) else sorted(merged + empty)
    return [
        Exclusion(
            criteria=[criteria[step].text for step in steps if step < len(criteria)],
            undecided=len(criteria) in steps,
            rows=None if is_small(steps) else int(rows[steps].sum()),
        )
        for steps in groups
    ]
