"""Generates a covering array: few rows that together contain every pair of values that is not refused.

The method is greedy. Each row starts with a missing pair, and each further factor gets the value that adds the most
missing pairs. No row contains a refused pair, because a row that does not run would test none of its other pairs.
"""

from collections import Counter
from random import Random

from tests.combinations.factors import COSTLY, FACTORS, REFUSED, Level, Pair, Row, all_pairs, pairs_of

CANDIDATES = 4
"""Number of rows that are drawn for each one that is kept."""


def covering_rows(seed: int) -> list[Row]:
    random, rows = Random(seed), []
    missing = [pair for pair in all_pairs() if pair not in REFUSED]
    random.shuffle(missing)
    while missing:
        # A row has one pair of any two factors, so the two with the most missing pairs determine the number of rows.
        counts = Counter(map(_factors, missing))
        start, wanted = max(missing, key=lambda pair: counts[_factors(pair)]), set(missing)
        candidates = [_completed(start, wanted, random) for _ in range(CANDIDATES)]
        rows.append(max(candidates, key=lambda row: len(pairs_of(row) & wanted)))
        covered = pairs_of(rows[-1])
        missing = [pair for pair in missing if pair not in covered]
    return rows


def _factors(pair: Pair) -> frozenset[str]:
    return frozenset(factor for factor, _ in pair)


def _completed(start: Pair, missing: set[Pair], random: Random) -> Row:
    row = dict(start)

    def merit(level: Level) -> tuple[bool, int, bool, float]:
        added = {frozenset((level, other)) for other in row.items()}
        return added.isdisjoint(REFUSED), len(added & missing), level not in COSTLY, random.random()

    for factor in sorted(FACTORS, key=lambda factor: -len(FACTORS[factor]) * random.uniform(1, 2)):
        if factor not in row:
            _, row[factor] = max(((factor, value) for value in FACTORS[factor]), key=merit)
    return row
