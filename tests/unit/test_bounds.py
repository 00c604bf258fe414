"""Bounds in the place of shares: they are true, leave every small count possible, and mislead no criterion."""

from collections import defaultdict
from unittest.mock import Mock

import numpy as np
import pytest
from sklearn import metrics as oracle

from metisfl.disclosure.persons import histogram
from metisfl.metrics.bounds import Reading, range_of, without_small_cells
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.settings import SiteSettings
from metisfl.spec.termination import Goal
from metisfl_controller.rounds.policies.termination.plateau import Plateau, PlateauWatch
from metisfl_controller.rounds.policies.termination.target import Target, TargetMetric
from metisfl_controller.rounds.values.evaluation import EvaluationReport, combined_metrics
from metisfl_learner.privacy.gate import Gate


@pytest.mark.parametrize("rounds", [False, True])
@pytest.mark.parametrize("total", [11, 21, 22, 23, 100])
def test_a_range_has_its_count_and_cannot_tell_small_counts_apart(total, rounds):
    alike = defaultdict(set)
    for count in range(total + 1):
        found = range_of(count, total, 11, rounds=rounds)
        assert found.lower <= count <= found.upper
        assert found.rounded is None or abs(found.rounded - count) <= 2 * rounds
        alike[found].add(count)
    for small in (set(range(1, 11)), set(range(total - 10, total))):
        assert any(small <= counts for counts in alike.values())


def sent(site=None, persons=None, **metrics):
    listed = [{"name": name, "value": value} for name, value in metrics.items()]
    evaluation = pb.Evaluation(examples=300, metrics=listed, local_baseline=listed)
    Gate(site or SiteSettings(is_external=True)).release_evaluation(
        evaluation, Mock(), protected=False, persons=persons
    )
    assert evaluation.metrics == evaluation.local_baseline
    return {metric.name: metric.value for metric in evaluation.metrics}


def test_a_site_sends_the_same_for_any_small_count_under_any_name():
    expected = {"hits_at_least": 290 / 300, "hits_at_most": 299 / 300}
    expected |= {"misses_at_least": 1 / 300, "misses_at_most": 10 / 300}
    for errors in range(1, 11):
        assert sent(hits=np.float32(1 - errors / 300), misses=errors / 300) == expected


def test_a_site_leaves_other_values_alone():
    values = {"accuracy": 289 / 300, "perfect": 1.0, "mae": 0.0123, "val_loss": 0.01}
    assert sent(**values) == values
    assert sent(SiteSettings(is_external=True, allows_metric_details=True), accuracy=0.99) == {"accuracy": 0.99}
    assert sent(SiteSettings(), accuracy=0.99) == {"accuracy": 0.99}


def test_many_errors_may_be_those_of_a_few_persons():
    assert "accuracy" not in sent(persons=histogram(np.arange(300) // 5), accuracy=0.9)


def test_a_training_reports_no_small_count():
    report = pb.TrainingReport(
        examples=300, metrics=[{"name": "accuracy", "value": 0.99}, {"name": "top", "value": 0.9}]
    )
    Gate(SiteSettings(is_external=True)).release_update(report, Mock())
    assert [metric.name for metric in report.metrics] == ["top"]


def test_the_bounds_of_all_sites_include_those_with_exact_values():
    means = combined_metrics([EvaluationReport(300, sent(accuracy=0.99)), EvaluationReport(100, {"accuracy": 0.5})])
    assert {name: mean.value for name, mean in means.items()} == pytest.approx(
        {"accuracy_at_least": 340 / 400, "accuracy_at_most": 349 / 400}
    )


def test_a_target_is_reached_only_if_that_is_certain():
    reading = Reading(0.9, 0.99)
    assert TargetMetric(Target("accuracy", at_least=0.91)).observe(1, reading) is None
    assert TargetMetric(Target("accuracy", at_most=0.98)).observe(1, reading) is None
    assert TargetMetric(Target("accuracy", at_least=0.9)).observe(1, reading).message.endswith("0.9 or better")


@pytest.mark.parametrize(("min_delta", "last"), [(0, 5), (0.1, 2)])
def test_a_plateau_within_the_bounds_waits_for_the_loss(min_delta, last):
    watch = PlateauWatch(Plateau("accuracy", 2, Goal.MAXIMISE, min_delta))
    bounds = {"accuracy_at_least": 0.9, "accuracy_at_most": 0.99}
    losses = enumerate([0.5, 0.4, 0.3, 0.2, 0.25, 0.3, 0.4])
    assert next(v for v, loss in losses if watch.observe(v, Reading.of(bounds | {"loss": loss}, "accuracy", v))) == last


def replaced(matrix):
    """Return what stands for the metrics of a confusion matrix, after checking it against scikit-learn."""
    matrix = np.array(matrix)
    targets, predicted = np.indices(matrix.shape).reshape(2, -1).repeat(matrix.ravel(), axis=1)
    average = "binary" if len(matrix) == 2 else "macro"
    scores = oracle.precision_recall_fscore_support(targets, predicted, average=average, zero_division=0)
    exact = dict(zip(("precision", "recall", "f1"), scores, strict=False), accuracy=np.mean(targets == predicted))
    shown = without_small_cells(exact, matrix, 11)
    for name, value in exact.items() if shown else ():
        lower, upper = (shown.get(name + bound, shown.get(name)) for bound in ("_at_least", "_at_most"))
        assert lower - 1e-12 <= value <= upper + 1e-12
    return shown


def test_a_results_metrics_do_not_give_its_hidden_cells():
    assert replaced([[200, 11], [11, 40]]) == replaced([[200, 0], [30, 0]]) == {}
    shown = [replaced([[200 - alarms, alarms], [missed, 50 - missed]]) for missed, alarms in ((1, 1), (7, 3), (2, 8))]
    assert shown[0] == shown[1] == shown[2]
    assert shown[0].keys().isdisjoint({"accuracy", "precision", "recall", "f1"})

    # Exact errors and false alarms would give the missed events.
    assert replaced([[160, 40], [2, 48]]) == replaced([[162, 38], [4, 46]])
    assert "recall" not in replaced([[200, 0], [1, 2]])
    assert replaced([[200, 0], [3, 0]])["recall"] == 0, "the summary must be able to say that no event is found"
    assert "recall" not in replaced([[50, 20, 0], [15, 60, 3], [0, 2, 30]])
