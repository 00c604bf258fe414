"""The test of proportional hazards along the survival curve of all sites, and what a site refuses."""

import numpy as np
import pytest
from lifelines import KaplanMeierFitter
from scipy import stats

from metisfl.extensions.analysis import AnalysisError
from metisfl.spec.analyses import AnalysisSpec
from metisfl_analyses.built_in import without
from metisfl_analyses.regression.pooled_curve import CURVE, covering_curves
from metisfl_driver.display.analyses import analyses_lines
from tests.support.analyses_in_memory import analysis_of, patients, rows_of, run, table_of

pytestmark = pytest.mark.extended

CURVES = {"type": "KaplanMeier", "time": "time", "event": "died"}
COX = CURVES | {"type": "Cox", "terms": ["age"]}


def statistic_of_cox_zph(frame, beta):
    """The score test along the exact pooled curve, with the sites as strata. No times may be tied."""
    events = frame[frame.died == 1]
    survival = KaplanMeierFitter().fit(frame.time, frame.died).predict(events.time - 1e-9)
    site, time, age = frame[["site", "time", "age"]].to_numpy().T
    score, information = np.zeros(2), np.zeros((2, 2))
    for event, before in zip(events.itertuples(), survival, strict=True):
        ages, trend = age[(time >= event.time) & (site == event.site)], np.array([1, before])
        mean = np.average(ages, weights=np.exp(beta * ages))
        score += trend * (event.age - mean)
        information += np.outer(trend, trend) * np.average((ages - mean) ** 2, weights=np.exp(beta * ages))
    return score @ np.linalg.solve(information, score)


@pytest.mark.parametrize("seed", range(4))
def test_the_p_value_is_that_of_the_exact_pooled_curve(seed):
    frame = patients(900, seed)
    frame["time"] = (frame.time + frame.index / 1000) / (1 + frame.site * np.pi / 3)
    result = run(frame, **COX, curves=CURVES, restarts=True, min_sites=3)
    test, expected = result.proportional_hazards[-1], statistic_of_cox_zph(frame, result.terms[0].estimate)
    assert (test.time_scale, test.rounded) == ("PooledCurve", False)
    assert np.sqrt(test.chi_square) == pytest.approx(np.sqrt(expected), abs=0.04)
    assert test.p == pytest.approx(stats.chi2.sf(expected, 1), abs=0.03)
    assert test.p == pytest.approx(stats.chi2.sf(test.chi_square, 1))
    assert "close to R's cox.zph" in "".join(analyses_lines({"it": result}))


def test_the_curve_costs_no_query_and_changes_no_estimate():
    with_curve, plain = [], []
    result = run(patients(), **COX, heterogeneity=True, curves=CURVES, log=with_curve)
    expected = run(patients(), **COX, heterogeneity=True, log=plain)
    assert (result.terms, result.heterogeneity, len(with_curve)) == (expected.terms, expected.heterogeneity, len(plain))


@pytest.mark.parametrize(
    ("model", "curves", "is_covered"),
    [
        ({"where": "age > 50"}, {}, True),
        ({"where": "age > 50 and ill == 1"}, {"where": "age > 50"}, True),
        ({"where": "age > 50 or ill == 1"}, {"where": "age > 50"}, False),
        ({}, {"where": "age > 50"}, False),
        ({"time": "days"}, {}, False),
        ({"event": "ill"}, {}, False),
        ({"errors": "Robust"}, {}, False),
        ({"baseline": {"cuts": ["100"]}}, {}, False),
    ],
)
def test_a_model_uses_only_an_earlier_curve_of_its_times(model, curves, is_covered):
    model, curves = AnalysisSpec(name="model", **COX | model), AnalysisSpec(name="curves", **CURVES | curves)
    assert (covering_curves(model, table_of(patients(20)), [curves, model]) is not None) == is_covered
    assert covering_curves(model, table_of(patients(20)), [model, curves]) is None


def test_a_model_of_a_subgroup_prefers_the_curve_of_that_subgroup():
    own, model = AnalysisSpec(name="own", **CURVES, where="age > 50"), AnalysisSpec(name="it", **COX, where="age > 50")
    assert covering_curves(model, table_of(patients(20)), [AnalysisSpec(name="all", **CURVES), own, model]) == own


def test_the_answers_do_not_show_the_time_of_a_patient_who_lacks_a_covariate():
    """Counts by time would, if they were subtracted from those of the KaplanMeier."""
    frame = patients()
    frame.loc[0, "age"] = np.nan
    result = run(frame, **COX, curves=CURVES, log=(log := []))
    assert result.proportional_hazards[0].time_scale == "PooledCurve"
    run(frame, **COX, log=(plain := []))
    for (_, totals), (_, expected) in zip(log, plain, strict=True):
        changed = {name for name in totals if not np.array_equal(totals[name], expected.get(name))}
        assert changed <= {"curve_refusals", "trend_score", "trend_information"}


def test_within_a_time_step_the_answers_depend_only_on_the_order_of_the_times():
    frame, totals = patients(), []
    ends = 7 * np.ceil(frame.time / 7)
    for times in (frame.time, (frame.time + ends) / 2):
        result = run(frame.assign(time=times), **COX, curves=CURVES | {"time_step": "7"}, log=(log := []))
        assert result.proportional_hazards[0].time_scale == "PooledCurve"
        totals.append([dict(each) for _, each in log])
    np.testing.assert_equal(*totals)


@pytest.mark.parametrize("cause", ["few events", "a site refuses", "a group is withheld"])
def test_otherwise_the_result_has_the_test_along_the_curve_of_each_site(cause):
    frame = patients(50 if cause == "few events" else 900)
    if cause == "a site refuses":
        frame.loc[:11, ["site", "died", "time"]] = [[4, 1, time] for time in (1, *range(500, 511))]
    if cause == "a group is withheld":
        frame.loc[5:, "arm"] = "placebo"
    result = run(frame, **COX, curves=CURVES | {"by": "arm"})
    assert result == run(frame, **COX)
    assert "each site's own Kaplan-Meier curve" in "".join(analyses_lines({"it": result}))


@pytest.fixture(scope="module")
def questions():
    run(patients(), **COX, curves=CURVES, log=(log := []))
    return [question for question, _ in log]


def test_a_site_ignores_the_curve_if_the_study_has_no_kaplan_meier(questions):
    site = analysis_of(patients(), **COX)
    rows = rows_of(patients(), site.columns)
    np.testing.assert_equal(site.contribute(rows, questions[-1]), site.contribute(rows, without(questions[-1], CURVE)))


@pytest.mark.parametrize("shape", ["early step", "late step", "spike", "flat", "second curve"])
def test_a_site_refuses_a_curve_that_could_single_out_events(questions, shape):
    site, final = analysis_of(patients(), **COX, curves=CURVES), questions[-1]
    rows, honest, index = rows_of(patients(), site.columns), final[CURVE], np.arange(len(final[CURVE]))
    curves = {
        "early step": 1.0 * (index < 2),
        "late step": 1.0 * (honest > honest[-1]),
        "spike": np.where(index == 30, 1, honest),
        "flat": np.ones(len(index)),
        "second curve": honest + 1e-6 * (index == 30),
    }
    if shape == "second curve":
        site.contribute(rows, final)
    with pytest.raises(AnalysisError, match="could single out a few events"):
        site.contribute(rows, final.replace(**{CURVE: curves[shape]}))
