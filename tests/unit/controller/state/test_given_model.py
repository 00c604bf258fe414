"""The names and types with which a given file fits the learners' model."""

import io
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import save

from metisfl.wire.layout import Layout, aligned_zeros
from metisfl.wire.unsent import ALL_SENT
from metisfl_controller.state.given_model import read_given_model


def read(given, wanted, given_dtype=np.float32, dtype=np.float32):
    """Return the position in `given` of each wanted tensor."""
    file = io.BytesIO(save({name: np.array(number, given_dtype) for number, name in enumerate(given)}))
    layout = Layout.of({name: np.zeros((), dtype) for name in wanted})
    model = read_given_model([file], layout, ALL_SENT, {}, aligned_zeros, Path()).model
    return [value.item() for value in layout.views(model).values()]


def test_a_prefix_may_be_missing_or_surplus():
    assert read(["h.bias", "wte.weight"], ["transformer.wte.weight", "transformer.h.bias"]) == [1, 0]
    assert read(["cls.dense.bias", "bert.dense.bias", "bert.weight"], ["dense.bias", "weight"]) == [1, 2]


def test_no_prefix_is_guessed_if_two_fit():
    with pytest.raises(ValueError, match="'weight' is missing"):
        read(["student.weight", "teacher.weight"], ["weight"])


def test_values_are_never_rounded():
    assert read(["a", "b"], ["b"], given_dtype=np.float16) == [1]
    with pytest.raises(ValueError, match=r"'a' is float32\[\], and the learners' is float16\[\]"):
        read(["a"], ["a"], dtype=np.float16)
