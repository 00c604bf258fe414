"""Glm and Cox, against statsmodels and lifelines on the pooled rows."""

import numpy as np
import pandas as pd
import pytest
from scipy import stats

from metisfl.extensions.analysis import AnalysisError, Question, Rows
from metisfl_analyses import distributions
from metisfl_analyses.regression import newton
from metisfl_driver.display.analyses import analyses_lines
from tests.support.analyses_in_memory import analysis_of, patients, reasons, rows_of, run
from tests.unit.analyses.regressions import COX, LINEAR, LOGISTIC, MODELS, POISSON, TERMS, pooled

pytestmark = pytest.mark.extended


def assert_agrees(result, frame, entry):
    expected, likelihood = pooled(frame, entry)
    terms = {term.name: term for term in result.terms if term.estimate is not None}
    assert terms.keys() == set(expected.index)
    for name, (estimate, error, p, lower, upper) in expected.iterrows():
        term = terms[name]
        found = [term.estimate, term.standard_error, term.lower, term.upper]
        assert found == pytest.approx([estimate, error, lower, upper], abs=1e-6 * min(error, 1))
        assert term.p == pytest.approx(p, rel=1e-4)
    assert result.log_likelihood == pytest.approx(likelihood, abs=1e-5)


@pytest.mark.parametrize("errors", ["Model", "Robust"])
@pytest.mark.parametrize("entry", [LOGISTIC, POISSON, LINEAR], ids=["logistic", "poisson", "linear"])
def test_glm_equals_the_pooled_fit_however_the_rows_are_divided(entry, errors):
    frame, entry = patients(), entry | {"errors": errors, "sites": "Pooled"}
    for site in (frame.site, frame.ill, np.minimum(frame.index, 5)):
        result = run(frame.assign(site=site), **entry)
        assert_agrees(result, frame, entry)
        is_confounded = entry["outcome"] == "ill" and np.array_equal(site, frame.ill)
        assert (result.rows, result.rows_left_out, list(reasons(result))) == (900, 0, ["SitesConfound"] * is_confounded)
    drug = result.terms[2]
    assert (drug.name, drug.column, drug.value, drug.reference) == ("arm=drug", "arm", "drug", "placebo")
    ratios = [None] * 3 if entry["family"] == "Gaussian" else np.exp([drug.estimate, drug.lower, drug.upper]).tolist()
    assert [drug.ratio, drug.ratio_lower, drug.ratio_upper] == pytest.approx(ratios)


@pytest.mark.parametrize("days", [1, 100])
def test_cox_equals_the_fit_with_sites_as_strata(days):
    frame = patients()
    frame["time"] = np.ceil(frame.time / days)
    frame.loc[:2, ["site", "died"]] = [[7, 0], [7, 0], [8, 1]]
    result = run(frame, **COX)
    assert_agrees(result, frame, COX)
    assert (result.events, result.problems) == (frame.died.sum(), [])


@MODELS
def test_the_question_holds_all_state(entry):
    assert run(patients(), restarts=True, **entry) == run(patients(), **entry)


@MODELS
def test_units_do_not_matter(entry):
    frame = patients()
    usual = run(frame, **entry).terms
    moved = run(frame.assign(age=1.7e9 + frame.age, dose=frame.dose * 1e-9), **entry).terms
    for one, other in zip(usual[-5:], moved[-5:], strict=True):
        factor = 1e-9 if one.name == "dose" else 1
        assert other.estimate * factor == pytest.approx(one.estimate, rel=1e-6)
        assert other.standard_error * factor == pytest.approx(one.standard_error, rel=1e-6)


@MODELS
@pytest.mark.parametrize(("missing", "shown"), [(30, 30), (3, None)])
def test_incomplete_rows_are_left_out_and_reported(entry, missing, shown):
    frame = patients()
    frame.loc[: missing - 2, "age"] = np.nan
    frame.loc[100, "stage"] = np.nan
    result = run(frame, **entry)
    assert_agrees(result, frame.dropna(), entry)
    assert (result.rows, result.rows_left_out, reasons(result)) == (900 - missing, shown, {"RowsLeftOut": []})
    assert result.problems[0].message.startswith("left out 30 of" if shown else "left out fewer than 11 rows")


@MODELS
def test_collinear_terms_are_named_and_the_rest_is_fitted(entry):
    frame = patients()
    frame = frame.assign(months=12 * frame.age + frame.dose, constant=0.1)
    result = run(frame, **entry | {"terms": [*TERMS, "months", "constant"]})
    assert reasons(result) == {"Collinear": ["months", "constant"]}
    assert_agrees(result, frame, entry)


def test_cox_names_a_term_that_is_constant_within_each_site():
    frame = patients()
    assert reasons(run(frame.assign(beds=frame.site * 0.7), **COX | {"terms": ["beds", "age"]})) == {
        "Collinear": ["beds"]
    }


def test_a_value_that_is_left_out_does_not_become_the_reference():
    frame = patients()
    frame["site"] = 1 * (frame.stage == "I")
    result = run(frame, **COX)
    assert reasons(result) == {"Collinear": ["stage=II", "stage=III"]}
    assert [term.name for term in result.terms if term.estimate is None] == ["stage=II", "stage=III"]
    frame["advanced"] = 1.0 * (frame.stage != "I")
    result = run(frame, **LOGISTIC | {"terms": ["advanced", "stage", "age"]})
    assert reasons(result)["Collinear"] == ["advanced", "stage=II", "stage=III"]
    frame["early"] = 1 - frame.advanced
    assert "Intercept" in reasons(run(frame, **LOGISTIC | {"terms": ["early", "stage"]}))["Collinear"]


def test_the_terms_that_take_over_the_effect_of_a_collinear_column_are_named():
    frame = patients()
    frame = frame.assign(
        site=1 * (frame.stage == "I"), low=1.0 * (frame.stage == "II"), high=1.0 * (frame.stage == "III")
    )
    (problem,) = run(frame, **COX | {"terms": ["age", "low", "high"]}).problems
    assert (problem.terms, "the estimates of 'low' include" in problem.message) == (["high"], True)


@pytest.mark.parametrize("values", [None, ["No", "Yes"]])
def test_a_poisson_model_of_a_binary_outcome_has_risk_ratios(values):
    frame = patients()
    risks = frame.groupby("arm", observed=True).ill.mean()
    frame["ill"] = pd.Categorical.from_codes(frame.ill.astype(int), values) if values else frame.ill
    entry = LOGISTIC | {"family": "Poisson", "errors": "Robust", "terms": ["arm"]}
    result = run(frame, **entry)
    assert (result.ratio_name, result.event_reference, result.event_value) == ("Risk ratio", *(values or "01"))
    assert result.terms[1].ratio == pytest.approx(risks["drug"] / risks["placebo"])
    assert run(frame, **entry, exposure="days").ratio_name == "Rate ratio"
    assert run(frame, **entry | {"outcome": "falls"}).ratio_name == "Rate ratio"


@pytest.mark.parametrize("fewest", [0, 1])
def test_poisson_has_the_sum_of_its_events_also_if_few_rows_have_none(fewest):
    frame = patients()
    frame.loc[5:, "falls"] += fewest
    frame.loc[:4, "falls"] = 0
    result = run(frame, min_sites=3, **POISSON)
    assert (result.event_sum, result.exposure_sum) == pytest.approx((frame.falls.sum(), frame.days.sum()))
    assert (result.event_value, result.terms[2].events) == (None, frame.falls[frame.arm == "drug"].sum())
    heading, titles, *_ = analyses_lines({"it": result})
    assert (f" {frame.falls.sum():.0f} events" in heading, titles.split()[-2:]) == (True, ["rows", "events"])


def test_a_result_says_which_value_is_the_event():
    result = run(patients(), **LOGISTIC | {"outcome": "arm", "terms": ["age"]})
    assert "outcome arm = drug against placebo" in next(analyses_lines({"it": result}))


def test_a_large_model_only_withholds_the_counts_of_the_column_with_few_events():
    frame, random = patients(), np.random.default_rng(0)
    frame[list("abcd")] = random.normal(size=(900, 4))
    frame.loc[frame.query("stage == 'III'").index[3:], "ill"] = 0.0
    result = run(frame, **LOGISTIC | {"terms": [*TERMS, *"abcd"]})
    assert reasons(result) == {"CountsWithheld": ["stage"]}
    assert [term.name for term in result.terms if term.rows and not term.counts_rounded] == ["arm=drug"]
    (third,) = (term for term in result.terms if term.value == "III")
    assert (third.rows, third.events) == (5 * round((frame.stage == "III").sum() / 5), None)


@pytest.mark.parametrize("entry", [LOGISTIC, POISSON, COX], ids=["logistic", "poisson", "cox"])
@pytest.mark.parametrize("unit", [1, 1e6])
def test_a_group_without_events_is_named_and_the_other_terms_are_right(entry, unit):
    frame = patients()
    frame["rare"] = unit * (frame.index < 12)
    frame.loc[:11, ["ill", "falls", "died"]] = 0.0
    result = run(frame, **entry | {"terms": [*TERMS, "rare"]})
    assert reasons(result) == {"Separation": ["rare"], "CountsWithheld": ["arm", "stage"]}
    assert_agrees(result, frame[12:], entry)


def test_complete_separation_leaves_no_estimate():
    frame = patients()
    result = run(frame.assign(ill=1.0 * (frame.age > 60)), **LOGISTIC)
    assert "age" in reasons(result)["Separation"]
    assert [term.estimate for term in result.terms] == [None] * 6


def test_nearly_collinear_terms_are_not_taken_for_separation():
    frame = patients()
    frame["twin"] = frame.age + np.random.default_rng(1).normal(0, 0.005, 900)
    result = run(frame, **LOGISTIC | {"terms": [*TERMS, "twin"]})
    expected, _ = pooled(frame, LOGISTIC | {"terms": [*TERMS, "twin"]})
    assert result.problems == []
    assert result.terms[-1].estimate == pytest.approx(expected.iloc[:, 0]["twin"], rel=1e-6)


def test_no_convergence_gives_no_estimates(monkeypatch):
    frame = patients()
    ordered = run(frame.assign(age=-frame.time - frame.index / 1e3, time=frame.time + frame.index / 1e3), **COX)
    assert reasons(ordered).keys() & {"NoConvergence", "Separation"}
    assert all(term.estimate is None for term in ordered.terms[:1])
    monkeypatch.setattr(newton, "MAX_ITERATIONS", 2)
    result = run(frame, **LOGISTIC)
    assert (reasons(result), result.terms) == ({"NoConvergence": []}, [])


def test_a_step_that_overflows_is_halved():
    frame, log = patients(20_000), []
    frame["rare"] = 1.0 * (frame.index < 12)
    frame.loc[:11, "falls"] = 5000.0 + np.arange(12)
    entry = POISSON | {"terms": ["rare"], "errors": "Robust"}
    result = run(frame, log=log, **entry)
    rates = frame.groupby("rare").falls.sum() / frame.groupby("rare").days.sum()
    assert any(totals.get("overflow") for _, totals in log)
    assert result.terms[1].ratio == pytest.approx(rates[1] / rates[0])


@pytest.mark.parametrize("seed", range(5))
def test_a_correct_model_of_death_rates_has_no_warning(seed):
    random = np.random.default_rng(seed)
    frame = patients(600, seed)
    death = random.exponential(800 * np.exp(0.3 * frame.arm.cat.codes.to_numpy(float)))
    end = random.uniform(300, 1100, 600)
    frame = frame.assign(time=np.ceil(np.minimum(death, end)), died=1.0 * (death <= end))
    assert reasons(run(frame, type="Glm", family="Poisson", outcome="died", exposure="time", terms=["arm"])) == {}


def test_overdispersion_is_named_unless_errors_are_robust():
    frame = patients()
    frame["falls"] *= 3
    assert reasons(run(frame, **POISSON)) == {"Overdispersion": []}
    assert reasons(run(frame, **POISSON, errors="Robust")) == {}


@pytest.mark.parametrize("entry", [LOGISTIC, COX], ids=["logistic", "cox"])
@pytest.mark.parametrize(("events", "shown", "is_fitted"), [(0, 0, False), (7, None, False), (40, 40, True)])
def test_few_events_are_named(entry, events, shown, is_fitted):
    frame = patients()
    frame["ill"] = frame["died"] = 1.0 * (frame.index < events)
    result = run(frame, **entry)
    expected = {"TooFewEvents": []} | ({"CountsWithheld": ["arm", "stage"]} if is_fitted else {})
    expected |= {"HazardsNotTested": ["stage"]} if is_fitted and entry is COX else {}
    assert (reasons(result), result.events, bool(result.terms)) == (expected, shown, is_fitted)


@pytest.mark.parametrize(("rows", "shown"), [(5, None), (15, 15)])
def test_few_rows_are_named(rows, shown):
    result = run(patients(rows), **LINEAR)
    assert (reasons(result), result.rows, result.terms) == ({"TooFewRows": []}, shown, [])


@MODELS
@pytest.mark.parametrize("codes", [(0, 1), (2, 1), pd.Categorical(["usual", "rare"])], ids=["0-1", "2-1", "category"])
def test_a_rare_value_in_an_interaction_ends_the_analysis_before_a_question_could_show_it(entry, codes):
    frame, log = patients(), []
    frame["rare"] = pd.Series(codes).take(1 * (frame.index < 3)).array
    result = run(frame, log=log, **entry | {"terms": ["age", "rare", "age:rare"]})
    assert (reasons(result), result.terms, len(log)) == ({"SmallGroup": ["rare"]}, [], 1)


def test_a_single_category_does_not_show_a_small_cell_of_its_cross_table():
    frame = patients()
    frame.loc[frame.query("arm == 'drug'").index, "ill"] = 0.0
    frame.loc[frame.query("arm == 'drug'").index[:2], "ill"] = 1.0
    assert reasons(run(frame, **LOGISTIC | {"terms": ["arm"]})) == {"TooFewEvents": ["arm"]}
    assert run(frame, min_count=2, **LOGISTIC | {"terms": ["arm"]}).terms[1].ratio < 0.01


@pytest.mark.parametrize("family", ["Binomial", "Poisson", "Gaussian"])
@pytest.mark.parametrize("rare", [0.0, 1.0])
def test_risk_ratios_and_risk_differences_do_not_show_a_small_cell(family, rare):
    frame, entry = patients(), LOGISTIC | {"family": family, "terms": ["arm"]}
    assert run(frame, **entry).terms
    treated = frame.query("arm == 'drug'").index
    frame.loc[treated, "ill"] = np.where(np.arange(len(treated)) < 2, rare, 1 - rare)
    result = run(frame, **entry)
    assert (reasons(result), result.terms) == ({"TooFewEvents": ["arm"]}, [])


@pytest.mark.parametrize(
    ("kept", "message"),
    [
        ("index < 5", "fewer than 11 rows that it can use"),
        ("index < 15", "fewer than 18 usable rows"),
        ("ill == 0 or index < 9", "fewer than 11 rows with one of the outcomes"),
        ("stage != 'III' or index < 20", "fewer than 11 rows with a value of 'stage'"),
    ],
)
def test_without_masks_a_site_refuses_to_send_the_sums_of_few_rows(kept, message):
    frame = pd.concat([patients().assign(site=0), patients(seed=1).assign(site=1).query(kept)])
    assert reasons(run(frame, **LOGISTIC)).keys() <= {"SitesConfound"}
    with pytest.raises(AnalysisError, match=f"{message}.*secureAggregation"):
        run(frame, masked=False, **LOGISTIC)


def test_a_person_with_several_rows_is_refused():
    frame = patients()
    analysis = analysis_of(frame, **LOGISTIC)
    rows = rows_of(frame, analysis.columns)
    analysis.check(Rows(rows.columns, rows.held_out, np.arange(900)), 11)
    with pytest.raises(AnalysisError, match="a person has several rows"):
        analysis.check(Rows(rows.columns, rows.held_out, np.arange(900) // 2), 11)


@pytest.mark.parametrize(
    ("entry", "column", "value", "message"),
    [
        (LOGISTIC, "ill", 2, "other values than 0 and 1"),
        (COX, "died", 2, "other values than 0 and 1"),
        (COX, "time", -1, "negative values"),
        (POISSON, "falls", -1, "negative values"),
        (POISSON, "days", 0, "values that are not above 0"),
        (LINEAR, "age", 1e30, "values beyond"),
    ],
)
def test_impossible_values_are_refused(entry, column, value, message):
    frame = patients()
    frame.loc[0, column] = value
    with pytest.raises(AnalysisError, match=f"column '{column}' has {message}"):
        run(frame, **entry)


@pytest.mark.parametrize(
    "wrong", [{"beta": np.zeros(2)}, {"beta": np.full(6, np.nan)}, {"scale": np.zeros(6)}, {"centre": 0}]
)
def test_a_site_validates_the_question(wrong):
    analysis = analysis_of(patients(), **LOGISTIC)
    question = Question(beta=np.zeros(6), centre=np.zeros(6), scale=np.ones(6)).replace(**wrong)
    with pytest.raises(AnalysisError, match=f"the question needs '{next(iter(wrong))}'"):
        analysis.contribute(rows_of(patients(), analysis.columns), question)


@pytest.mark.parametrize("freedom", [1, 2, 5, 30, 199, 10_000, 10_000_000])
def test_distributions_equal_those_of_scipy(freedom):
    assert distributions.critical_value(freedom) == pytest.approx(stats.t.ppf(0.975, freedom), rel=1e-7)
    for statistic in (0, 1e-9, 0.3, 1.7, 1.8, 4, 30):
        assert distributions.two_sided_p(-statistic, freedom) == pytest.approx(
            2 * stats.t.sf(statistic, freedom), rel=1e-6, abs=0
        )
        if freedom < 200:
            value = statistic * freedom
            assert distributions.chi_square_p(value, freedom) == pytest.approx(
                stats.chi2.sf(value, freedom), rel=1e-9, abs=1e-300
            )
