"""Private random numbers have the right distributions, and never repeat."""

import copy
import random

import numpy as np
import pytest
from scipy import stats

from metisfl.differential_privacy.randomness import PrivateRng, gaussian
from metisfl.logs import logger
from metisfl_learner import LearnerContext, PartitionPlace, TrainingTask
from metisfl_learner.state.seeds import seed_generators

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


SIGMAS = 6.5
"""Chance exceeds so many standard deviations once in 10¹⁰ times."""


@pytest.fixture(scope="module")
def noise():
    return PrivateRng().normal(size=1 << 22)


@pytest.mark.extended
def test_moments_of_the_noise(noise):
    for power in range(1, 7):
        mean, square = stats.norm.moment(power), stats.norm.moment(2 * power)
        assert abs(stats.moment(noise, power, center=0) - mean) < SIGMAS * np.sqrt((square - mean**2) / noise.size)


@pytest.mark.extended
def test_shape_and_tails_of_the_noise(noise):
    assert stats.kstest(noise, "norm").pvalue > 1e-9
    for limit in (1, 2, 3, 4, 4.5):
        for count in (np.sum(noise > limit), np.sum(noise < -limit)):
            least, most = stats.binom.interval(1 - 1e-10, noise.size, stats.norm.sf(limit))
            assert least <= count <= most


def test_values_of_the_noise_and_their_squares_are_independent_at_every_distance(noise):
    for values in (noise[: 1 << 20], noise[: 1 << 20] ** 2):
        spectrum = np.fft.rfft(stats.zscore(values))
        correlations = np.fft.irfft(np.abs(spectrum) ** 2)[1 : values.size // 2] / values.size
        assert np.abs(correlations).max() < 8.5 / np.sqrt(values.size)
    assert len(np.unique(noise)) >= noise.size - 2


def test_each_value_is_half_the_sum_of_four_draws_of_box_and_muller():
    words = np.random.default_rng(0).integers(-(2**63), 2**63, (4, 100_000))
    words[:, :3] = [-(2**63), 0, 2**63 - 1]
    uniform = (words >> 11) / 2**53
    radius, angle = np.sqrt(-2 * np.log(0.5 - uniform[:2])), np.pi * uniform[2:] - np.pi / 4
    found = gaussian(words)
    assert np.abs(found - (radius * np.cos(angle) + radius * np.sin(angle)).sum(axis=0) / 2).max() < 1e-14
    assert found[2] > 12


def test_each_value_depends_on_53_bits_of_each_of_its_four_words():
    words = np.random.default_rng(0).integers(-(2**63), 2**63, (4, 200))
    for word in range(4):
        for bit in range(11, 64):
            changed = words.copy()
            changed.view(np.uint64)[word] ^= np.uint64(1 << bit)
            assert np.mean(gaussian(changed) != gaussian(words)) > 0.1


@pytest.mark.parametrize("count", [0, 1, 7, 8, 9])
def test_no_random_word_is_used_twice(count):
    parts = [part for _ in range(2) for part in PrivateRng().normal_words(count, 4)]
    assert len({word for part in parts for word in part.ravel()}) == 2 * 4 * count
    assert PrivateRng().normal(size=count).shape == (count,)


def test_a_copy_does_not_repeat_the_numbers():
    rng = PrivateRng()
    first, second = copy.deepcopy(rng).permutation(100), rng.permutation(100)
    assert sorted(first) == list(range(100))
    assert not np.array_equal(first, second)
    assert rng.normal().shape == ()


@pytest.mark.parametrize("fixed", [False, True])
def test_global_generators_repeat_only_with_fixed_seeds(fixed):
    context = LearnerContext("a-0", "f", {}, PartitionPlace(0, 1), None, logger("test"), fixed_seeds=fixed)
    draws = [(seed_generators(context, TASK.seed), random.random(), np.random.random()) for _ in range(2)]
    assert [one == other for one, other in zip(*draws, strict=True)] == [fixed] * 3
