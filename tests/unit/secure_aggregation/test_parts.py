"""Shamir's shares, the graph, quantisation and masks, each by itself."""

import itertools

import numpy as np
import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from hypothesis import given, settings
from hypothesis import strategies as st

from metisfl.secure_aggregation import shamir
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.graph import LARGEST_COMPLETE, Graph
from metisfl.secure_aggregation.masks import PIECE, Mask, apply_masks
from metisfl.secure_aggregation.quantisation import BLOCK, Quantisation


@settings(deadline=None, derandomize=True)
@given(st.binary(min_size=32, max_size=32), st.integers(1, 6))
def test_any_shares_as_many_as_the_threshold_give_the_secret_and_fewer_do_not(secret: bytes, threshold: int) -> None:
    shares = shamir.split(secret, threshold, range(6))
    for chosen in itertools.combinations(shares, threshold):
        assert shamir.combine({holder: shares[holder] for holder in chosen}) == secret
    if threshold > 1:
        assert shamir.combine({holder: shares[holder] for holder in range(threshold - 1)}) != secret


def test_the_modulus_is_prime() -> None:
    """Lucas and Lehmer's test for Mersenne numbers."""
    value = 4
    for _ in range(519):
        value = (value * value - 2) % shamir.PRIME
    assert shamir.PRIME == 2**521 - 1
    assert value == 0


@pytest.mark.parametrize(
    ("learners", "degree", "threshold"), [(3, 2, 2), (25, 24, 13), (50, 49, 26), (200, 68, 36), (1000, 112, 58)]
)
def test_the_graph_is_complete_for_few_and_sparse_for_many(learners: int, degree: int, threshold: int) -> None:
    assert Graph.of(learners, 2) == Graph(learners, degree, threshold)


@pytest.mark.parametrize("learners", [4, 51, 52, 53, 77, 300, 5000])
def test_links_are_mutual_and_nobody_has_fewer_neighbours_than_among_fifty(learners: int) -> None:
    graph = Graph.of(learners, 3)
    neighbours = {position: set(graph.neighbours(position)) for position in range(learners)}
    assert all(position in neighbours[other] for position in range(learners) for other in neighbours[position])
    assert {len(each) for each in neighbours.values()} == {graph.degree}
    assert graph.degree >= min(learners, LARGEST_COMPLETE) - 1
    assert 2 * graph.threshold > graph.degree + 1


def test_a_fifth_of_the_learners_is_never_missed_in_simulated_losses() -> None:
    """Far from a proof of 2^-30, but an independent look at the formula's direction."""
    graph, rng = Graph.of(200, 3), np.random.default_rng(1)
    for _ in range(100):
        left = {int(each) for each in rng.permutation(200)[40:]}
        assert graph.can_unmask(left, range(200))
        assert graph.connects(left)


def test_masks_are_the_key_stream_of_aes_in_counter_mode() -> None:
    key, length = bytes(range(16)), 3 * PIECE + 5
    stream = Cipher(algorithms.AES128(key), modes.CTR(bytes(16))).encryptor().update(bytes(4 * length))
    expected = np.frombuffer(stream, "<u4")
    for threads in (1, 2, 3):
        values = np.zeros(length, np.uint32)
        apply_masks(values, [Mask(key)], threads=threads)
        assert np.array_equal(values, expected)
    part = np.zeros(1001, np.uint32)
    apply_masks(part, [Mask(key, negative=True)], start=PIECE + 4)
    assert np.array_equal(-part, expected[PIECE + 4 :][:1001])
    with pytest.raises(ValueError, match="multiple of 4"):
        apply_masks(part, [Mask(key)], start=2)


@settings(max_examples=50, deadline=None, derandomize=True)
@given(st.integers(3, 200), st.sampled_from([np.float16, np.float32, np.float64]), st.integers(0, 2**32))
def test_the_mean_is_as_exact_as_the_docstring_says(learners: int, dtype: type, seed: int) -> None:
    rng = np.random.default_rng(seed)
    quantisation = Quantisation(8.0, learners)
    weights = rng.uniform(0.1, 1, learners)
    weights[0] = 1
    updates = rng.normal(0, 1, (learners, 40)).clip(-8, 8).astype(dtype)
    total = np.zeros(40, np.uint32)
    for update, weight in zip(updates, weights, strict=True):
        quantised = np.empty(40, np.uint32)
        assert quantisation.quantise(update, weight, quantised) == 0
        total += quantised
    mean = quantisation.restore(total, weights.sum(), learners)
    exact = weights @ updates.astype(np.float64) / weights.sum()
    bound = 8.0 / quantisation.levels / 2 * learners / weights.sum() + 8 * 2**-23
    assert np.abs(mean - exact).max() <= bound


def test_the_largest_values_of_all_learners_do_not_overflow() -> None:
    for learners in (3, 7, 25, 200, 999):
        quantisation, total = Quantisation(1.0, learners), np.zeros(2, np.uint32)
        for _ in range(learners):
            quantised = np.empty(2, np.uint32)
            quantisation.quantise(np.array([1, -1], np.float32), 1.0, quantised)
            total += quantised
        assert np.allclose(quantisation.restore(total, learners, learners), [1, -1], atol=1e-6)


def test_values_beyond_the_range_are_clipped_and_counted() -> None:
    values = np.zeros(BLOCK + 10, np.float32)
    values[[3, BLOCK + 2]] = 5, -7
    quantised = np.empty(len(values), np.uint32)
    quantisation = Quantisation(2.0, 4)
    assert quantisation.quantise(values, 1.0, quantised) == 2
    assert set(quantised.view(np.int32)[[3, BLOCK + 2]]) == {quantisation.levels, -quantisation.levels}


@pytest.mark.parametrize("value", [np.nan, np.inf, -np.inf])
def test_what_is_not_finite_is_refused(value: float) -> None:
    with pytest.raises(SecureAggregationError, match="NaN"):
        Quantisation(1.0, 3).quantise(np.array([0, value], np.float32), 1.0, np.empty(2, np.uint32))


def test_a_sum_out_of_range_is_refused() -> None:
    quantisation = Quantisation(1.0, 3)
    random = np.random.default_rng(1).integers(0, 2**32, 100, np.uint32)
    with pytest.raises(SecureAggregationError, match="out of range"):
        quantisation.restore(random, 3.0, 3)
