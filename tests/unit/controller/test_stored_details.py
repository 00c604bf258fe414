"""What is stored and shown of a result's masked total gives no small count, and still has intervals."""

import sqlite3

import numpy as np
import pytest
from scipy.stats import binomtest
from sklearn.metrics import roc_auc_score, roc_curve

from metisfl.api.documents import Estimate, ValidationDocument, ValidationRow
from metisfl.metrics.intervals import OF_COUNTS
from metisfl.metrics.pooled import sums_of
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.state.metric_details import MetricDetails, read_details, write_details
from metisfl_learner.pooling import PooledMetrics
from metisfl_reports.publication.validation import published_validation
from metisfl_reports.validation.widening import widened


def examples_of(matrix):
    return np.indices(np.shape(matrix)).reshape(2, -1).repeat(np.ravel(matrix), axis=1)


def stored(matrix, logits=None):
    """Return the details of a result with this confusion matrix, as they are read from its history."""
    targets, predicted = examples_of(matrix)
    pooled = PooledMetrics(["recall", "precision", "confusion_matrix", *([] if logits is None else ["auc"])])
    pooled.add_classes(targets, predicted, len(matrix))
    if logits is not None:
        pooled.add_logits(targets, logits)
    sums = {name: sums_of(name, values) for name, values in pooled.sums.items()}
    total = EvaluationReport(len(targets), {"accuracy": float(np.mean(targets == predicted))}, sums=sums)
    details = MetricDetails([], {}, {}, 11, total, is_complete=True).without_small_counts(1, 11)
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE metric_details (version, source, details)")
    write_details(database, 1, MetricSource.LEARNERS, details)
    details = read_details(database, 1, MetricSource.LEARNERS)
    database.close()
    return details


def validation(matrix, persons=None):
    exact = Estimate(value=0.8123, lower=0.7345, upper=0.8765, error=0.2)
    row = ValidationRow(label="all", examples=np.sum(matrix), events=None, metrics=dict.fromkeys(OF_COUNTS, exact))
    fields = {"site_count": 3, "has_persons": bool(persons), "persons": persons, "min_count": 11}
    if len(matrix) > 2:
        del row.metrics["specificity"]
    document = ValidationDocument(source="Learners", examples=row.examples, overall=row, subgroups=[row], **fields)
    details = stored(matrix)
    return widened(document, details.known.metrics, details.extremes)


def errors(missed, alarms):
    return [[200 - alarms, alarms], [missed, 50 - missed]]


def test_the_history_and_the_validation_are_the_same_for_all_small_counts():
    assert stored(errors(1, 1)) == stored(errors(7, 3)) == stored(errors(2, 8))
    assert validation(errors(1, 1)) == validation(errors(7, 3)) == validation(errors(2, 8))
    assert stored(errors(11, 11)).totals["confusion_matrix"].sums.tolist() == errors(11, 11)


def test_the_history_has_the_roc_curve_without_its_histograms_and_small_cells():
    targets, predicted = examples_of(errors(4, 40))
    logits = np.where(predicted, 1, -2) + np.random.default_rng(0).uniform(-0.9, 0.9, len(targets)) + targets / 20
    details = stored(errors(4, 40), logits)
    assert not details.totals
    assert details.metrics["auc"].pooled
    assert details.metrics["auc"].value == pytest.approx(roc_auc_score(targets, logits), abs=2e-3)
    assert details.roc_curve.thresholds
    assert not any(0 < round(50 * (1 - each.recall)) < 11 for each in details.roc_curve.thresholds)


def test_the_roc_curve_has_true_points_and_no_step_of_a_few_examples():
    matrix = [[1000, 0], [100, 0]]
    targets, _ = examples_of(matrix)
    logits = np.random.default_rng(0).normal(targets - 3.0, 1)
    rates = np.array(stored(matrix, logits).roc_curve.true_positive_rates)
    exact = np.interp(np.linspace(0, 1, 101), *roc_curve(targets, logits)[:2])
    assert np.abs(rates - exact).max() < 0.11
    assert np.count_nonzero(np.abs(rates - exact) < 0.01) > 8

    # A curve through single events would often stay level, and then rise by a few hundredths.
    levels = np.unique(np.round(100 * rates[1:][np.diff(rates) == 0]))
    assert (np.diff(levels) >= 11).all()


def test_neither_the_roc_curve_nor_the_auc_gives_a_small_number_of_events():
    matrix = [[293, 0], [7, 0]]
    targets, _ = examples_of(matrix)
    logits = np.random.default_rng(0).normal(targets - 4.0, 1)
    details = stored(matrix, logits)
    assert not details.roc_curve.true_positive_rates
    auc = details.metrics["auc"].value
    assert auc == details.roc_curve.auc == round(auc, 2) == pytest.approx(roc_auc_score(targets, logits), abs=0.01)


@pytest.mark.parametrize(("missed", "alarms"), [(1, 1), (10, 10), (3, 42), (48, 2), (50, 4), (0, 5)])
def test_a_widened_interval_includes_that_of_the_hidden_counts(missed, alarms):
    found = validation(errors(missed, alarms)).overall.metrics
    shares = {
        "accuracy": (250 - missed - alarms, 250),
        "recall": (50 - missed, 50),
        "specificity": (200 - alarms, 200),
        "precision": (50 - missed, 50 - missed + alarms),
    }
    for name, (part, total) in shares.items():
        exact = binomtest(part, total).proportion_ci(method="wilson")
        estimate = found.get(name) or found[f"{name}_at_least"]
        assert estimate.lower - 1e-6 <= exact.low < exact.high <= estimate.upper + 1e-6
        if name != "precision":
            assert estimate.upper - estimate.lower < exact.high - exact.low + 2 * 10 / total


def test_intervals_allow_for_persons_and_for_more_classes():
    of_rows, of_persons = (validation(errors(3, 3), persons).overall.metrics["f1_at_most"] for persons in (None, 50))
    assert of_persons.lower < of_rows.lower < 94 / 100 < of_rows.upper < of_persons.upper

    found = validation([[50, 20, 0], [15, 60, 3], [0, 2, 30]]).overall.metrics
    assert "recall" not in found
    assert (found["recall_at_least"].lower, found["recall_at_most"].upper) == (0.73, 0.88)


def test_a_publication_has_no_bounds():
    published = published_validation(validation(errors(3, 42)))
    assert not published.overall.metrics
    assert published.notes[-1].endswith("accuracy, f1, precision, recall, specificity")
