"""The sums behind private statistics and metrics: their sensitivity, their noise, and what is read from the totals."""

import numpy as np
import pytest
from sklearn.metrics import confusion_matrix, roc_auc_score

from metisfl.differential_privacy.integer_noise import SCALE, with_noise
from metisfl.differential_privacy.shares import metrics_noise, statistics_noise
from metisfl.metrics.pooled import sums_of
from metisfl.metrics.private import NOISY_COUNTS, NoisyCounts, Predictions
from metisfl.spec.table import TableSpec
from metisfl.tables.private_statistics import NoisyMeans, PrivateDeviations, PrivateMeans, TrainingPlan, Units
from metisfl.wire.sums import SumError, Summands
from metisfl_driver.display.statistics import statistics_lines

TABLE = TableSpec.model_validate(
    {
        "columns": [
            {"name": "age", "min": "0", "max": "120"},
            {"name": "dose", "min": "-1", "max": "30"},
            {"name": "stage", "type": "Category", "values": ["I", "II", "III"]},
            {"name": "cost"},
        ],
        "target": "cost",
        "statistics": "Private",
    }
)


def columns_of(rng, rows):
    dose = np.where(rng.random(rows) < 0.2, np.nan, rng.normal(5, 2, rows))
    return {"age": rng.normal(60, 12, rows), "dose": dose, "stage": rng.integers(-1, 3, rows), "cost": rng.random(rows)}


@pytest.mark.extended
@pytest.mark.parametrize("deviation", [1.0, 1.5 * SCALE])
def test_the_noise_has_the_distribution_of_the_discrete_gaussian(deviation):
    drawn = np.array(with_noise([7] * 6000, deviation)) - 7
    assert drawn.std() == pytest.approx(deviation, rel=0.06)
    assert abs(drawn.mean()) < 0.08 * deviation
    # For σ = 1, the probability of 0 is 0.399, and that of 3 or more in magnitude is 0.009.
    assert np.mean(np.abs(drawn) < deviation / 2) == pytest.approx(0.39, abs=0.05)
    assert np.mean(np.abs(drawn) > 2.6 * deviation) == pytest.approx(0.009, abs=0.008)
    assert np.mean(drawn % 2) == pytest.approx(0.5, abs=0.05)


@pytest.mark.parametrize("rows", [1, 50])
@pytest.mark.parametrize("seed", range(20))
def test_one_more_row_or_person_moves_each_sum_by_at_most_its_sensitivity(seed, rows):
    rng = np.random.default_rng(seed)
    columns = columns_of(rng, 100 + rows)
    for name in ("age", "dose"):
        columns[name][100:] = rng.choice([-1e24, 1e24, np.nan, 17], 1 if seed % 2 else rows)
    persons = None if rows == 1 else np.concatenate([np.arange(100) // 3, [999] * rows])
    for question in (PrivateMeans(), PrivateDeviations(centres={"age": rng.uniform(-1, 1), "dose": -1})):
        without, whole = (
            question.exact_answer(Units(TABLE, columns, np.arange(n), persons)) for n in (100, 100 + rows)
        )
        units, *moved = np.subtract(whole.wide, without.wide)
        assert units == 1
        assert 0 < np.linalg.norm(moved) <= question.sensitivity(TABLE) * SCALE

    targets, logits = rng.integers(2, size=100 + rows), rng.choice([np.nan, -np.inf, 0.3, 9], 100 + rows)
    without, whole = (
        Predictions(scores=[np.array([targets[:n], logits[:n]])]).histogram(n, None if rows == 1 else persons[:n])
        for n in (100, 100 + rows)
    )
    assert 0.999 * SCALE < np.abs(np.subtract(whole, without)).sum() <= SCALE


def test_a_question_about_another_column_is_refused():
    units = Units(TABLE, columns_of(np.random.default_rng(0), 5), np.arange(5))
    with pytest.raises(SumError, match="no numeric column 'cost' with min and max"):
        PrivateDeviations(centres={"cost": 0}).exact_answer(units)


def document_of(columns, sites, epsilon):
    noise = statistics_noise(epsilon, 1e-5)

    def total(question):
        answers = [question.exact_answer(Units(TABLE, columns, rows)).wide for rows in sites]
        noisy = [[n, *with_noise(rest, noise * question.sensitivity(TABLE) * SCALE)] for n, *rest in answers]
        words = sum(Summands(tuple(each), np.ones(1, np.int64)).words().view("<i4").astype(np.int64) for each in noisy)
        return Summands.of(words, question.shape(TABLE), len(sites))

    means = NoisyMeans.of(TABLE, total(PrivateMeans()), noise)
    return means.document(total(means.deviations(TrainingPlan())), "Example")


def test_statistics_are_those_of_numpy_within_their_stated_errors():
    columns = columns_of(np.random.default_rng(0), 9000)
    documents = [document_of(columns, np.split(np.arange(9000), 3), 3) for _ in range(60)]
    first = documents[0]
    assert first.count_error == pytest.approx(6.68 * np.sqrt(3 * 3), rel=0.01)
    assert [column.name for column in first.columns] == ["age", "dose", "stage"]
    for index, name in enumerate(["age", "dose"]):
        errors = [
            (each.columns[index].mean - np.nanmean(columns[name])) / each.columns[index].mean_error
            for each in documents
        ]
        assert 0.5 < np.sqrt(np.mean(np.square(errors))) < 1.7
        assert first.columns[index].deviation == pytest.approx(np.nanstd(columns[name]), rel=0.1)
    counts = [first.columns[2].missing, *(each.count for each in first.columns[2].categories)]
    assert counts == pytest.approx(np.bincount(columns["stage"] + 1), abs=6.5 * first.count_error)
    assert "with noise: each count below is ± 20" in next(statistics_lines(first))


def test_statistics_that_are_all_noise_scale_by_the_bounds():
    document = document_of(columns_of(np.random.default_rng(0), 4), [np.arange(4)], 0.1)
    assert (document.columns[0].mean, document.columns[0].deviation) == (60, 60)
    assert document.columns[0].mean_error == 60
    assert len(list(statistics_lines(document))) > 5


def noisy_total(histograms, units, noise):
    counts = np.sum([with_noise(each, noise * SCALE) for each in histograms], axis=0) / SCALE
    return NoisyCounts(sums_of(NOISY_COUNTS, [counts, [len(histograms) * noise**2] * len(counts)]), units)


def scored(seed, rows, spread=1.2):
    rng = np.random.default_rng(seed)
    logits = rng.normal(-0.8, spread, rows)
    targets = rng.random(rows) < 1 / (1 + np.exp(-logits))
    parts = np.split(np.array([targets, logits]), 5, axis=1)
    return targets, logits, [Predictions(scores=[part]).histogram(rows // 5) for part in parts]


@pytest.mark.extended
def test_the_auc_of_2500_rows_is_within_a_hundredth_and_errors_are_as_stated():
    errors, stated = [], []
    for seed in range(100):
        targets, logits, histograms = scored(seed, 2500)
        found = noisy_total(histograms, 2500, metrics_noise(3, 1e-5, 1)).estimates()
        exact = {"auc": roc_auc_score(targets, logits), "accuracy": np.mean((logits > 0) == targets)}
        errors.append([found[name].value - value for name, value in exact.items()])
        stated.append([found[name].error for name in exact])
    true = np.sqrt(np.mean(np.square(errors), axis=0))
    assert true[0] < 0.01
    assert true == pytest.approx(np.mean(stated, axis=0), rel=0.4)


def test_few_rows_and_scores_in_one_bin_give_no_auc():
    assert not noisy_total(scored(0, 50)[2], 50, metrics_noise(3, 1e-5, 1)).estimates()["auc"].is_shown
    targets, logits, _ = scored(0, 5000)
    narrow = Predictions(scores=[np.array([targets, logits / 1000 + 0.1])]).histogram(5000)
    assert not noisy_total([narrow], 5000, 1e-3).estimates()["auc"].is_shown


def test_more_classes_give_the_confusion_matrix_and_accuracy():
    targets, predicted = np.random.default_rng(0).integers(4, size=(2, 500))
    batches = np.split(np.array([targets, predicted]), [100], axis=1)
    total = noisy_total([Predictions(4, decisions=batches).histogram(500)], 500, 1e-3)
    assert total.confusion_matrix()[0] == confusion_matrix(targets, predicted).tolist()
    assert {name: each.value for name, each in total.estimates().items()} == pytest.approx(
        {"accuracy": np.mean(targets == predicted)}, abs=1e-4
    )
    with pytest.raises(ValueError, match="one class for each held-out example"):
        Predictions(4, decisions=batches).histogram(250)
    with pytest.raises(ValueError, match="neither bins of scores nor a confusion matrix"):
        sums_of(NOISY_COUNTS, np.zeros((2, 5)))
