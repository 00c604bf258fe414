"""The private error of a regression, and the caveat for risks that the noisy counts refute."""

import numpy as np
import pytest

from metisfl.differential_privacy.integer_noise import SCALE
from metisfl.display.caveats import event_caveats
from metisfl.metrics.private import NoisyCounts, Predictions, as_squared_errors

NOISE = 2.6
"""That of three sites with ε = 3."""


def test_the_error_of_a_regression_is_clipped_and_has_the_stated_standard_error():
    random = np.random.default_rng(0)
    errors = np.abs(random.standard_t(3, 2000))
    (cell,) = Predictions(errors=[errors[:5], errors[5:]]).histogram(2000, limit=4)
    estimates = []
    for noise in random.normal(0, NOISE, 500):
        sums = as_squared_errors([cell / SCALE + noise, NOISE**2], 2000, limit=4)
        estimates.append(NoisyCounts(np.reshape(sums, (2, 1)), 2000).estimates()["clipped_rmse"])
    values = [each.value for each in estimates]
    assert np.mean(values) == pytest.approx(np.sqrt(np.mean(errors.clip(0, 4) ** 2)), rel=1e-3)
    assert np.std(values) == pytest.approx(estimates[0].error, rel=0.1)
    assert all(each.is_shown for each in estimates)


@pytest.mark.parametrize("error", [0, 1e30, np.nan, np.inf])
def test_a_person_changes_the_sum_of_errors_by_at_most_one(error):
    errors, persons = np.array([1.0, 2, *[error] * 7]), np.array([1, 2, *[3] * 7])
    (without,) = Predictions(errors=[errors[:2]]).histogram(2, persons[:2], limit=4)
    (with_it,) = Predictions(errors=[errors]).histogram(9, persons, limit=4)
    assert 0.99 * SCALE < abs(with_it - without) <= SCALE


def test_an_error_that_is_mostly_noise_is_not_shown():
    for total in (-5, 3):
        assert not NoisyCounts(np.array([[total], [25.0]]), 10).estimates()["clipped_rmse"].is_shown


def caveats(shift, rows, seed):
    """Return the caveats for about 5 % of events, and a model whose logits are off by `shift`."""
    random = np.random.default_rng(seed)
    logits = random.normal(-3.6, 1.3, rows)
    events = random.random(rows) < 1 / (1 + np.exp(-logits))
    counts = np.divide(Predictions(scores=[np.array([events, logits + shift])]).histogram(rows), SCALE)
    return event_caveats(NoisyCounts(np.array([counts + random.normal(0, NOISE, 32), np.full(32, NOISE**2)]), rows))


@pytest.mark.parametrize(("shift", "words"), [(-np.log(6), "far too low"), (np.log(6), "far too high")])
def test_risks_that_are_six_times_off_get_a_caveat(shift, words):
    assert sum(words in caveat.text for seed in range(100) for caveat in caveats(shift, 2000, seed)) >= 90


@pytest.mark.parametrize("rows", [30, 300, 3000])
def test_right_risks_get_none(rows):
    assert sum(len(caveats(0, rows, seed)) for seed in range(200)) <= 2
