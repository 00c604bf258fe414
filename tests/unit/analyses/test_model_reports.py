"""Heterogeneity of small and of consenting sites, subgroups, and the performance of logistic models, against
statsmodels, lifelines and scikit-learn."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf
import yaml
from lifelines import CoxPHFitter
from scipy import stats
from sklearn.metrics import brier_score_loss, roc_auc_score

from metisfl.api.analyses import AnalysesDocument
from metisfl.extensions.analysis import AnalysisError
from metisfl.spec import studies
from metisfl.spec.analyses import AnalysisSpec
from metisfl_analyses.distributions import f_test_p
from metisfl_driver.display.analyses import analyses_lines
from metisfl_reports.publication import publication_of
from metisfl_reports.result_files.tables import files_of, tables_of
from tests.support.analyses_in_memory import patients, reasons, run, table_of
from tests.support.true_numbers import is_rounding
from tests.unit.analyses.regressions import COX, LINEAR, LOGISTIC

pytestmark = pytest.mark.extended

SMALL_TRIAL = LINEAR | {"outcome": "y", "terms": ["treated", "before"], "sites": "Intercepts", "heterogeneity": True}
BY_STAGE = {"terms": ["arm", "age"], "subgroups": {"of": "arm", "by": "stage"}}
STAGES = ["I", "II", "III"]


def text_of(result):
    return " ".join(" ".join(analyses_lines({"it": result})).split())


def trial(seed, sites=10, size=6):
    """The treatment has the same effect at all sites."""
    random, index = np.random.default_rng(seed), np.arange(sites * size)
    frame = pd.DataFrame(
        {"site": index // size, "treated": 1.0 * (index % 2), "before": random.normal(20, 5, len(index))}
    )
    return frame.assign(y=-2 * frame.treated + 0.3 * frame.before + random.normal(0, 5, len(index)))


@pytest.mark.parametrize("freedoms", [(1, 3), (9, 30), (3, 100_000), (150, 12)])
def test_the_f_distribution(freedoms):
    for ratio in (0, 0.2, 1, 1.1, 3, 40):
        assert f_test_p(ratio * freedoms[0], *freedoms) == pytest.approx(stats.f.sf(ratio, *freedoms), rel=1e-8)


def test_small_sites_of_a_linear_model_are_compared_by_the_f_test():
    frame = trial(0)
    separate = smf.ols("y ~ C(site) * (treated + before)", frame).fit()
    common = smf.ols("y ~ C(site) * before + treated", frame).fit()
    statistic, p, _ = separate.compare_f_test(common)
    result = run(frame, min_sites=3, restarts=True, **SMALL_TRIAL)
    found = result.heterogeneity[0]
    assert (found.q / 9, found.p, found.residual_freedom) == pytest.approx((statistic, p, 30))
    assert found.fixed_estimate == pytest.approx(common.params["treated"])
    assert ("F test" in text_of(result), "SmallSample" in reasons(result)) == (True, False)


@pytest.mark.slow
@pytest.mark.timeout(480)
def test_the_test_of_heterogeneity_holds_its_level_at_small_sites():
    p_values = np.array([run(trial(seed), min_count=1, **SMALL_TRIAL).heterogeneity[0].p for seed in range(200)])
    print(f"p < 0.05 in {(p_values < 0.05).mean():.1%} of trials")
    assert 0.01 < (p_values < 0.05).mean() < 0.1
    assert stats.kstest(p_values, "uniform").pvalue > 0.01


@pytest.mark.parametrize(("size", "is_too_small"), [(6, True), (120, False)])
def test_earlier_sites_keep_their_own_variances_and_the_result_says_if_they_are_too_small(size, is_too_small):
    result = run(trial(0, 4, size), min_count=1, details=False, **SMALL_TRIAL)
    assert (result.heterogeneity[0].residual_freedom, "SmallSample" in reasons(result)) == (None, is_too_small)


def test_consenting_sites_have_the_estimates_of_their_own_rows():
    frame = patients()
    entry = LOGISTIC | {"terms": ["arm", "age"], "heterogeneity": True}
    result = run(frame, min_sites=3, consenting=range(4), **entry)
    fits = [smf.logit("ill ~ arm + age", part).fit(disp=0) for _, part in frame.groupby("site")]
    effects = [each for each in result.site_effects if each.term == "arm=drug"]
    assert [each.site for each in effects] == ["site-0", "site-1", "site-2", "site-3"]
    expected = [(fit.params.iloc[1], fit.bse.iloc[1]) for fit in fits]
    np.testing.assert_allclose([(each.estimate, each.standard_error) for each in effects], expected, rtol=1e-6)
    assert sum(each.weight * each.estimate for each in effects) / 100 == pytest.approx(result.heterogeneity[0].estimate)
    assert "arm=drug at each site weight odds ratio (95 % CI) site-0" in text_of(result)
    assert len(tables_of({"it": result})["it_sites"]) == 8
    without_consent = run(frame, min_sites=3, **entry)
    assert without_consent == result.model_copy(update={"site_effects": []})


def test_a_consenting_site_is_shown_beside_four_that_object():
    entry = LINEAR | {"terms": ["arm"], "heterogeneity": True}
    result = run(patients(sites=5), min_sites=3, consenting=[2], **entry)
    assert [each.site for each in result.site_effects] == ["site-2"]
    assert "4 other sites withheld" in text_of(result)
    assert "a site is withheld if it has not consented" in text_of(result)


@pytest.mark.parametrize("entry", [LOGISTIC, LINEAR], ids=["logistic", "linear"])
def test_subgroups_have_the_effects_and_the_joint_test_of_the_model_with_their_interaction(entry):
    frame = patients()
    fit_of = smf.logit if entry is LOGISTIC else smf.ols
    options = {"disp": 0} if entry is LOGISTIC else {}
    nested = fit_of(f"{entry['outcome']} ~ age + stage + stage:arm", frame).fit(**options)
    crossed = fit_of(f"{entry['outcome']} ~ age + stage * arm", frame).fit(**options)
    result = run(frame, min_sites=3, **entry | BY_STAGE)
    names = [f"stage[{stage}]:arm[T.drug]" for stage in STAGES]
    expected = pd.concat([nested.params, nested.conf_int(), nested.pvalues], axis=1).loc[names]
    np.testing.assert_allclose([(e.estimate, e.lower, e.upper, e.p) for e in result.subgroups], expected, rtol=1e-6)
    test = crossed.wald_test(np.eye(7)[[":" in name for name in crossed.params.index]], scalar=True)
    assert (result.interaction.p, result.interaction.degrees_of_freedom) == pytest.approx((test.pvalue, 2))
    assert "arm=drug against placebo stage: I " in text_of(result)
    assert {"it_subgroups", "it_interaction"} < tables_of({"it": result}).keys()


@pytest.mark.parametrize("entry", [LOGISTIC, COX], ids=["logistic", "cox"])
def test_subgroups_have_the_rows_and_events_of_both_arms(entry):
    frame = patients()
    cells = frame.groupby(["stage", "arm"], observed=True)[entry.get("outcome", "died")].agg(["sum", "size"])
    expected = [(*cells.loc[stage, "drug"], *cells.loc[stage, "placebo"]) for stage in STAGES]
    result = run(frame, min_sites=3, **entry | BY_STAGE)
    public = publication_of(AnalysesDocument({"it": result})).analyses.root["it"]
    for shown in (result, public):
        assert [(e.events, e.rows, e.reference_events, e.reference_rows) for e in shown.subgroups] == expected
        assert "{:g}/{:g} vs {:g}/{:g}".format(*expected[0]) in text_of(shown)
        assert all(term.rows is None for term in shown.terms)


def test_subgroups_of_a_numeric_term_have_their_own_rows():
    frame = patients()
    result = run(frame, min_sites=3, **LINEAR | BY_STAGE | {"subgroups": {"of": "age", "by": "stage"}})
    expected = [(rows, None, None) for rows in frame.stage.value_counts()[STAGES]]
    assert [(each.rows, each.events, each.reference_rows) for each in result.subgroups] == expected


def test_a_few_events_in_one_arm_of_a_subgroup_are_hidden_and_the_other_counts_are_rounded():
    frame = patients()
    with_event = frame.index[(frame.stage == "III") & (frame.arm == "drug") & (frame.ill == 1)]
    frame.loc[with_event[4:], "ill"] = 0
    result = run(frame, min_sites=3, **LOGISTIC | BY_STAGE)
    counts = [count for e in result.subgroups for count in (e.rows, e.reference_rows, e.reference_events, e.events)]
    assert (counts.pop(), {count % 5 for count in counts}) == (None, {0})
    assert "counts are rounded or hidden" in text_of(result)


def test_the_events_of_one_site_in_a_subgroup_are_not_shown():
    frame = patients(3000)
    frame.loc[(frame.stage == "III") & (frame.arm == "drug") & (frame.site > 0), "ill"] = 0
    result = run(frame, min_sites=3, **LOGISTIC | BY_STAGE)
    assert [(each.rows, each.events) for each in result.subgroups] == [(None, None)] * 3


def test_subgroups_of_a_cox_model():
    frame = patients()
    rows = frame[["age", "time", "died", "site"]].join(pd.get_dummies(frame.stage, drop_first=True, dtype=float))
    rows = rows.assign(**{f"in {stage}": 1.0 * ((frame.arm == "drug") & (frame.stage == stage)) for stage in STAGES})
    fit = CoxPHFitter().fit(
        rows, "time", "died", strata=["site"], fit_options={"precision": 1e-12, "r_precision": 1e-16}
    )
    result = run(frame, min_sites=3, **COX | BY_STAGE)
    expected = fit.summary[["exp(coef)", "se(coef)"]].iloc[-3:]
    np.testing.assert_allclose([(each.ratio, each.standard_error) for each in result.subgroups], expected, rtol=1e-5)


@pytest.mark.parametrize("stage", STAGES)
@pytest.mark.parametrize("lacks", ["rows", "controls"])
def test_a_subgroup_without_a_comparison_does_not_take_the_effect_of_another(stage, lacks):
    frame = patients()
    frame = frame[(frame.stage != stage) | ((frame.arm == "drug") & (lacks == "controls"))]
    result = run(frame, **LINEAR | BY_STAGE | {"terms": ["arm"]})
    means = frame.groupby(["stage", "arm"], observed=True).pressure.mean()
    expected = {other: means[other, "drug"] - means[other, "placebo"] for other in STAGES if other != stage}
    if lacks == "controls":
        expected[stage] = None
    assert {each.subgroup: each.estimate for each in result.subgroups} == pytest.approx(expected)
    assert result.interaction.degrees_of_freedom == 1
    assert ("among the shown effects" in text_of(result)) == (lacks == "controls")


def sums_of(bins):
    return np.array([(each.rows, each.events, each.rows * each.risk) for each in bins])


def by_decile(risks, outcome):
    rows = pd.DataFrame({"rows": 1, "events": outcome, "risk": risks})
    return rows.groupby(pd.qcut(rows.risk, 10, duplicates="drop"), observed=True).sum().to_numpy()


@pytest.mark.parametrize(("rows", "points"), [(2_503, 4), (20_000, 10)])
@pytest.mark.parametrize("decimals", [1, 6], ids=["equal risks", "different risks"])
def test_the_calibration_of_a_rare_outcome_has_the_same_deciles_with_and_without_masks(rows, points, decimals):
    random = np.random.default_rng(1)
    frame = pd.DataFrame({"site": np.arange(rows) % 3, "x": random.normal(size=rows).round(decimals)})
    frame["ill"] = 1.0 * (random.logistic(size=rows) < 0.1 * frame.x - 3.4)
    entry = LOGISTIC | {"terms": ["x"], "validation": {"coefficients": {"Intercept": "-3.5", "x": "0.4"}}}
    found = run(frame, restarts=True, **entry).performance
    assert found == run(frame, masked=False, **entry).performance
    expected = by_decile(stats.logistic.cdf(0.4 * frame.x - 3.5), frame.ill).cumsum(axis=0)
    running = sums_of(found.calibration).cumsum(axis=0)
    np.testing.assert_allclose(running, expected[np.isin(expected[:, 0], running[:, 0])])
    assert (len(running) >= points, running[-1, 0]) == (True, rows)
    assert min(each.events for each in found.calibration) >= 11


def test_earlier_sites_give_approximate_deciles_and_the_result_says_so():
    entry = LOGISTIC | {"performance": True}
    masked, unmasked = (run(patients(), masked=masked, details=False, **entry) for masked in (True, False))
    exact = [each.risk for each in run(patients(), **entry).performance.calibration]
    assert masked.performance.calibration == unmasked.performance.calibration
    assert [each.risk for each in masked.performance.calibration] == pytest.approx(exact, abs=0.005)
    assert "only approximate the deciles, and there is no Brier score" in text_of(masked)
    assert "both need regressionDetails: Always" in text_of(unmasked)


def delong_error(outcome, scores):
    wins = (np.sign(np.subtract.outer(scores[outcome == 1], scores[outcome == 0])) + 1) / 2
    return np.sqrt(sum(wins.mean(axis).var(ddof=1) / wins.shape[1 - axis] for axis in (0, 1)))


@pytest.mark.parametrize("masked", [True, False])
def test_a_logistic_model_reports_its_auc_and_calibration(masked):
    frame = patients()
    risks = smf.logit("ill ~ age + arm + stage + dose", frame).fit(disp=0).predict()
    result = run(frame, masked=masked, **LOGISTIC, performance=True)
    auc, bins = result.performance.auc, result.performance.calibration
    assert auc.estimate == pytest.approx(roc_auc_score(frame.ill, risks), abs=5e-4)
    assert (auc.upper - auc.estimate) / 1.959964 == pytest.approx(delong_error(frame.ill.to_numpy(), risks), rel=2e-3)
    assert (sum(each.rows for each in bins), sum(each.events for each in bins)) == (900, frame.ill.sum())
    assert min(min(each.events, each.rows - each.events) for each in bins) >= 11
    np.testing.assert_allclose(sums_of(bins), by_decile(risks, frame.ill), rtol=1e-6)
    assert result.performance.brier_score == pytest.approx(brier_score_loss(frame.ill, risks))
    assert "to which the model was fitted, so they are optimistic" in text_of(result)
    public = publication_of(AnalysesDocument({"it": result})).analyses.root["it"]
    assert is_rounding(public.performance.auc.lower, auc.lower, digits=3)


def test_a_model_is_validated_at_other_sites_with_the_entry_that_its_results_include():
    own, other = patients(), patients(700, seed=1).assign(age=lambda each: 2 * each.age - 50)
    model = run(own, **LOGISTIC | {"terms": ["age", "arm", "stage", "arm:age"]}, performance=True)
    (entry,) = yaml.safe_load(files_of({"risk": model})["risk.validation.yaml"])["analyses"]
    del entry["name"]
    result = run(other, min_sites=3, restarts=True, **entry)

    risks = smf.logit("ill ~ age * arm + stage", own).fit(disp=0).predict(other).to_numpy()
    log_odds = np.log(risks / (1 - risks))
    slope = sm.Logit(other.ill.to_numpy(), sm.add_constant(log_odds)).fit(disp=0)
    intercept = sm.Logit(other.ill.to_numpy(), np.ones(700), offset=log_odds).fit(disp=0)
    found = result.performance
    assert (result.terms, result.rows, result.has_estimates, found.on_training_rows) == ([], 700, True, False)
    assert found.auc.estimate == pytest.approx(roc_auc_score(other.ill, risks), abs=5e-4)
    assert found.expected_events == pytest.approx(risks.sum())
    for interval, fit in ((found.calibration_slope, slope), (found.calibration_intercept, intercept)):
        assert (interval.estimate, interval.standard_error) == pytest.approx((fit.params[-1], fit.bse[-1]), rel=1e-5)
    assert "calibration slope (ideally 1)" in text_of(result)


@pytest.mark.parametrize(
    ("coefficients", "message"),
    [({"arm=placebo": "1"}, "no coefficient for 'arm=drug'"), ({"arm=drug": "1", "age": "1"}, "has 'age', but")],
)
def test_a_validation_needs_one_coefficient_for_each_term(coefficients, message):
    with pytest.raises(AnalysisError, match=message):
        run(patients(), **LOGISTIC | {"terms": ["arm"]}, validation={"coefficients": {"Intercept": "0"} | coefficients})


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        (LOGISTIC | {"subgroups": {"of": "days", "by": "stage"}}, "subgroups.of must be"),
        (
            LOGISTIC | {"terms": ["arm", "age", "arm:age"], "subgroups": {"of": "arm", "by": "stage"}},
            "subgroups.of must",
        ),
        (LOGISTIC | {"subgroups": {"of": "arm", "by": "age"}}, "subgroups.by must be"),
        (LOGISTIC | {"subgroups": {"of": "arm", "by": "absent"}}, "'absent' is not the name"),
        (LINEAR | {"performance": True}, "requires family Binomial"),
        (COX | {"performance": True}, "only these optional fields"),
        (LOGISTIC | {"performance": True, "sites": "Intercepts"}, "predicts at any site"),
        (LOGISTIC | {"validation": {}}, "either from or coefficients"),
        (LOGISTIC | {"validation": {"from": "later"}}, "must name an earlier Glm"),
        (LOGISTIC | {"validation": {"from": "model"}}, "has the same rows"),
        (LOGISTIC | {"validation": {"from": "model"}, "terms": ["age"], "where": "age > 60"}, "terms age, arm, stage"),
        (LOGISTIC | {"validation": {"from": "model"}, "where": "age > 60", "heterogeneity": True}, "fits no model"),
    ],
)
def test_options_that_do_not_fit_are_refused(entry, message):
    study = [AnalysisSpec(name="model", **LOGISTIC), AnalysisSpec(name="it", **entry)]
    assert message in " ".join(studies.problems(study, table_of(patients(20))))
