"""Packed sums against sums in int64."""

import numpy as np
import pytest
from numpy.typing import NDArray

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.masks import CHECK_WORDS
from metisfl.secure_aggregation.packing import (
    MAX_SHIFT,
    SPARE_WORDS,
    WIDE,
    Magnitude,
    Packing,
    WrappedSumError,
    shifts_after,
)


def one_tensor(size: int, shift: int, session: str = "s") -> Packing:
    return Packing(size, [slice(0, size)], (shift,), session)


def packed_sum(packing: Packing, updates: NDArray[np.int64]) -> NDArray[np.uint32]:
    total = np.zeros(packing.plain_words + SPARE_WORDS, np.uint32)
    end = packing.words - CHECK_WORDS
    for update in updates:
        sent = packing.pack(np.append(update, [7] * SPARE_WORDS).astype(np.uint32))
        assert len(sent) == packing.words
        total[:end] += sent[:end]
        total[end : packing.words].view(np.uint64)[...] += sent[end:].view(np.uint64)
    return total


def summed(packing: Packing, updates: NDArray[np.int64]) -> NDArray[np.int32]:
    packing.unpack(total := packed_sum(packing, updates))
    return total[: packing.plain_words].view(np.int32)


@pytest.mark.parametrize("seed", range(20))
def test_only_the_sum_has_to_fit(seed: int) -> None:
    """Tensors of any size, also empty ones, between words that are not trained."""
    rng = np.random.default_rng(seed)
    ends = np.cumsum(rng.choice([0, 1, 2, 3, 17, 2**15 - 1, 2**15, 2**16 + 1], 9)).tolist()
    tensors = [slice(start, stop) for start, stop in zip(ends[:-1:2], ends[1::2], strict=True)]
    packing = Packing(ends[-1], tensors, tuple(rng.choice([WIDE, 0], 4).tolist()), str(seed))
    expected = rng.integers(-(2**30), 2**30, ends[-1])
    for tensor, shift in zip(tensors, packing.shifts, strict=True):
        if shift == 0:
            expected[tensor] = rng.choice([-(2**15), -1, 0, 1, 999, 2**15 - 1], len(expected[tensor]))
    updates = rng.integers(-(2**27), 2**27, (4, ends[-1]))
    updates[0] = expected - updates[1:].sum(axis=0)
    assert np.array_equal(summed(packing, updates), expected)


def test_a_value_takes_sixteen_bits() -> None:
    assert one_tensor(1_000_000, 3).words == 500_000 + CHECK_WORDS


@pytest.mark.parametrize("shift", [1, 7, MAX_SHIFT])
def test_rounding_is_unbiased_and_differs_between_learners(shift: int) -> None:
    step, size = 2**shift, 200_000
    value = -(step // 4 or 1)
    found = summed(one_tensor(size, shift), np.full((8, size), value)) / step
    variance = 8 * (-value / step) * (1 + value / step)
    assert found.mean() == pytest.approx(8 * value / step, abs=0.02)
    assert found.var() == pytest.approx(variance, rel=0.03)


def test_multiples_of_the_step_are_not_rounded() -> None:
    updates = 2**9 * np.random.default_rng(0).integers(-3, 4, (5, 1000))
    assert np.array_equal(summed(one_tensor(1000, 9), updates), updates.sum(axis=0))


@pytest.mark.extended
@pytest.mark.parametrize("shift", [0, WIDE])
def test_every_wrap_is_noticed(shift: int) -> None:
    """Also errors that are large powers of two, and several that would cancel out with equal factors."""
    rng, size = np.random.default_rng(0), 101
    beyond = [2**15, -(2**15) - 1, 2**16, 2**17, 2**24, 2**30, -(2**30)] if shift == 0 else [2**31, -(2**31) - 1, 2**32]
    for session in range(60):
        for value in beyond:
            total = np.zeros(size, np.int64)
            places = rng.choice(size, rng.choice([1, 2, 4, size]), replace=False)
            total[places] = np.resize([value, -value] if session % 2 else [value], len(places))
            updates = np.stack([total // 4] * 3 + [total - 3 * (total // 4)])
            with pytest.raises(WrappedSumError):
                summed(one_tensor(size, shift, str(session)), updates)


def test_a_change_of_any_word_is_noticed() -> None:
    packing = Packing(40, [slice(0, 16), slice(20, 40)], (4, WIDE), "s")
    total = packed_sum(packing, np.random.default_rng(0).integers(-999, 999, (3, 40)))
    for word in range(packing.words):
        damaged = total.copy()
        damaged[word] ^= 1 << 31
        with pytest.raises(WrappedSumError):
            packing.unpack(damaged)


@pytest.mark.parametrize("shifts", [(0,), (0, 0, 0), (0, MAX_SHIFT + 1), (-2, 0)])
def test_shifts_that_do_not_fit_are_refused(shifts: tuple[int, ...]) -> None:
    with pytest.raises(SecureAggregationError, match="a shift from -1 to 15 for each of 2 trained tensors"):
        Packing(8, [slice(0, 4), slice(4, 8)], shifts, "s")


def magnitudes(*tensors: NDArray[np.generic]) -> list[Magnitude]:
    return [Magnitude.of(tensor.astype(np.int32)) for tensor in tensors]


@pytest.mark.parametrize("contributors", [3, 10, 100])
def test_each_tensor_has_room_and_precision_of_its_own(contributors: int) -> None:
    rng = np.random.default_rng(contributors)
    parts = [rng.normal(0, scale / contributors**0.5, (contributors, 2000)).round() for scale in (1e7, 1e4, 20)]
    shifts = shifts_after(magnitudes(*(part.sum(axis=0) for part in parts)), contributors)
    for part, shift in zip(parts, shifts, strict=True):
        exact, packing = part.sum(axis=0), one_tensor(2000, shift)
        assert shift != WIDE
        assert np.linalg.norm(summed(packing, part) - exact) < 0.04 * np.linalg.norm(exact)
        assert np.linalg.norm(summed(packing, 15 * part) - 15 * exact) < 0.04 * np.linalg.norm(exact)


def test_tensors_that_would_be_imprecise_or_are_tiny_stay_wide() -> None:
    usual, sparse = np.random.default_rng(0).normal(0, 1e5, 1000), np.append(np.ones(10**6), 1e7)
    shifts = shifts_after(magnitudes(usual, sparse, usual[:15], usual[:0]), 10)
    assert [shift == WIDE for shift in shifts] == [False, True, True, True]


@pytest.mark.parametrize("size", [40, 4000])
@pytest.mark.parametrize("was_packed", [False, True])
def test_a_tensor_stays_wide_if_a_few_large_values_would_drown_the_others(size, was_packed, monkeypatch) -> None:
    # With one key in 200, the rounding leaves so few of the 39 small values that their median is too large.
    monkeypatch.setattr("secrets.token_bytes", np.random.default_rng(0).bytes)
    parts = np.random.default_rng(0).normal(0, 1e3, (3, size)).round().astype(np.int64)
    parts[:, ::40] = 10**7
    total = summed(one_tensor(size, 14), parts) if was_packed else parts.sum(axis=0)
    assert shifts_after(magnitudes(total), 3) == ()
    assert shifts_after(magnitudes(np.where(total > 10**7, total, 0)), 3) == (14,)


def test_a_tensor_that_has_not_changed_gets_the_room_of_the_model() -> None:
    usual = np.random.default_rng(0).normal(0, 1e5, 1000)
    first, second = shifts_after(magnitudes(usual, np.zeros(50)), 10)
    assert first == second > 0


def test_nothing_is_packed_without_changes_or_with_too_much_room() -> None:
    assert shifts_after(magnitudes(np.zeros(50)), 10) == ()
    assert shifts_after([], 10) == ()
    assert shifts_after(magnitudes(np.full(50, 10**4)), 10, room=16 * 4**4) == ()


def test_exact_values_are_packed_only_if_they_fit_as_they_are() -> None:
    assert shifts_after(magnitudes(np.full(50, 200), np.full(50, 2049)), 10, exact=True) == (0, WIDE)
