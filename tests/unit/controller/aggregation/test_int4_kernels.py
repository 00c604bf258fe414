"""The kernels that read Int4, against float64 NumPy, for any bytes that a learner could send."""

import platform
import re

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from numba import njit

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout, aligned_zeros
from metisfl_controller.aggregation.kernels import adders, readers
from metisfl_controller.aggregation.kernels.flaws import Search
from metisfl_controller.aggregation.kernels.folding import Source, fold
from tests.support.health_checks import WITH_FIXTURES

SEEDED = settings(max_examples=25, deadline=None, derandomize=True, suppress_health_check=WITH_FIXTURES)
sizes = st.sampled_from([1, 15, 16, 63, 64, 65, 127, 4097, 200_001])
seeds = st.integers(0, 2**32 - 1)

pytestmark = pytest.mark.usefixtures("kernels")


def any_upload(rng, size):
    """The encoding, a section with random codes (also -8) and scales, and its values in float64."""
    encoding = Encoding(Layout.of({"t": np.zeros(size, np.float32)}), Codec.INT4, updates=True)
    codes, blocks = rng.integers(-8, 8, size + size % 2), -(-size // 64)
    scales = (rng.standard_normal(blocks) * 10.0 ** rng.integers(-30, 30, blocks)).astype(np.float32)
    content = aligned_zeros(encoding.nbytes)
    content[: codes.size // 2] = codes[::2] % 16 + 16 * (codes[1::2] % 16)
    content[-4 * blocks :] = scales.view(np.uint8)
    values = codes[:size] * np.repeat(scales.astype(np.float64), 64)[:size]
    return encoding, content, values.astype(np.float32).astype(np.float64)


@SEEDED
@given(sizes, st.integers(1, 9), seeds)
def test_folding_gives_the_weighted_sum_however_it_is_divided(size, count, seed):
    rng = np.random.default_rng(seed)
    encodings, contents, values = zip(*(any_upload(rng, size) for _ in range(count)), strict=True)
    (encoded,), weights = encodings[0].segments, rng.uniform(0, 100, count)
    together, apart = np.empty(size), np.zeros(size)
    fold(together, Source.of(encoded, contents, weights), 0, size, empty=True)
    terms = weights[:, None] * np.array(values)
    assert (np.abs(together - terms.sum(axis=0)) <= (count + 1) * 2.0**-52 * np.abs(terms).sum(axis=0)).all()
    border = 64 * int(rng.integers(size // 64 + 1))
    for content, weight in zip(contents, weights, strict=True):
        for start, stop in ((border, size), (0, border)):
            fold(apart, Source.of(encoded, [content], [weight]), start, stop, empty=False)
    np.testing.assert_array_equal(apart, together)


@pytest.mark.extended
@SEEDED
@given(sizes, st.sampled_from([np.float32, np.float64]), seeds)
def test_the_kernel_and_the_reference_read_the_exact_values(size, dtype, seed):
    rng = np.random.default_rng(seed)
    encoding, content, values = any_upload(rng, size)
    (encoded,), at = encoding.segments, 64 * int(rng.integers((size - 1) // 64 + 1))
    guarded = np.full(size - at + 16, 5, dtype)
    readers._read_paired(content.ctypes.data, content.ctypes.data + encoded.second_offset, at, guarded[:-16])
    np.testing.assert_array_equal(guarded, [*values[at:], *[5] * 16])
    np.testing.assert_array_equal(encoding.decode(content).view(np.float32), values)


def test_the_largest_update_of_a_learner_is_no_flaw():
    layout = Layout.of({"t": np.zeros(3, np.float32)})
    encoding = Encoding(layout, Codec.INT4)
    assert Search(encoding).flaw(encoding.encode(layout.pack({"t": np.full(3, -2.97e38, np.float32)}))) is None


@pytest.mark.skipif(platform.machine() != "x86_64", reason="reads x86 instructions")
def test_codes_are_unpacked_and_added_with_vector_instructions():
    add = njit(nogil=True)(adders._add_paired.py_func)
    add(np.zeros(0), np.zeros(0, np.int64), np.zeros(0, np.int64), np.zeros(0), 0)
    (code,) = add.inspect_asm().values()
    for packed in ("psrad", "cvtdq2ps", "mulps", "cvtps2pd", r"(fmadd\d+|add)pd"):
        assert re.search(packed, code), packed
