"""Tells whether two sites have the same persons, or only the same identifiers by chance. Pure.

Sites that count their patients from 1 share most identifiers, and no patient. Their numbers then also agree with their
neighbours, whereas an identifier that follows a person from site to site agrees only with itself. So the density of
one site's numbers around each of the other's gives the number of agreements that chance explains.
"""

import math
import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence, Set

_NEIGHBOURS = 4
_SIGNIFICANCE = 0.001
_MOST_DIGITS = 100


def shared_beyond_chance(first: Set[str], second: Set[str]) -> int:
    """Return how many identifiers two sites share, or 0 if chance can explain so many."""
    shared = len(first & second)
    if not shared:
        return 0
    others = _numbers_by_form(second)
    expected = sum(
        _density(number, others[form])
        for form, numbers in _numbers_by_form(first).items()
        if form in others
        for number in numbers
    )
    if shared <= expected:
        return 0
    # Chernoff's bound for the chance of at least so many agreements.
    chance = math.exp(shared - expected + shared * math.log(expected / shared)) if expected else 0
    return shared if chance < _SIGNIFICANCE else 0


def _numbers_by_form(identifiers: Iterable[str]) -> dict[str, list[int]]:
    """Return the sorted numbers that the digits of the identifiers form, by what stands around the digits."""
    numbers = defaultdict(list)
    for identifier in identifiers:
        if digits := re.sub("[^0-9]", "", identifier):
            numbers[re.sub("[0-9]+", "0", identifier)].append(int(digits[-_MOST_DIGITS:]))
    return {form: sorted(found) for form, found in numbers.items()}


def _density(number: int, others: Sequence[int]) -> float:
    """Estimate the chance that the sorted `others` contain a number, without looking whether they do.

    The denser side counts, because the number may be at the end of a block, such as the patients of one year.
    """
    start, end = bisect_left(others, number), bisect_right(others, number)
    below, above = others[max(0, start - _NEIGHBOURS) : start], others[end : end + _NEIGHBOURS]
    from_below = len(below) / (number - below[0]) if below else 0
    from_above = len(above) / (above[-1] - number) if above else 0
    from_counting = 1 / max(1, number)
    return min(1, max(from_below, from_above, from_counting))
