"""Packing copies every value and finds each one that is not finite, in small models and in those that take blocks."""

import ml_dtypes
import numpy as np
import pytest

from metisfl.wire.layout import Layout
from metisfl_learner.user_code.checks import DivergedError, pack


def weights(rows, dtype):
    rng = np.random.default_rng(rows)
    return {
        "large": rng.normal(size=(rows, 1000)).astype(dtype),
        "transposed": rng.normal(size=(rows, 700)).astype(dtype).T,
        "counter": np.array(7),
        "scalar": np.array(1, dtype),
        "empty": np.zeros((0, 2), dtype),
    }


@pytest.mark.parametrize("dtype", [np.float32, np.float16, ml_dtypes.bfloat16])
@pytest.mark.parametrize("rows", [2, 1300])
class TestPack:
    def test_all_values_are_copied(self, rows, dtype):
        given = weights(rows, dtype)
        layout = Layout.of(given)
        packed = layout.views(pack(layout, "train()", given, np.full(layout.nbytes, 255, np.uint8)))
        assert {name: array.tobytes() for name, array in packed.items()} == {
            name: array.tobytes() for name, array in given.items()
        }

    @pytest.mark.parametrize("value", [np.nan, -np.inf])
    @pytest.mark.parametrize(("name", "index"), [("large", 0), ("large", -1), ("transposed", -1), ("scalar", 0)])
    def test_one_value_that_is_not_finite_is_found(self, rows, dtype, name, index, value):
        given = weights(rows, dtype)
        given[name].flat[index] = value
        with pytest.raises(DivergedError, match=f"in 1 of {given[name].size} values of tensor '{name}'"):
            pack(Layout.of(given), "train()", given)
