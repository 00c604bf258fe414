"""The metrics of a site cover all its ranks, and are those of the global model."""

import numpy as np
import pytest

from metisfl.metrics.pooled import POOLED_METRICS
from metisfl_learner import Evaluation
from metisfl_learner.adapters.best_values import BestValues
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.script.loop import _optional_evaluation
from metisfl_learner.script.ranks import site_evaluation, training_metrics
from tests.conformance.rounds import context


def of_ranks(*results):
    site = context()
    return site_evaluation(list(map(_optional_evaluation, results)), 40, site.warn), list(site.warnings.messages)


def test_the_parts_of_ranks_give_the_metrics_of_all_examples():
    targets = np.arange(40.0)
    errors = np.random.default_rng(0).normal(size=40)

    def evaluate(rows):
        pooled = PooledMetrics(["r2"])
        pooled.add_values(targets[rows], targets[rows] + errors[rows])
        return Evaluation(len(targets[rows]), {"loss": np.mean(errors[rows] ** 2)}, sums=pooled.sums)

    result, warnings = of_ranks(evaluate(slice(10)), evaluate(slice(10, 40)))
    assert (result["examples"], warnings) == (40, [])
    assert result["metrics"]["loss"] == pytest.approx(np.mean(errors**2))
    assert POOLED_METRICS["r2"].value(result["sums"]["r2"]) == pytest.approx(1 - np.mean(errors**2) / targets.var())


def test_the_ranks_means_over_tokens_are_weighted_by_their_tokens():
    losses = np.random.default_rng(0).random(100)
    parts = [Evaluation(15, {"loss": each.mean()}, metric_tokens={"loss": len(each)}) for each in np.split(losses, [7])]
    result, _ = of_ranks(*parts, Evaluation(10, {"loss": np.nan}, metric_tokens={"loss": 0}))
    assert result["metrics"] == {"loss": pytest.approx(losses.mean())}
    assert result["metric_tokens"] == {"loss": 100}


@pytest.mark.parametrize(("other", "expected"), [(None, []), ({"a": 1.0}, []), ({"a": 0.5}, ["RanksDisagree"])])
def test_ranks_without_counts_must_agree(other, expected):
    assert of_ranks({"a": 1.0}, other) == ({"metrics": {"a": 1.0}}, expected)


def test_a_training_metric_is_the_mean_of_the_ranks_that_report_it():
    assert training_metrics([{"metrics": {"a": 1, "b": 5}}, {"metrics": {"a": 3}}]) == {"a": 2, "b": 5}


@pytest.mark.parametrize(
    ("accuracy", "other", "warns"),
    [
        ((0.1, 0.9, 0.6), (0.1, 0.9, 0.9), True),
        ((0.1, 0.5, 0.6), (0.1, 0.5, 0.6), False),
        ((0.1, 1.0, 0.9), (0.3, 1.0, 1.0), False),
    ],
)
def test_only_a_best_value_of_the_local_model_is_named(accuracy, other, warns):
    first, local, second = ({"accuracy": a, "other": b} for a, b in zip(accuracy, other, strict=True))
    values, site = BestValues(), context()
    values.add_global(first, site.warn)
    values.add_local(local)
    values.add_global(second, site.warn)
    assert ("MetricOfLocalModel" in site.warnings.messages) == warns
