"""The order of learners, on which selections and deterministic sums depend."""

import random
from itertools import product

from metisfl_controller.rounds.values.names import by_number


def test_learners_are_sorted_by_group_and_then_by_ordinal() -> None:
    groups, ordinals = ("a", "a-0", "a-1", "a-10", "a-b", "a0", "ab", "b"), (0, 1, 2, 9, 10, 100, 9_999_999, 2**32)
    expected = [f"{group}-{ordinal}" for group, ordinal in sorted(product(groups, ordinals))]
    assert by_number(random.Random(0).sample(expected, len(expected))) == expected
