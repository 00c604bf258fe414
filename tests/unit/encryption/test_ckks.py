"""Sums of models that are encrypted with CKKS, compared with NumPy in float64."""

import hashlib
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from typing import Any

import ml_dtypes
import numpy as np
import pytest
from numpy.typing import NDArray

from metisfl.encryption.ckks.cipher import Cipher, secret_polynomial
from metisfl.encryption.ckks.models import decrypt_model, encrypt_model
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.schemes import Scheme
from metisfl.wire import ckks
from metisfl.wire.encrypted import update_layout
from metisfl.wire.layout import Buffer, Layout
from metisfl_controller.aggregation.ckks import flaw

KEY = ModelKey(bytes(range(32)))
Model = dict[str, NDArray[Any]]


def encrypted_sum(models: Sequence[Model], weights: Sequence[int], layout: Layout, version: int = 7) -> Buffer:
    total = np.zeros(ckks.ckks_bytes(layout) // 8, np.uint64)
    for model, weight in zip(models, weights, strict=True):
        update = encrypt_model(KEY, layout.pack(model), layout, weight, version, "task")
        ckks.add(total, update[: total.nbytes].view(np.uint64))
    return total.view(np.uint8)


def mean_of(models: Sequence[Model], weights: Sequence[int], frozen: Sequence[str] = ()) -> Model:
    layout = Layout.of(models[0], frozen)
    return layout.views(decrypt_model(KEY, encrypted_sum(models, weights, layout), layout))


@pytest.mark.parametrize("weights", [[1], [1, 1, 1], [1, 2, 10**9], [359, 12, 1440, 2**32 + 5]])
def test_mean_is_exact_to_half_a_unit_with_any_weights(weights: list[int]) -> None:
    random = np.random.default_rng(0)
    models = [{"w": random.normal(size=5000) * 10.0 ** random.integers(-6, 2, 5000)} for _ in weights]
    expected = np.average([model["w"] for model in models], axis=0, weights=weights)
    assert np.abs(mean_of(models, weights)["w"] - expected).max() <= 2.0**-25


def test_all_dtypes_and_large_statistics() -> None:
    def model(factor: int) -> Model:
        return {
            "half": np.array([0.5, -3], np.float16) * np.float16(factor),
            "brain": (np.array([[0.25], [0]]) * factor).astype(ml_dtypes.bfloat16),
            "empty": np.zeros((0, 3), np.float32),
            "variance": np.array([1e15, 1e-9]) * factor,
            "steps": np.array(10**12 * factor + 1),
            "seen": np.array([True, factor > 1, factor == 1]),
        }

    mean, expected = mean_of([model(1), model(5)], [1000, 3000], frozen=["variance"]), model(4)
    np.testing.assert_allclose(mean.pop("variance"), expected.pop("variance"), rtol=1e-8)
    for name, values in expected.items():
        assert (mean[name].dtype, mean[name].tolist()) == (values.dtype, values.tolist()), name


@pytest.mark.parametrize("dtype", [np.int8, np.int32, np.int64, np.uint8])
@pytest.mark.parametrize("weights", [[1], [7, 300, 1000]])
def test_integers_never_wrap(dtype: type[np.integer[Any]], weights: list[int]) -> None:
    values = [np.iinfo(dtype).min, np.iinfo(dtype).max, 5]
    assert mean_of([{"n": np.array(values, dtype)}] * len(weights), weights)["n"].tolist() == values


def test_bfloat16_is_rounded_once() -> None:
    """The mean is just above the middle of two neighbours."""
    low, high = ({"w": np.array([value], ml_dtypes.bfloat16)} for value in (1, 1 + 2**-7))
    assert mean_of([low, high], [2**22, 2**22 + 1])["w"] == high["w"]


def test_encryption_is_random_and_decryption_has_no_noise() -> None:
    models = [{"w": np.concatenate([np.zeros(500), np.random.default_rng(n).normal(size=500)])} for n in range(3)]
    layout = Layout.of(models[0])
    first, second = (encrypted_sum(models, [1, 2, 3], layout) for _ in range(2))
    assert not (first.view(np.uint64) == second.view(np.uint64)).any()
    assert decrypt_model(KEY, first, layout).tobytes() == decrypt_model(KEY, second, layout).tobytes()


@pytest.mark.extended
def test_the_largest_sum_of_the_largest_digits_is_exact() -> None:
    cipher, digits = Cipher(KEY), np.full(ckks.DEGREE, -(2.0**32))
    total, one = np.zeros(ckks.RECORD_WORDS, np.uint64), np.empty(ckks.RECORD_WORDS, np.uint64)
    for _ in range(ckks.MAX_SUMMANDS):
        cipher.encrypt(digits, one)
        ckks.add(total, one)
    assert np.array_equal(cipher.decrypt(total), digits * ckks.MAX_SUMMANDS)


@pytest.mark.parametrize("value", [2.0**31 + 1, -1e30, np.nan, np.inf])
def test_values_out_of_range_are_refused(value: float) -> None:
    model = {"a": np.zeros(3), "b": np.array([2.0**31, -(2.0**31)])}
    assert mean_of([model] * 3, [1024] * 3)["b"].tolist() == model["b"].tolist()
    with pytest.raises(EncryptionError, match=r"tensor 'b' has a value that is not finite or above 2\.15e\+09"):
        mean_of([model | {"b": np.array([0, value])}], [1024])


def test_any_damage_and_another_key_are_noticed() -> None:
    model = {"w": np.ones(3000, np.float32)}
    layout = Layout.of(model)
    content = encrypted_sum([model], [5], layout)
    with pytest.raises(EncryptionError, match="another key"):
        decrypt_model(ModelKey.new(), content, layout)
    for bit in np.random.default_rng(0).integers(8 * content.size, size=20):
        damaged = content.copy()
        damaged[bit // 8] ^= 1 << bit % 8
        with pytest.raises(EncryptionError, match=f"block {bit // 8 // ckks.RECORD_BYTES} "):
            decrypt_model(KEY, damaged, layout)
    for damaged in (content[:-8], np.zeros_like(content)):
        with pytest.raises(EncryptionError, match="damaged"):
            decrypt_model(KEY, damaged, layout)


def test_an_earlier_version_and_a_replayed_update_are_noticed() -> None:
    model = {"w": np.ones(3, np.float32)}
    layout = Layout.of(model)
    content = encrypted_sum([model] * 3, [1, 2, 3], layout)
    assert layout.views(decrypt_model(KEY, content, layout, version=7))["w"].tolist() == [1, 1, 1]
    with pytest.raises(EncryptionError, match="another round"):
        decrypt_model(KEY, content, layout, version=8)
    ckks.add(content.view(np.uint64), encrypted_sum([model], [1], layout, version=6).view(np.uint64))
    with pytest.raises(EncryptionError, match="another round"):
        decrypt_model(KEY, content, layout, version=7)


def test_the_controller_notices_any_damage_and_another_task_without_the_key() -> None:
    model = {"w": np.ones(3000, np.float32)}
    layout = Layout.of(model)
    update = encrypt_model(KEY, layout.pack(model), layout, 5, 7, "task")
    assert flaw("task", update) is None
    assert "another task" in str(flaw("other task", update))
    for bit in [0, 8 * update.size - 1, *np.random.default_rng(0).integers(8 * update.size, size=20)]:
        damaged = update.copy()
        damaged[bit // 8] ^= 1 << bit % 8
        assert "it is damaged" in str(flaw("task", damaged))


@pytest.mark.parametrize("residue", [0, ckks.MODULUS])
def test_the_controller_adds_only_ciphertexts_even_with_the_right_checksum(residue: int) -> None:
    words = np.ones(2 * ckks.RECORD_WORDS, np.uint64)
    words[-ckks.DEGREE :] = residue
    update = np.frombuffer(words.tobytes() + ckks.checksum("task", [words]), np.uint8)
    assert flaw("task", update) == "block 1 is not a CKKS ciphertext"


def test_addition_is_modular() -> None:
    first, second = np.random.default_rng(0).integers(ckks.MODULUS, size=(2, 40_000), dtype=np.uint64)
    first[:3], second[:3] = [0, 1, ckks.MODULUS - 1], [0, ckks.MODULUS - 1, ckks.MODULUS - 1]
    expected = [(a + b) % ckks.MODULUS for a, b in zip(first.tolist(), second.tolist(), strict=True)]
    ckks.add(first, second)
    assert first.tolist() == expected


def test_records_are_ring_lwe_samples_of_the_derived_secret() -> None:
    """Without SEAL: for an encrypted zero, c₀ + c₁ · s is a small error that is not zero. Stored versions can only be
    read as long as this secret stays the same."""
    secret, modulus = secret_polynomial(KEY), ckks.MODULUS
    assert hashlib.sha256(bytes(value + 1 for value in secret)).hexdigest()[:16] == "af36640aa98464ba"
    assert all(1250 < count < 1480 for count in map(Counter(secret).get, (-1, 0, 1)))
    record = np.empty(ckks.RECORD_WORDS, np.uint64)
    Cipher(KEY).encrypt(np.zeros(ckks.DEGREE), record)
    first, second = record.reshape(2, -1).astype(object)
    # The NTT form lists the values at the odd powers of the smallest primitive root, in bit-reversed order.
    some = next(root for base in range(2, 99) if pow(root := pow(base, modulus // 8192, modulus), 4096, modulus) != 1)
    root = min(pow(some, odd, modulus) for odd in range(1, 8192, 2))
    points = np.array([pow(root, 2 * int(f"{index:012b}"[::-1], 2) + 1, modulus) for index in range(4096)], object)
    values = (first + second * evaluated(secret, points)) % modulus
    errors = []
    for _ in range(50):
        errors.append((values.sum() * pow(4096, -1, modulus) + 100) % modulus - 100)
        values = values * points % modulus
    assert 1.5 < np.std(errors) < 6


def evaluated(polynomial: Sequence[int], points: NDArray[Any]) -> NDArray[Any]:
    """The values at points in bit-reversed order, of which neighbours have the same square."""
    if len(polynomial) == 1:
        return np.array(polynomial, object)
    squares = points[::2] ** 2 % ckks.MODULUS
    even, odd = (np.repeat(evaluated(polynomial[start::2], squares), 2) for start in (0, 1))
    return (even + points * odd) % ckks.MODULUS


def test_a_million_parameters_take_less_than_33_megabytes() -> None:
    assert update_layout(Scheme.CKKS, Layout.of({"w": np.empty(1_000_000, np.float32)})).nbytes < 33e6


def test_the_cipher_does_not_load_tenseals_copy_of_protobuf() -> None:
    """Two copies of that library share global variables, which aborts the process."""
    code = "import sys, metisfl.encryption.ckks.cipher; print('_tenseal_cpp' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"
