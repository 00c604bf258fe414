"""Survival curves and log-rank tests, against lifelines and statsmodels on the pooled rows."""

import numpy as np
import pandas as pd
import pytest
from lifelines import KaplanMeierFitter
from lifelines.datasets import load_lung
from lifelines.statistics import multivariate_logrank_test
from statsmodels.duration.survfunc import SurvfuncRight, survdiff

from metisfl.extensions.analysis import AnalysisError
from tests.support.analyses_in_memory import patients, reasons, run

pytestmark = pytest.mark.extended

CURVES = {"type": "KaplanMeier", "time": "time", "event": "died", "by": "stage"}


def test_the_lung_study_has_its_published_figures():
    lung = load_lung()
    sex = pd.Categorical(lung.sex)
    frame = pd.DataFrame({"site": lung.inst.fillna(0), "time": lung.time, "died": lung.status, "sex": sex})
    result = run(frame, min_count=1, **CURVES | {"by": "sex"})
    assert [(curve.rows, curve.events, curve.median) for curve in result.curves] == [(138, 112, 270), (90, 53, 426)]
    after_a_year = [[point for point in curve.points if point.time <= 365][-1].survival for curve in result.curves]
    assert after_a_year == pytest.approx([0.33608783, 0.52646303])
    assert result.log_rank.chi_square == pytest.approx(10.326742)
    # As R prints them with conf.type = "log-log".
    assert [(curve.median_lower, curve.median_upper) for curve in result.curves] == [(210, 306), (345, 524)]
    merged = run(frame, **CURVES | {"by": "sex"}, times=["365"])
    assert [curve.at_times[0].survival for curve in merged.curves] == pytest.approx(after_a_year)


@pytest.mark.parametrize("min_count", [1, 11])
def test_points_and_tests_equal_those_of_the_pooled_rows(min_count):
    frame = patients()
    result = run(frame, min_count, **CURVES)
    for curve, (name, rows) in zip(result.curves, frame.groupby("stage"), strict=True):
        fit, other = KaplanMeierFitter().fit(rows.time, rows.died), SurvfuncRight(rows.time, rows.died)
        assert (curve.name, curve.rows, curve.events) == (name, len(rows), rows.died.sum())
        assert len(curve.points) >= 7
        assert 0 <= curve.median - fit.median_survival_time_ < (1 if min_count == 1 else 10)
        points = pd.DataFrame([point.model_dump() for point in curve.points if point.survival]).set_index("time")
        errors = pd.Series(other.surv_prob_se, other.surv_times)
        expected = pd.concat([fit.survival_function_, fit.confidence_interval_, errors], axis=1, sort=True).ffill()
        found = points[["survival", "lower", "upper", "standard_error"]]
        np.testing.assert_allclose(found, expected.reindex(points.index, method="ffill"), rtol=1e-9)
        assert all(point.at_risk in (None, (rows.time > point.time).sum()) for point in curve.points)
    plain = multivariate_logrank_test(frame.time, frame.stage, frame.died)
    assert (result.log_rank.chi_square, result.log_rank.p) == pytest.approx((plain.test_statistic, plain.p_value))
    assert result.log_rank.degrees_of_freedom == 2
    stratified = survdiff(frame.time, frame.died, frame.stage.cat.codes, strata=frame.site)
    assert (result.stratified_log_rank.chi_square, result.stratified_log_rank.p) == pytest.approx(stratified)


@pytest.mark.parametrize("seed", range(20))
def test_no_small_count_and_no_single_time_is_shown(seed):
    frame = patients(30 + 24 * seed, seed)
    if seed % 4 == 0:
        frame["died"] = 1.0 * (frame.index > seed / 2)
    result = run(frame, **CURVES, times=["30", "90", "95", "100", "365", "900"] if seed % 2 else None)
    for curve, (_, rows) in zip(result.curves, frame.groupby("stage", observed=False), strict=True):
        shown = {each.time: each for each in (*curve.at_times, *curve.points) if each.survival is not None}
        times = np.array(sorted(shown))
        limits = [each or 0 for each in (curve.median, curve.median_lower, curve.median_upper)]
        assert not (np.append(times, limits) % 5).any()
        ended = [rows.died[rows.time <= time].sum() for time in (-1, *times, np.inf)]
        counts = [curve.rows, *(np.diff(ended) if len(times) else ()), *((rows.time > time).sum() for time in times)]
        known = [(point.time, point.at_risk) for point in map(shown.get, times) if point.at_risk is not None]
        if curve.events is not None:
            edges = [-1, *(time for time, _ in known), np.inf]
            counts += [curve.events, *np.diff([(1 - rows.died[rows.time <= time]).sum() for time in edges])]
        else:
            assert not known
            assert all(point.events is None for point in curve.points)
        assert not [count for count in counts if count is not None and 0 < count < 11]


def test_a_small_group_cannot_be_found_by_subtraction():
    result = run(patients().query("stage != 'III' or index < 20"), **CURVES)
    assert reasons(result) == {"SmallGroup": ["III"]}
    assert (result.rows, result.curves[2].rows, result.curves[2].points, result.log_rank) == (None, None, [], None)


def test_the_end_of_a_curve_does_not_show_a_few_survivors():
    frame = pd.DataFrame({"time": np.minimum(np.arange(1, 101), 98) * 10.0, "died": 1.0 * (np.arange(100) < 97)})
    curve = run(frame, **CURVES | {"by": None}).curves[0]
    assert (curve.rows, curve.events, curve.points[-1].survival) == (100, None, pytest.approx(0.2))
    assert [(each.at_risk, each.at_risk_least, each.at_risk_most) for each in curve.at_times][-1] == (None, 10, 20)


def test_a_curve_ends_before_the_longest_time_of_a_single_person():
    frame = pd.DataFrame({"time": [*range(10, 300, 10), 1001], "died": 1.0})
    assert [point.time for point in run(frame, **CURVES | {"by": None}).curves[0].points] == [150]
    together = frame.assign(time=np.minimum(frame.time, 200))
    assert [point.time for point in run(together, **CURVES | {"by": None}).curves[0].points] == [150, 200]


def test_the_median_is_not_the_time_of_the_last_person():
    frame = pd.DataFrame({"time": [*[10] * 11, *[20] * 11, *[30] * 60, 1001], "died": [*[1.0] * 22, *[0.0] * 60, 1.0]})
    curve = run(frame, **CURVES | {"by": None}).curves[0]
    assert (curve.points[-1].survival, curve.median, curve.median_status) == (pytest.approx(72 / 83), None, "Withheld")


def test_a_group_without_events_has_a_level_curve_until_its_last_time():
    frame = patients()
    frame.loc[frame.stage == "II", ["time", "died"]] = 180, 0
    result = run(frame, **CURVES, times=["90", "365"])
    curve = result.curves[1]
    assert [(point.time, point.survival, point.lower) for point in curve.points] == [(180, 1, None)]
    assert [(each.survival, each.at_risk) for each in curve.at_times] == [(1, curve.rows), (None, None)]
    assert (curve.events, curve.median_status, result.problems) == (0, "NotReached", [])


def test_neither_a_generous_max_nor_a_few_long_times_make_medians_coarse():
    frame = patients().eval("time = ceil(time / 10)")
    frame.loc[:2, "time"] = 1100
    result = run(frame, **CURVES)
    assert result.median_step == 2
    for curve, (_, rows) in zip(result.curves, frame.groupby("stage"), strict=True):
        assert 0 <= curve.median - KaplanMeierFitter().fit(rows.time, rows.died).median_survival_time_ < 2


def test_rows_that_are_censored_at_a_far_time_do_not_set_the_times():
    frame = pd.DataFrame({"time": [*range(1, 91)] * 4 + [1100] * 180}).eval("died = 1.0 * (time < 1100)")
    result = run(frame, **CURVES | {"by": None})
    assert (result.times[0], result.median_step, result.curves[0].median) == (50, 5, 70)


def test_a_time_before_the_last_few_events_has_bounds():
    """Six events follow it, and the last is that of the longest time."""
    frame = pd.DataFrame({"time": np.arange(1, 201) * 5.0, "died": 1.0 * (np.arange(1, 201) % 10 == 0)})
    frame.loc[:99, "died"] = 1
    (curve,) = run(frame, **CURVES | {"by": None}, times=["700"]).curves
    (at,), last = curve.at_times, curve.points[-1]
    exact = KaplanMeierFitter().fit(frame.time, frame.died).predict(700)
    assert (at.survival, at.lower, at.at_risk) == (None, None, None)
    assert 0.75 * exact < at.survival_least < exact < at.survival_most <= last.survival
    assert at.survival_most - at.survival_least <= 2 * curve.rounding_error + 1e-12
    assert 50 <= at.at_risk_least <= 60 <= at.at_risk_most
    assert at.at_risk_most - at.at_risk_least >= 10


def test_a_range_at_risk_does_not_count_the_last_events():
    """The last point shows that 11 rows or more remain at 200. "At most 12" would leave one event before it."""
    times = [50] * 30 + [150] * 15 + [160] + [201] * 11
    frame = pd.DataFrame({"time": times}).eval("died = 1.0 * (time != 150)")
    (curve,) = run(frame, **CURVES | {"by": None}, times=["100", "200"]).curves
    at = curve.at_times[1]
    assert (curve.points[-1].survival, at.survival, at.at_risk_least, at.at_risk_most) == (0, None, 0, 27)


@pytest.mark.parametrize("long_times", [2, 200])
def test_long_times_do_not_hide_that_most_events_share_a_step(long_times):
    frame = patients().eval("time = time / 365.25")
    frame.loc[: long_times - 1, "time"] = 1000
    assert "CoarseTimes" in reasons(run(frame, **CURVES))


@pytest.mark.parametrize("time", ["365", "1400"])
def test_a_chosen_time_ends_a_cell(time):
    with pytest.raises(AnalysisError, match=f"multiples of timeStep up to the max of 'time', and {time} is not"):
        run(patients(), **CURVES, time_step="7", times=["364", time])


def test_a_curve_without_exact_points_has_rounded_ones_or_says_why():
    frame = pd.DataFrame({"time": np.arange(1, 16) * 10.0, "died": 1.0})
    (curve,) = run(frame, **CURVES | {"by": None}).curves
    assert (curve.points, curve.rounded_points[0].survival) == ([], pytest.approx(10 / 15))
    result = run(frame, 15, **CURVES | {"by": None}, time_step="0.7")
    assert (result.curves[0].points, reasons(result)) == ([], {"TooFewEvents": ["All"]})


def test_times_in_years_need_a_smaller_step():
    frame = patients().eval("time = time / 365.25")
    assert reasons(run(frame, 1, **CURVES)) == {"CoarseTimes": []}
    assert reasons(run(frame, 1, **CURVES | {"time_step": "0.02"})) == {}
    assert reasons(run(frame.assign(time=np.ceil(frame.time)), 1, **CURVES)) == {}


def test_an_empty_group_is_not_tested():
    frame = patients().query("stage != 'I'")
    test = run(frame, **CURVES).log_rank
    expected = survdiff(frame.time, frame.died, frame.stage.cat.codes)[0]
    assert (test.chi_square, test.degrees_of_freedom) == (pytest.approx(expected), 1)


def test_a_time_belongs_to_the_cell_that_it_ends():
    frame = pd.DataFrame({"time": [0, 0.3, 0.31, 0.7, 1100, np.nan], "died": 1.0})
    result = run(frame, 1, **CURVES | {"by": None, "time_step": "0.1"})
    assert [point.time for point in result.curves[0].points] == [0, 0.3, 0.4, 0.7, 1100]
    assert (result.rows_left_out, result.log_rank, result.curves[0].name) == (1, None, "All")


def test_a_site_refuses_impossible_times_and_without_masks_small_groups():
    with pytest.raises(AnalysisError, match="'time' has values above its max"):
        run(patients().assign(time=1101.0), **CURVES)
    with pytest.raises(AnalysisError, match="fewer than 11 rows in a group of 'stage'"):
        run(patients(100), masked=False, **CURVES)


def test_a_few_later_events_leave_a_narrow_range_for_the_main_endpoint():
    frame = pd.DataFrame({"time": [*range(1, 402), 910, 920, 930, *[1000] * 496]}).eval("died = 1.0 * (time < 1000)")
    main, end = run(frame, **CURVES | {"by": None}, times=["900", "1000"]).curves[0].at_times
    assert main.survival is None
    assert 0.55 < main.survival_least <= 499 / 900 <= main.survival_most < 0.565
    assert (end.at_risk_before, end.at_risk_rounded) == (495, True)
    assert run(frame, 1, **CURVES | {"by": None}, times=["1000"]).curves[0].at_times[0].at_risk_before == 496


def test_times_that_are_differences_give_the_results_of_the_times_on_paper():
    frame = patients().eval("time = ceil(time / 30) / 10")
    entry = frame.age.round(1)
    derived = frame.assign(time=(entry + frame.time).round(1) - entry)
    assert (derived.time > frame.time).any()
    cox = {"type": "Cox", "time": "time", "event": "died", "terms": ["arm"]}
    for analysis in (CURVES | {"time_step": "0.1"}, cox, cox | {"baseline": {"cuts": ["0.3"]}}):
        assert run(derived, **analysis) == run(frame, **analysis)
