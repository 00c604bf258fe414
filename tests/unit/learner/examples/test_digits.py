"""The digits of the example are those of scikit-learn."""

from typing import Any

import numpy as np
import pytest
import sklearn.datasets

from metisfl_learner.examples import digits as example


@pytest.mark.parametrize("is_found", [True, False], ids=["file found", "file elsewhere"])
def test_images_and_digits_are_those_of_scikit_learn(is_found: bool, monkeypatch: Any) -> None:
    if not is_found:
        monkeypatch.setattr(example, "find_spec", lambda name: None)
    images, digits = example.load_digits()
    expected_images, expected_digits = sklearn.datasets.load_digits(return_X_y=True)
    np.testing.assert_array_equal(images, expected_images, strict=True)
    np.testing.assert_array_equal(digits, expected_digits, strict=True)
