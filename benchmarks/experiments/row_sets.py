"""The share of honest studies that `rowSets: Distinct` refuses, for docs/measurements/cost-of-privacy.md.

python -m benchmarks.experiments.row_sets
"""

from collections.abc import Iterable
from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.sites.row_history import RecordedSet

SITES = 200
STUDIES = 20
COLUMNS = 20
MIN_COUNT = 11


class _Set(NamedTuple):
    rows: NDArray[np.bool_]
    entry: RecordedSet

    @classmethod
    def of(cls, rows: NDArray[np.bool_], columns: Iterable[int], *, is_part: bool = False) -> _Set:
        entry = RecordedSet(
            study="",
            run="",
            analysis="",
            definition="",
            variant=0,
            snapshot="",
            bitmap="",
            columns=tuple(map(str, columns)),
            is_part=is_part,
        )
        return cls(rows, entry)

    def is_similar(self, other: _Set) -> bool:
        """Whether the policy refuses this pair. This is its whole rule for an unchanged file with one row a person."""
        return self.entry.is_compared_with(other.entry) and 0 < np.count_nonzero(self.rows != other.rows) < MIN_COUNT


def refused(seed: int, rows: int, *, complete: bool) -> list[bool]:
    """Whether each of the studies on one site's data is refused. Half of the columns lack up to 15 % of their values,
    at random. A study has a Table by one column, and two models with an outcome and two to six terms."""
    random = np.random.default_rng([seed, 0])
    holes = np.random.default_rng([seed, 1])
    missing_share = random.uniform(0, 0.15, (COLUMNS, 1))
    has_holes = random.random((COLUMNS, 1)) < 0.5
    present = holes.random((COLUMNS, rows)) >= missing_share * has_holes
    recorded: list[_Set] = []
    outcomes = []
    for _ in range(STUDIES):
        chosen = random.permutation(COLUMNS)[: random.integers(3, 8)]
        # The second model adjusts for more than the first.
        needed = [chosen] if complete else [chosen[1:2], chosen[:2], chosen]
        sets = [_Set.of(present[columns].all(axis=0), columns) for columns in needed]
        if not complete:
            sets += [_Set.of(sets[0].rows & present[each], [each], is_part=True) for each in chosen]
        pairs = ((other, own) for index, own in enumerate(sets) for other in (*sets[:index], *recorded))
        is_refused = any(own.is_similar(other) for other, own in pairs)
        outcomes.append(is_refused)
        if not is_refused:
            recorded += sets
    return outcomes


def main() -> None:
    print(f"| rows | `analysedRows` | first study | of {STUDIES} studies |\n|---|---|---|---|")
    for rows, complete in product((500, 5000), (False, True)):
        outcomes = np.array([refused(seed, rows, complete=complete) for seed in range(SITES)])
        shares = " | ".join(f"{100 * each.mean():.0f} %" for each in (outcomes[:, 0], outcomes))
        print(f"| {rows:,} | {'Complete' if complete else 'Available'} | {shares} |")


if __name__ == "__main__":
    main()
