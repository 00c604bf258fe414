"""The share of honest studies that `rowSets: Distinct` refuses, for docs/measurements/row-sets.md.

python -m benchmarks.experiments.row_sets
"""

from __future__ import annotations

from itertools import product

import numpy as np
from numpy.typing import NDArray

SITES, STUDIES, COLUMNS, MIN_COUNT = 200, 20, 20, 11


def refused(seed: int, rows: int, *, complete: bool) -> list[bool]:
    """For each of the studies on one site's data. Half of the columns lack up to 15 % of their values, at random. A
    study has a Table by one column, and two models with an outcome and two to six terms."""
    random, holes = np.random.default_rng([seed, 0]), np.random.default_rng([seed, 1])
    present = holes.random((COLUMNS, rows)) >= random.uniform(0, 0.15, (COLUMNS, 1)) * (
        random.random((COLUMNS, 1)) < 0.5
    )
    recorded, outcomes = list[NDArray[np.bool_]](), []
    for _ in range(STUDIES):
        chosen = random.permutation(COLUMNS)[: random.integers(3, 8)]
        # The second model adjusts for more than the first.
        needed = [chosen] if complete else [chosen[1:2], chosen[:2], chosen]
        sets = [np.asarray(present[columns].all(axis=0)) for columns in needed]
        # This is the whole rule for a file that does not change and has one row for each person.
        pairs = ((other, own) for index, own in enumerate(sets) for other in (*sets[:index], *recorded))
        outcomes.append(any(0 < np.count_nonzero(other != own) < MIN_COUNT for other, own in pairs))
        recorded += [] if outcomes[-1] else sets
    return outcomes


def main() -> None:
    print(f"| rows | `analysedRows` | first study | of {STUDIES} studies |\n|---|---|---|---|")
    for rows, complete in product((500, 5000), (False, True)):
        outcomes = np.array([refused(seed, rows, complete=complete) for seed in range(SITES)])
        shares = " | ".join(f"{100 * each.mean():.0f} %" for each in (outcomes[:, 0], outcomes))
        print(f"| {rows:,} | {'Complete' if complete else 'Available'} | {shares} |")


if __name__ == "__main__":
    main()
