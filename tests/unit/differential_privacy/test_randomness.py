"""Private random numbers have the right distributions, and never repeat."""

import copy
import random

import numpy as np
import pytest
from scipy import stats

from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.logs import logger
from metisfl_learner import LearnerContext, PartitionPlace, TrainingTask
from metisfl_learner.adapters.common import seed_generators

TASK = TrainingTask(round=1, epochs=1, batch_size=4, learning_rate=1, seed=1)


@pytest.mark.parametrize(
    ("method", "arguments", "expected"),
    [("random", (), stats.uniform()), ("normal", (2, 3), stats.norm(2, 3)), ("laplace", (2, 3), stats.laplace(2, 3))],
)
def test_distributions(method, arguments, expected):
    values = getattr(TASK.private_rng, method)(*arguments, size=(2, 100_000))
    assert stats.kstest(values.ravel(), expected.cdf).pvalue > 1e-9
    assert abs(np.corrcoef(values)[0, 1]) < 0.02
    assert len(np.unique(values)) >= values.size - 1


def test_a_copy_does_not_repeat_the_numbers():
    rng = PrivateRng()
    first, second = copy.deepcopy(rng).permutation(100), rng.permutation(100)
    assert sorted(first) == list(range(100))
    assert not np.array_equal(first, second)
    assert rng.normal().shape == ()


@pytest.mark.parametrize("fixed", [False, True])
def test_global_generators_repeat_only_with_fixed_seeds(fixed):
    context = LearnerContext("a-0", "f", {}, PartitionPlace(0, 1), None, logger("test"), fixed_seeds=fixed)
    draws = [(seed_generators(context, TASK), random.random(), np.random.random()) for _ in range(2)]
    assert [one == other for one, other in zip(*draws, strict=True)] == [fixed] * 3
