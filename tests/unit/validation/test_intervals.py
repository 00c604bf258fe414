"""Intervals from the sums of three unequal sites, against scikit-learn, SciPy and statsmodels on the pooled rows."""

from functools import cache

import numpy as np
import pytest
import statsmodels.api as sm
from scipy import stats
from scipy.special import expit, logit
from sklearn import datasets, metrics
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.preprocessing import scale
from statsmodels.stats.meta_analysis import combine_effects

from metisfl.api.documents import Estimate, MetricValue, ValidationDocument, ValidationRow
from metisfl.display.intervals import interval_text, verdict
from metisfl.metrics.intervals import Estimator, student_quantile
from metisfl.metrics.paired import differences, pseudo_values
from metisfl.metrics.validation import FINE, Outcomes, added, validation_sums
from metisfl_reports.page.comparison import Spread, spread_with_interval
from metisfl_reports.validation.building import validation_of, with_intervals
from metisfl_reports.validation.left_out import left_out_methods, pooled

pytestmark = pytest.mark.extended


@cache
def public_table(name):
    """The labels of a public table, and the logits of a model that has seen every third row and a few inputs."""
    if name == "breast cancer":
        x, y = datasets.load_breast_cancer(return_X_y=True)
        x = x[:, [1, 4, 8]]
    else:
        frame = getattr(sm.datasets, name).load_pandas().data[::3]
        target = {"fair": "affairs", "anes96": "vote"}[name]
        x, y = frame.drop(columns=target).to_numpy()[:, :4], (frame[target] > 0).to_numpy(int)
    return y, LogisticRegression().fit(scale(x)[::3], y[::3]).decision_function(scale(x))


def classified(y, logits, persons=None):
    return Outcomes(y, (logits > 0).astype(int), 2, logits[:, None], persons=persons)


def total(outcomes):
    units = np.arange(len(outcomes.targets)) if outcomes.persons is None else outcomes.persons
    sites = np.digitize(units % 10, [6, 9])
    return added([validation_sums(outcomes.rows(sites == site)) for site in range(3)])


def delong_components(y, scores):
    pairs = np.sign(scores[y == 1, None] - scores[y == 0]) / 2 + 0.5
    return pairs.mean(axis=1), pairs.mean(axis=0)


def regression(y, x, persons, family=sm.families.Binomial, offset=None):
    robust = {"cov_type": "HC0"} if persons is None else {"cov_type": "cluster", "cov_kwds": {"groups": persons}}
    fit = sm.GLM(y, x, family(), offset=offset).fit(**robust)
    return fit.params[-1], fit.bse[-1]


@pytest.mark.parametrize("name", ["fair", "anes96", "breast cancer"])
@pytest.mark.parametrize("repeated", [False, True])
def test_a_yes_no_outcome_agrees_with_the_pooled_rows(name, repeated):
    y, logits = public_table(name)
    # Persons with one to three equal rows, for which intervals by row would be far too narrow.
    rows = np.repeat(np.arange(len(y)), np.arange(len(y)) % 3 + 1 if repeated else 1)
    y, logits, persons = y[rows], logits[rows], rows if repeated else None
    predicted = logits > 0
    found = Estimator(total(classified(y, logits, persons))).intervals()

    shares = {
        "accuracy": (y >= 0, metrics.accuracy_score(y, predicted)),
        "recall": (y == 1, metrics.recall_score(y, predicted)),
        "specificity": (y == 0, metrics.recall_score(y, predicted, pos_label=0)),
        "precision": (predicted, metrics.precision_score(y, predicted)),
    }
    for metric, (among, value) in shares.items():
        _, error = regression((y == predicted)[among] * 1.0, np.ones(among.sum()), rows[among] if repeated else None)
        assert found[metric].value == pytest.approx(value)
        assert found[metric].error == pytest.approx(error, rel=0.01)
        limits = expit(logit(value) + np.array([-1.96, 1.96]) * error)
        assert found[metric][1:3] == pytest.approx(limits, abs=0.003)
    assert found["f1"].value == pytest.approx(metrics.f1_score(y, predicted))
    assert found["log_loss"].value == pytest.approx(metrics.log_loss(y, expit(logits)))

    slope, error = regression(y, sm.add_constant(logits), persons)
    assert found["calibration_slope"].value == pytest.approx(slope, abs=0.002)
    assert found["calibration_slope"].error == pytest.approx(error, rel=0.04)
    log_ratio, error = regression(y, np.ones(len(y)), persons, sm.families.Poisson, np.log(expit(logits)))
    assert found["observed_expected"].value == pytest.approx(np.exp(log_ratio))
    assert found["observed_expected"].error == pytest.approx(error, rel=0.01)

    auc = metrics.roc_auc_score(y, logits)
    influences = np.zeros(len(y))
    for label, components in zip((1, 0), delong_components(y, logits), strict=True):
        influences[y == label] = (components - auc) / len(components)
    assert found["auc"].value == pytest.approx(auc, abs=1e-3)
    assert found["auc"].error * auc * (1 - auc) == pytest.approx(
        np.linalg.norm(np.bincount(rows, influences)), rel=0.02
    )


def bootstrap_limits(score, *columns):
    options = {"paired": True, "vectorized": False, "n_resamples": 400, "method": "percentile", "random_state": 0}
    return stats.bootstrap(columns, score, **options).confidence_interval


def test_a_regression_agrees_with_the_bootstrap():
    x, y = datasets.load_diabetes(return_X_y=True)
    predicted = LinearRegression().fit(x[::3], y[::3]).predict(x)
    found = Estimator(total(Outcomes(y, predicted))).intervals()
    scores = {"rmse": metrics.root_mean_squared_error, "mae": metrics.mean_absolute_error, "r2": metrics.r2_score}
    for name, score in scores.items():
        lower, upper = bootstrap_limits(score, y, predicted)
        assert found[name].value == pytest.approx(score(y, predicted))
        assert found[name][1:3] == pytest.approx((lower, upper), abs=0.12 * (upper - lower))


def test_three_classes_have_macro_averages_and_a_calibration_for_each():
    x, y = datasets.load_wine(return_X_y=True)
    x = scale(x[:, 1:4])
    risks = LogisticRegression().fit(x, y).predict_proba(x)
    predicted = risks.argmax(axis=1)
    found = Estimator(total(Outcomes(y, predicted, 3, logit(risks)))).intervals()
    assert found["auc"].value == pytest.approx(metrics.roc_auc_score(y, risks, multi_class="ovr"), abs=1e-3)
    assert found["f1"].value == pytest.approx(metrics.f1_score(y, predicted, average="macro"))
    assert found["log_loss"].value == pytest.approx(metrics.log_loss(y, risks))
    for label in range(3):
        slope, _ = regression((y == label) * 1.0, sm.add_constant(logit(risks[:, label])), None)
        assert found[f"calibration_slope/{label}"].value == pytest.approx(slope, abs=0.01)


def test_many_classes_keep_the_interval_of_the_accuracy():
    y = np.arange(1000) % 100
    found = Estimator(total(Outcomes(y, np.where(np.arange(1000) < 700, y, (y + 1) % 100), 100))).intervals(11)
    assert found.keys() == {"accuracy"}
    assert found["accuracy"][:3] == pytest.approx((0.7, *stats.binomtest(700, 1000).proportion_ci()), abs=0.002)


def test_a_perfect_share_has_the_exact_bound_and_a_few_events_have_no_interval():
    y = (np.arange(100) < 20).astype(int)
    estimator = Estimator(validation_sums(classified(y, 2.0 * y - 1)))
    assert estimator.intervals(20)["recall"][:3] == pytest.approx((1, *stats.binomtest(20, 20).proportion_ci()))
    assert estimator.intervals(21) == {}
    # The twenty events are those of five persons.
    assert Estimator(validation_sums(classified(y, 2.0 * y - 1, np.arange(100) // 4))).intervals(11) == {}


def test_the_calibration_plot_and_the_decision_curve_count_the_pooled_rows():
    y, logits = public_table("fair")
    empty = ValidationDocument(source="Learners", examples=len(y), site_count=3, has_persons=False, min_count=11)
    document = validation_of(empty, total(classified(y, logits)))
    risks, thresholds = expit(logits), [each.threshold for each in document.net_benefits]
    assert len(thresholds) > 4
    for point in document.net_benefits:
        (_, false_alarms), (_, found) = metrics.confusion_matrix(y, risks >= point.threshold, normalize="all")
        odds = point.threshold / (1 - point.threshold)
        assert (point.model, point.treat_all) == pytest.approx(
            (found - false_alarms * odds, np.mean(y - (1 - y) * odds))
        )
    for index, shown in enumerate(document.calibration[0]):
        rows = np.digitize(risks, thresholds) == index
        assert (shown.examples, shown.events, shown.risk) == pytest.approx(
            (rows.sum(), y[rows].sum(), risks[rows].mean())
        )


def test_a_paired_gain_is_delongs_test_and_the_paired_t_test():
    y, together = public_table("anes96")
    alone = together + 2 * np.random.default_rng(0).normal(size=len(y))
    gains = differences(pseudo_values(classified(y, together)), pseudo_values(classified(y, alone)))
    parts = [
        one - other for one, other in zip(delong_components(y, together), delong_components(y, alone), strict=True)
    ]
    assert gains["auc"].value == pytest.approx(metrics.roc_auc_score(y, together) - metrics.roc_auc_score(y, alone))
    assert gains["auc"].error == pytest.approx(np.hypot(*map(stats.sem, parts)), rel=0.01)
    losses = [-stats.bernoulli.logpmf(y, expit(logits)) for logits in (together, alone)]
    assert gains["log_loss"][1:3] == pytest.approx([*stats.ttest_rel(*losses).confidence_interval()], abs=0.003)
    assert {verdict(name, *gain[1:3]) for name, gain in gains.items()} == {"better"}
    assert (verdict("auc", -0.1, 0.1), verdict("rmse", 0.1, 0.2)) == ("cannot tell", "worse")
    assert verdict("auc", 0.003, 0.083) == verdict("auc", 0.00, 0.08) == "cannot tell"


def test_equally_good_models_rarely_get_a_verdict_from_few_events():
    random = np.random.default_rng(0)
    y = np.repeat([1, 0], [11, 300])
    verdicts = []
    for _ in range(2000):
        common = random.normal(size=len(y)) + 1.2 * y - 4
        models = (pseudo_values(classified(y, common + 0.6 * random.normal(size=len(y)))) for _ in range(2))
        gains = differences(*models)
        verdicts.append([not gains[name].lower <= 0 <= gains[name].upper for name in ("auc", "log_loss")])
    by_auc, by_loss = np.mean(verdicts, axis=0)
    assert by_auc == pytest.approx(0.05, abs=0.015)
    assert by_loss < 0.065


def rare_outcome():
    random = np.random.default_rng(0)
    signal = random.normal(size=5000)
    return (random.random(len(signal)) < expit(1.3 * signal - 4)).astype(int), signal


@pytest.mark.parametrize("spread", [0.2, 0.05, 0.01, 0.003])
@pytest.mark.parametrize("repeats", [1, 3])
def test_risks_in_a_narrow_range_have_the_exact_auc_and_delongs_error(spread, repeats):
    y, signal = rare_outcome()
    rows = np.arange(len(y)).repeat(repeats)
    found = Estimator(total(classified(y[rows], spread * signal[rows] - 4.6, rows))).intervals()["auc"]
    auc = metrics.roc_auc_score(y, signal)
    assert found.value == pytest.approx(auc, abs=0.003)
    error = np.hypot(*map(stats.sem, delong_components(y, signal)))
    assert found.error * auc * (1 - auc) == pytest.approx(error, rel=0.05)


def test_equal_scores_stay_ties_wherever_they_lie():
    y, signal = rare_outcome()
    exact = metrics.roc_auc_score(y, signal > 0.5)
    for distance in np.linspace(0.1, 2, 100):
        found = Estimator(validation_sums(classified(y, distance * (signal > 0.5) - 4))).intervals()["auc"]
        assert found.value == pytest.approx(exact)
        assert found.upper - found.lower < 0.15


@pytest.mark.parametrize("all_are_upgraded", [True, False])
def test_the_result_has_the_auc_of_narrow_risks_or_an_interval_that_includes_it(all_are_upgraded):
    y, signal = rare_outcome()
    outcomes = classified(y, 0.01 * signal - 4.6)
    one, other = (dict(validation_sums(outcomes.rows(np.arange(len(y)) % 2 == site))) for site in range(2))
    if not all_are_upgraded:
        del other[FINE]
    empty = ValidationDocument(source="Learners", examples=len(y), site_count=2, has_persons=False, min_count=11)
    document = validation_of(empty, added([one, other]))
    binned = MetricValue(name="auc", value=0.7, version=1, examples=len(y), pooled=True)
    (shown,) = with_intervals([binned], [document], "Learners")
    exact = metrics.roc_auc_score(y, signal)
    assert shown.lower < exact < shown.upper
    assert (abs(shown.value - exact) < 0.002) == (not document.notes) == all_are_upgraded


def test_left_out_sites_are_pooled_as_by_statsmodels():
    values, errors = np.array([0.62, 0.81, 0.74, 0.9, 0.7]), np.array([0.1, 0.2, 0.15, 0.2, 0.3])
    estimates = [Estimate(value=value, lower=0, upper=1, error=e) for value, e in zip(values, errors, strict=True)]
    expected = combine_effects(logit(values), errors**2, method_re="dl", use_t=True)
    # The interval is that of Hartung and Knapp, unless that is narrower than the usual one with Student's t.
    widest = max(expected.conf_int()[1::2], key=np.ptp)
    result = pooled("auc", estimates)
    assert result.mean.numbers == pytest.approx(expit([expected.mean_effect_re, *widest]))
    margin = stats.t.ppf(0.975, 3) * np.sqrt(expected.tau2 + expected.sd_eff_w_re**2)
    limits = expected.mean_effect_re + np.array([-margin, margin])
    assert logit(result.new_site.numbers[1:]) == pytest.approx(limits)
    assert pooled("auc", estimates[:4]).new_site is None
    assert pooled("auc", estimates[:1]) is None


@pytest.mark.parametrize("freedom", [3, 10.5, 1000])
def test_students_quantile(freedom):
    assert student_quantile(freedom) == pytest.approx(stats.t.ppf(0.975, freedom), rel=2e-3)


@pytest.mark.parametrize("count", [1, 4, 5])
def test_the_method_of_leaving_out_names_what_was_pooled(count):
    metrics = {"auc": Estimate(value=0.8, lower=0.7, upper=0.87, error=0.27)}
    sites = [ValidationRow(label=str(site), examples=100, events=None, metrics=metrics) for site in range(count)]
    text = left_out_methods([*sites, ValidationRow(label="tiny", examples=20, events=None, metrics={})])
    assert "withheld at tiny" in text
    assert (f"of {count} sites were pooled" in text, "sample variance" in text) == (count > 1, count == 5)


def test_no_more_digits_are_printed_than_the_interval_supports():
    assert interval_text(0.7991, 0.7213, 0.8688) == "0.80 (0.72 to 0.87)"
    assert interval_text(0.7991, 0.7913, 0.8068) == "0.799 (0.791 to 0.807)"
    assert interval_text(0.80, 0.78, 0.83) == interval_text(0.804, 0.776, 0.828) == "0.80 (0.78 to 0.83)"
    assert interval_text(137_412, 121_003, 155_870) == "137000 (121000 to 156000)"
    assert spread_with_interval(Spread.of([0.79, 0.81]), (0.7213, 0.8688)) == "0.80 ± 0.01 (0.72 to 0.87)"
