"""Metrics as the integers of a masked sum."""

import numpy as np
import pytest
from sklearn.metrics import r2_score

from metisfl.metrics.pooled import POOLED_METRICS, sums_of, total_of, values_of
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.wire.masked_metrics import Measured, MetricsQuestion
from metisfl.wire.sums import Summands
from metisfl_learner.pooling import PooledMetrics

SITES = ["a-0", "b-0", "c-0"]


def total(parts):
    sizes = {name: measured.size for name, measured in parts[0].items()}
    question = MetricsQuestion.from_json(MetricsQuestion(1, SITES, sizes).to_json())
    words = sum(question.answer(part).words().view(np.int32).astype(np.int64) for part in parts)
    return question.read(Summands.of(words, question.shape, len(parts)))


@pytest.mark.parametrize("name", sorted(POOLED_METRICS.keys() - {NOISY_COUNTS}))
def test_the_total_of_each_pooled_metric_equals_that_of_the_clear_sums(name):
    size = 2 * (POOLED_METRICS[name].rows or 2)
    parts = [sums_of(name, np.random.default_rng(site).integers(4, 2**36, size) / 4) for site in range(3)]
    found = total([{name: Measured(part, 10)} for part in parts])[name]
    np.testing.assert_allclose(found.value, total_of(name, parts), rtol=1e-14)
    assert found.examples == 30


def test_a_site_adds_no_number_of_tokens_that_it_has_withheld():
    question = MetricsQuestion.from_json(MetricsQuestion(1, SITES, {"loss": 0}, ("loss",)).to_json())
    for tokens in (0, None):
        with pytest.raises(ValueError, match="has not offered the number of tokens"):
            question.answer({"loss": Measured(1.0, 10, tokens)})


def test_a_loss_that_is_undefined_at_one_site_hides_the_tokens_of_the_others():
    question = MetricsQuestion(1, SITES, {"loss": 0}, ("loss",))
    answers = [question.answer({"loss": Measured(value, 10, 500)}) for value in (1.0, 2.0, np.nan)]
    words = sum(answer.words().view(np.int32).astype(np.int64) for answer in answers)
    summed = Summands.of(words, question.shape, 3)
    assert question.read(summed) == {}
    assert min(map(abs, summed.wide[1:])) > 2**200


def test_r2_keeps_the_variance_of_large_targets():
    random = np.random.default_rng(0)
    targets = -1e9 + random.normal(size=(3, 50)) + [[0], [1], [2]]
    predictions = targets + random.normal(size=(3, 50))
    parts = []
    for site in zip(targets, predictions, strict=True):
        pooled = PooledMetrics(["r2"])
        pooled.add_values(*site)
        parts.append({"r2": Measured(pooled.sums["r2"], 50)})
    assert values_of({"r2": total(parts)["r2"].value})["r2"] == pytest.approx(
        r2_score(targets.ravel(), predictions.ravel())
    )


def test_a_mean_has_its_own_number_of_examples():
    parts = [{"gain": Measured(value, examples)} for value, examples in ((-1.0, 1), (0.5, 2), (3.5, 7))]
    assert total(parts) == {"gain": Measured(2.45, 10)}


@pytest.mark.parametrize("value", [np.nan, np.inf, 1e300])
def test_a_metric_that_is_undefined_at_one_site_has_no_total_and_spoils_no_other(value):
    parts = [{"loss": Measured(loss, 10), "accuracy": Measured(0.5, 10)} for loss in (1.0, value, 2.0)]
    assert total(parts) == {"accuracy": Measured(0.5, 30)}
