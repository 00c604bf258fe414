"""Models with values that few rows or no rows have, against the libraries on the pooled rows."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf
from scipy.optimize import minimize
from statsmodels.duration.hazard_regression import PHReg
from statsmodels.stats.meta_analysis import combine_effects

from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.fit import Fitter
from metisfl_driver.display.analyses import analyses_lines
from tests.support.analyses_in_memory import analysis_of, patients, reasons, rows_of, run
from tests.unit.analyses.regressions import COX, LINEAR, LOGISTIC, MODELS, pooled

pytestmark = pytest.mark.extended


def with_kind(values, rare=6):
    """The first rows have the rare value, and are all at one site."""
    frame = patients()
    frame["kind"] = pd.Categorical(np.where(frame.index < rare, "rare", np.where(frame.index % 2, "a", "b")), values)
    frame.loc[: rare - 1, "site"] = 0
    return frame.assign(b=1.0 * (frame.kind == "b"), rare=1.0 * (frame.kind == "rare"))


def estimates(result):
    return np.array([(term.estimate, term.standard_error) for term in result.terms if term.estimate is not None])


@MODELS
@pytest.mark.parametrize("values", [["a", "b", "rare"], ["rare", "a", "b"], ["none", "a", "b", "rare"]])
def test_a_rare_value_costs_only_its_own_coefficient(entry, values):
    frame = with_kind(values)
    result = run(frame, min_sites=3, **entry | {"terms": ["age", "kind"]}, heterogeneity=True)
    expected, _ = pooled(frame, entry | {"terms": ["age", "b", "rare"]})
    np.testing.assert_allclose(estimates(result), expected.drop("rare").iloc[:, :2], rtol=1e-5)
    (rare,) = (term for term in result.terms if term.value == "rare")
    assert (rare.reference, rare.ratio, rare.p, rare.rows, rare.events) == ("a", None, None, None, None)
    assert reasons(result) == {"SmallGroup": ["kind=rare"], "CountsWithheld": ["kind"]}
    assert [(each.term, each.sites) for each in result.heterogeneity] == [("age", 4), ("kind=b", 4)]
    assert len(result.proportional_hazards) == (3 if entry is COX else 0)
    assert "predictor" not in result.model_dump()


@pytest.mark.parametrize("entry", [LOGISTIC, COX, COX | {"baseline": {"cuts": ["100"]}}, COX | {"errors": "Clustered"}])
@pytest.mark.parametrize("values", [["a", "b", "rare"], ["rare", "a", "b"]])
def test_a_result_does_not_say_that_a_rare_value_has_no_events(entry, values):
    frame, entry = with_kind(values).assign(person=np.arange(900)), entry | {"terms": ["age", "kind"]}
    frame.loc[:5, ["ill", "died"]] = 0.0
    result, without = run(frame, min_sites=3, **entry), run(frame[6:], **entry)
    assert "Separation" not in reasons(result)
    np.testing.assert_allclose(estimates(result), estimates(without), rtol=1e-4)
    assert [each.p for each in result.proportional_hazards] == pytest.approx(
        [each.p for each in without.proportional_hazards], abs=0.05
    )


@pytest.mark.parametrize(("usual", "hidden"), [(0, ["rare"]), (2, ["Intercept", "rare"])])
def test_a_numeric_column_can_have_a_rare_code(usual, hidden):
    frame, entry = patients(), LINEAR | {"terms": ["age", "rare"]}
    frame["rare"] = np.where(frame.index < 2, 1.0, usual)
    result = run(frame, min_sites=3, **entry)
    assert reasons(result) == {"SmallGroup": hidden}
    np.testing.assert_allclose(estimates(result), pooled(frame, entry)[0].drop(hidden).iloc[:, :2])


def test_a_rare_value_lifts_no_rule_from_the_other_terms():
    frame = with_kind(["a", "b", "rare"], 10)
    for own, reason in ((frame.index < 12, "FewRowsDominate"), ((frame.site < 2) & (frame.index % 3 == 0), "FewSites")):
        result = run(frame.assign(own=1.0 * own), min_sites=3, **LINEAR | {"terms": ["kind", "own"]})
        assert (result.terms, "own" in reasons(result)[reason]) == ([], True)
    assert run(frame, **LINEAR | {"terms": ["kind", "age", "kind:age"]}).terms == []


def test_weights_use_the_hidden_coefficient():
    frame = with_kind(["rare", "a", "b"])
    model = LOGISTIC | {"terms": ["age", "kind"]}
    result = run(frame, **LINEAR | {"terms": ["ill"]}, weights={"from": "propensity"}, propensity=model)
    risk = smf.logit("ill ~ age + kind", frame).fit(disp=False).predict()
    expected = smf.wls("pressure ~ ill", frame, weights=1 / np.where(frame.ill, risk, 1 - risk)).fit()
    assert estimates(result)[:, 0] == pytest.approx(list(expected.params))


@MODELS
@pytest.mark.parametrize("terms", [["stage"], ["stage", "arm", "stage:arm"]])
def test_a_subgroup_without_the_first_value_has_the_next_one_as_its_reference(entry, terms):
    frame, entry = patients().query("stage != 'I'"), entry | {"terms": terms}
    result = run(frame, min_sites=3, **entry)
    declared = run(frame.assign(stage=frame.stage.cat.remove_unused_categories()), min_sites=3, **entry)
    assert [term.model_dump() for term in result.terms] == [pytest.approx(term.model_dump()) for term in declared.terms]
    assert reasons(result) == reasons(declared)


@MODELS
@pytest.mark.parametrize("arm", ["placebo", "drug"])
def test_a_subgroup_with_a_constant_term_keeps_its_other_terms(entry, arm):
    frame = patients().query(f"arm == '{arm}'")
    result = run(frame, min_sites=3, **entry | {"terms": ["arm", "age"]})
    assert reasons(result) == {"Collinear": ["arm=drug"]}
    np.testing.assert_allclose(estimates(result), pooled(frame, entry | {"terms": ["age"]})[0].iloc[:, :2], rtol=1e-5)


def test_heterogeneity_includes_the_sites_with_few_events():
    events = np.array([(30, 27), (31, 25), (29, 26), (32, 24), (33, 8), (30, 7)])
    rows = [(site, arm, index < count) for (site, arm), count in np.ndenumerate(events) for index in range(150)]
    frame = pd.DataFrame(rows, columns=["site", "arm", "ill"])
    (found,) = run(frame, min_sites=3, **LOGISTIC | {"terms": ["arm"]}, heterogeneity=True).heterogeneity
    own, variances = np.diff(np.log(events / (150 - events)))[:, 0], (1 / events + 1 / (150 - events)).sum(axis=1)
    expected = combine_effects(own, variances, method_re="dl")
    assert (found.sites, found.estimate, found.i_squared) == pytest.approx(
        (6, expected.mean_effect_re, 100 * expected.i2)
    )
    assert (round(found.ratio, 2), round(found.i_squared)) == (0.54, 72)


def trial_with(events, size=100):
    """`events` has the shape (sites, arms). All rows without an event are followed to the end."""
    rows = [(site, arm, index < count) for (site, arm), count in np.ndenumerate(events) for index in range(size)]
    frame = pd.DataFrame(rows, columns=["site", "arm", "ill"])
    return frame.assign(died=frame.ill, time=np.where(frame.ill, 1 + frame.index % size, size))


WITH_EMPTY_ARMS = np.array([(20, 17), (21, 15), (19, 0), (0, 4), (22, 0)])


@pytest.mark.parametrize("errors", ["Model", "Robust"])
def test_heterogeneity_adds_one_half_to_the_cells_of_a_site_with_an_arm_without_events(errors):
    entry = LOGISTIC | {"terms": ["arm"], "errors": errors}
    result = run(trial_with(WITH_EMPTY_ARMS), min_sites=3, **entry, heterogeneity=True)
    half = 0.5 * (WITH_EMPTY_ARMS == 0).any(axis=1, keepdims=True)
    risks = (WITH_EMPTY_ARMS + half) / (100 + 2 * half)
    own, variances = np.diff(np.log(risks / (1 - risks)))[:, 0], (1 / (100 * risks * (1 - risks))).sum(axis=1)
    expected = combine_effects(own, variances, method_re="dl")
    (found,) = result.heterogeneity
    assert (found.sites, found.estimate, found.q) == pytest.approx((5, expected.mean_effect_re, expected.q), rel=1e-3)
    assert "SitesWithoutEstimate" not in reasons(result)


def test_a_hazard_ratio_of_an_arm_without_events_maximises_the_penalised_likelihood():
    own = trial_with(np.array([(15, 0)]))
    model = PHReg(own.time, 1.0 * own[["arm"]], own.died)
    best = minimize(lambda b: -model.loglike(b) - np.log(-model.hessian(b)[0, 0]) / 2, [-1.0]).x
    analysis = analysis_of(own, **COX | {"terms": ["arm"]})
    coding = Coding(analysis.model.design, {}, has_intercept=False)
    found = Fitter(analysis.model).alone(rows_of(own, analysis.columns), coding).values
    assert found[:, 0] == pytest.approx([best[0], (-model.hessian(best)[0, 0]) ** -0.5], rel=1e-3)


@pytest.mark.parametrize(
    "entry",
    [
        COX,
        COX | {"baseline": {"cuts": ["100"]}},
        LOGISTIC | {"sites": "Intercepts"},
        LOGISTIC | {"family": "Poisson", "errors": "Robust", "sites": "Pooled"},
        COX | {"weights": {"from": "propensity"}, "propensity": LOGISTIC | {"outcome": "arm", "terms": ["age"]}},
    ],
)
def test_each_kind_of_model_compares_a_site_with_an_arm_without_events(entry):
    frame = patients()
    frame.loc[(frame.site == 0) & (frame.arm == "drug"), ["ill", "died"]] = 0.0
    arm, age = run(frame, min_sites=3, **entry | {"terms": ["arm", "age"]}, heterogeneity=True).heterogeneity
    assert (arm.sites, age.sites) == (4, 4)
    assert arm.i_squared > 50


@pytest.mark.parametrize(
    "entry", [{"type": "Table", "columns": ["age"]}, {"type": "KaplanMeier", "time": "time", "event": "died"}]
)
def test_the_total_beside_a_small_group_is_rounded(entry):
    frame = with_kind(["a", "b", "rare"])[:-2]
    result = run(frame, min_sites=3, by="kind", **entry)
    assert (result.rows, result.rounded_rows) == (None, 900)
    assert "≈900 rows" in "".join(analyses_lines({"it": result}))
    frame = frame.assign(site=frame.site.where(frame.kind != "b", 0))
    assert run(frame, min_sites=3, by="kind", **entry).rounded_rows is None
