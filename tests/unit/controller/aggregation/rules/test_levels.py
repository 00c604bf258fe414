"""Means of means on several levels, as aggregators make them, against the mean of all in float64."""

from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.controller.aggregation.rules.averages import FAST, average, exact_mean, summation_bound

pytestmark = pytest.mark.usefixtures("kernels")

Leaf = tuple[np.ndarray, int]


def aggregate(leaves: list[Leaf], levels: int, rng: np.random.Generator) -> Leaf:
    """A random tree of so many levels over these updates: the mean at its root, and the examples behind it."""
    parts = leaves
    if levels > 1:
        borders = np.unique([0, *rng.integers(1, len(leaves) + 1, 4), len(leaves)])
        parts = [aggregate(leaves[start:stop], levels - 1, rng) for start, stop in pairwise(borders)]
    examples = [count for _, count in parts]
    return average([model for model, _ in parts], [float(count) for count in examples]), sum(examples)


@FAST
@given(st.integers(2, 3), st.integers(1, 60), st.integers(0, 2**32 - 1))
def test_each_level_rounds_once(levels: int, learners: int, seed: int) -> None:
    rng = np.random.default_rng(seed)
    models = [(rng.standard_normal(100) * 10.0 ** rng.integers(-3, 4)).astype(np.float32) for _ in range(learners)]
    examples = [int(count) for count in rng.integers(1, 10_000, learners)]
    mean, total = aggregate([*zip(models, examples, strict=True)], levels, rng)
    assert total == sum(examples)
    error = np.abs(mean.astype(np.float64) - exact_mean(models, examples))
    # No mean is larger than the largest update, and float32 is exact to half of 2**-23 of a value.
    rounding = levels * 2.0**-24 * np.abs(np.stack(models).astype(np.float64)).max(axis=0)
    assert (error <= rounding + levels * summation_bound(models)).all()
