"""Interactions, splines, site intercepts, heterogeneity, clusters, weights and shared baselines, against statsmodels
and lifelines on the pooled rows."""

import numpy as np
import pandas as pd
import pytest
from lifelines import CoxPHFitter, KaplanMeierFitter
from statsmodels.stats.meta_analysis import combine_effects

from metisfl.extensions.analysis import AnalysisError
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.studies import problems
from metisfl_driver.display.analyses import analyses_lines
from metisfl_reports.result_files.tables import tables_of
from tests.support.analyses_in_memory import analysis_of, patients, reasons, run, table_of
from tests.unit.analyses.cohorts import GLM, PROPENSITY, assert_terms, cohort, glm, weights_of

pytestmark = pytest.mark.extended

COX = {"type": "Cox", "time": "time", "event": "died"}
WEIGHTED = {"weights": {"from": "propensity"}, "propensity": PROPENSITY}
FAMILIES = pytest.mark.parametrize("family", GLM)


def test_interactions_are_products_of_their_terms():
    frame = cohort()
    result = run(frame, min_sites=3, **GLM["Binomial"], terms=["arm", "stage", "arm:stage", "age", "age : arm"])
    fit = glm(frame, "Binomial", "arm * stage + age * arm")
    assert [term.name for term in result.terms[4:]] == [
        "arm=drug:stage=II",
        "arm=drug:stage=III",
        "age",
        "age:arm=drug",
    ]
    assert_terms(result, fit.params, fit.bse)


def test_a_spline_spans_the_natural_cubic_splines_of_its_knots():
    frame = cohort()
    result = run(frame, **GLM["Gaussian"], terms=["dose", "spline(age, 45, 55, 65, 75)"])
    fit = glm(frame, "Gaussian", "dose + cr(age, knots=[55, 65], lower_bound=45, upper_bound=75, constraints='center')")
    assert (result.deviance, result.terms[1].estimate) == pytest.approx((fit.ssr, fit.params["dose"]))


def test_a_declared_name_is_never_parsed_and_can_stand_in_backticks():
    frame = cohort().rename(columns={"dose": "a:b"})
    result = run(frame, **GLM["Gaussian"], terms=["a:b", "age", "`a:b`:age"])
    assert [term.column for term in result.terms] == [None, "a:b", "age", None]


@FAMILIES
@pytest.mark.parametrize("errors", ["Model", "Robust", "Clustered"])
def test_site_intercepts_equal_a_term_for_the_site(family, errors):
    frame, options = cohort(), {"cov_type": "HC0"} if errors == "Robust" else {}
    if errors == "Clustered":
        frame["person"] = 1000 * frame.site + frame.index // 12
        options = {"cov_type": "cluster", "cov_kwds": {"groups": frame.person, "use_correction": False}}
    entry = GLM[family] | {"terms": ["arm", "age"], "sites": "Intercepts", "errors": errors}
    result, fit = run(frame, min_sites=3, restarts=True, **entry), glm(frame, family, "C(site) + arm + age", **options)
    assert_terms(result, fit.params, fit.bse)
    assert result.log_likelihood == pytest.approx(fit.llf)
    assert run(frame, masked=False, **entry).terms[0].estimate == pytest.approx(result.terms[0].estimate)


def test_a_site_with_one_outcome_adds_nothing_and_hides_no_other_site():
    frame, entry = cohort(), GLM["Binomial"] | {"terms": ["arm", "age"], "sites": "Intercepts"}
    frame.loc[frame.site == 0, "ill"] = 1.0
    fit = glm(frame[frame.site > 0], "Binomial", "C(site) + arm + age")
    assert_terms(run(frame, min_sites=3, **entry), fit.params, fit.bse)
    frame.loc[frame.site == 1, "ill"] = 0.0
    assert reasons(run(frame, min_sites=3, **entry)).keys() == {"FewSites"}


def test_the_events_of_a_site_without_other_rows_do_not_hide_a_few_events():
    frame, entry = cohort(), GLM["Binomial"] | {"terms": ["age", "dose"], "sites": "Intercepts"}
    frame["ill"] = 1.0 * ((frame.site == 0) | ~frame.site.duplicated())
    result = run(frame, min_sites=3, **entry)
    assert (result.terms, reasons(result)) == ([], {"TooFewEvents": []})
    result = run(frame, min_count=1, **entry)
    assert (len(result.terms), reasons(result)) == (2, {"TooFewEvents": []})


@FAMILIES
def test_a_term_that_is_constant_at_each_site_has_no_estimate_beside_intercepts(family):
    frame = cohort().assign(beds=lambda each: 100.1 * each.site)
    result = run(frame, **GLM[family], terms=["beds", "age"], sites="Intercepts")
    assert reasons(result)["Collinear"] == ["beds"]


@FAMILIES
def test_a_pooled_model_says_when_the_sites_confound_it(family):
    frame, entry = cohort(), GLM[family] | {"terms": ["age", "stage", "dose"]}
    assert "SitesConfound" not in reasons(run(frame, **entry))
    frame.loc[frame.site == 3, ["ill", "falls", "pressure"]] = [1, 3, 150]
    undecided, pooled = run(frame, **entry), run(frame, **entry, sites="Pooled")
    assert "age" in reasons(undecided)["SitesConfound"]
    assert reasons(pooled)["SitesConfound"] == reasons(undecided)["SitesConfound"]
    assert (undecided.terms, undecided.deviance, pooled.has_estimates) == ([], None, True)
    assert run(frame, **entry, sites="Intercepts").has_estimates


def test_a_term_that_is_constant_at_each_site_is_confounded_if_the_sites_differ():
    frame = cohort(sites=6).assign(teaching=lambda each: each.site % 2)
    entry = GLM["Gaussian"] | {"terms": ["teaching", "age", "stage", "dose"], "sites": "Pooled"}
    assert "SitesConfound" not in reasons(run(frame, min_sites=3, **entry))
    frame.loc[frame.site == 3, "pressure"] += 20
    assert "teaching" in reasons(run(frame, min_sites=3, **entry))["SitesConfound"]
    # Site intercepts would not move its estimate but remove it, so the study has nothing to choose.
    alone = run(frame, min_sites=3, **GLM["Gaussian"], terms=["teaching"])
    assert (reasons(alone)["SitesConfound"], alone.has_estimates) == (["teaching"], True)


def test_under_masks_a_pooled_model_has_no_sums_within_the_only_site_at_which_a_term_varies():
    frame, entry, log = cohort(sites=7), GLM["Gaussian"] | {"terms": ["drug", "age"]}, []
    frame["drug"] = frame.drug.where(frame.site == 0, frame.site % 2)
    frame.loc[frame.site == 3, "pressure"] += 20
    (problem,) = run(frame, min_sites=3, log=log, **entry).problems
    assert (problem.reason, problem.terms) == ("SitesConfound", [])
    assert not any("within_score" in totals for _, totals in log)
    assert "drug" in reasons(run(frame, min_sites=3, consenting=[0], **entry))["SitesConfound"]


@pytest.mark.parametrize("entry", [GLM["Binomial"], GLM["Gaussian"], COX], ids=["logistic", "linear", "cox"])
def test_heterogeneity_is_that_of_the_sites_own_fits(entry):
    frame, entry = cohort(), entry | {"terms": ["dose", "age"]}
    frame.loc[frame.site == 0, "dose"] *= -1
    frame.loc[frame.site == 1, "dose"] /= 5
    own = [run(part, **entry).terms[-2] for _, part in frame.groupby("site")]
    expected = combine_effects(*np.array([(each.estimate, each.standard_error**2) for each in own]).T, method_re="dl")
    result = run(frame, min_sites=3, restarts=True, **entry, heterogeneity=True)
    found = result.heterogeneity[0]
    assert (found.sites, found.q, found.i_squared / 100) == pytest.approx((4, expected.q, expected.i2))
    assert (found.tau_squared, found.estimate) == pytest.approx((expected.tau2, expected.mean_effect_re))
    assert found.standard_error == pytest.approx(expected.sd_eff_w_re)
    assert "I²" in "".join(analyses_lines({"it": result}))
    assert ("Firth's estimate" in "".join(analyses_lines({"it": result}))) == (entry.get("family") != "Gaussian")
    assert tables_of({"it": result})["it_heterogeneity"][0]["iSquared"] == found.i_squared


def test_heterogeneity_leaves_out_an_estimate_that_includes_the_effect_of_another_term():
    frame = cohort().assign(smokes=lambda each: each.drug.where(each.site == 0, each.index % 2))
    frame["pressure"] += 20 * frame.smokes
    result = run(frame, **GLM["Gaussian"], terms=["drug", "smokes", "age"], heterogeneity=True)
    assert [each.sites for each in result.heterogeneity] == [3, 3, 4]
    assert reasons(result)["SitesWithoutEstimate"] == ["drug", "smokes"]


def test_under_masks_the_estimates_of_three_sites_are_not_summed_without_consent():
    frame, entry, log = cohort(), GLM["Binomial"] | {"terms": ["age"], "heterogeneity": True, "sites": "Pooled"}, []
    frame.loc[frame.site == 0, "ill"] = 1.0
    assert {"FewSites", "SitesWithoutEstimate"} <= reasons(run(frame, min_sites=3, log=log, **entry)).keys()
    assert not any("fixed" in totals for _, totals in log)
    assert run(frame, min_sites=3, consenting=range(4), **entry).heterogeneity[0].sites == 3


@pytest.mark.parametrize("errors", ["Robust", "Clustered"])
def test_heterogeneity_says_when_a_site_is_too_small_for_its_own_robust_errors(errors):
    frame = cohort().assign(person=lambda each: each.index)
    entry = GLM["Gaussian"] | {"terms": ["drug"], "errors": errors, "heterogeneity": True}
    assert "SmallSample" not in reasons(run(frame, **entry))
    assert "SmallSample" in reasons(run(frame[(frame.site > 0) | (frame.index < 80)], min_count=1, **entry))


def _cox(frame, **options):
    columns = ["drug", "age", "time", "died", "site", *(options[each] for each in options if each.endswith("_col"))]
    precise = {"precision": 1e-12, "r_precision": 1e-16}
    return CoxPHFitter().fit(frame[columns], "time", "died", strata=["site"], fit_options=precise, **options)


def test_cox_with_clusters_and_with_weights():
    frame = cohort(500)
    fit = _cox(frame.assign(w=weights_of(frame)), weights_col="w", robust=True)
    assert_terms(run(frame, **COX, terms=["arm", "age"], **WEIGHTED), fit.params_, fit.standard_errors_)
    frame["person"] = 1000 * frame.site + frame.index // 12
    fit = _cox(frame, cluster_col="person")
    assert_terms(run(frame, **COX, terms=["arm", "age"], errors="Clustered"), fit.params_, fit.standard_errors_)


@pytest.mark.parametrize("options", [{}, {"errors": "Robust"}, {"baseline": {"cuts": ["50", "150", "300"]}}])
def test_the_test_of_proportional_hazards_finds_an_effect_that_changes(options):
    frame, entry = patients(1200), COX | {"terms": ["arm", "stage", "age", "dose"]} | options
    assert "NotProportional" not in reasons(run(frame, **entry))
    frame["time"] = frame.time.where(frame.arm == "drug", np.sqrt(frame.time * 150))
    result = run(frame, **entry)
    assert "arm" in reasons(result)["NotProportional"]
    assert [test.degrees_of_freedom for test in result.proportional_hazards] == [1, 2, 1, 1, 5]
    assert "proportional hazards" in "".join(analyses_lines({"it": result}))
    assert len(tables_of({"it": result})["it_tests"]) == 5


def test_a_term_of_a_few_events_has_no_test_of_proportional_hazards():
    frame = cohort()
    late = frame.stage == "III"
    frame["died"] = frame.died.where(~late, 1.0 * (late.cumsum() <= 3))
    result = run(frame, **COX, terms=["stage", "age"])
    assert [test.term for test in result.proportional_hazards] == ["stage", "age", None]
    for column in (1.0 * late, pd.Categorical(late)):
        result = run(frame.assign(late=column), **COX, terms=["late", "age"])
        assert [test.term for test in result.proportional_hazards] == ["age", None]
        assert reasons(result)["HazardsNotTested"] == ["late"]


def test_the_test_of_proportional_hazards_is_the_score_test_of_a_trend():
    frame = cohort(300, sites=1)
    result = run(frame, **COX, terms=["age"])
    curve = KaplanMeierFitter().fit(frame.time, frame.died)
    score, information = np.zeros(2), np.zeros((2, 2))
    for _, event in frame[frame.died == 1].iterrows():
        ages, trend = frame.age[frame.time >= event.time], np.array([1, curve.predict(event.time - 1e-9)])
        hazards = np.exp(result.terms[0].estimate * ages)
        mean = np.average(ages, weights=hazards)
        score += trend * (event.age - mean)
        information += np.outer(trend, trend) * np.average((ages - mean) ** 2, weights=hazards)
    assert result.proportional_hazards[-1].chi_square == pytest.approx(
        score @ np.linalg.solve(information, score), 1e-5
    )


@pytest.mark.parametrize("errors", ["Model", "Robust"])
def test_a_shared_baseline_is_a_poisson_model_of_the_pieces(errors):
    frame, edges = patients(), [0, 100, 250, np.inf]
    pieces = pd.concat(
        frame[frame.time > start].assign(
            piece=str(start),
            days=lambda each, start=start, end=end: each.time.clip(upper=end) - start,
            falls=lambda each, end=end: each.died * (each.time <= end),
        )
        for start, end in zip(edges, edges[1:], strict=False)  # noqa: RUF007
    ).reset_index()
    robust = {"cov_type": "cluster", "cov_kwds": {"groups": pieces["index"], "use_correction": False}}
    fit = glm(pieces, "Poisson", "piece + arm + age", **robust if errors == "Robust" else {})
    result = run(frame, min_sites=3, **COX, terms=["arm", "age"], baseline={"cuts": ["100", "250"]}, errors=errors)
    assert_terms(result, fit.params, fit.bse)
    assert "SitesConfound" not in reasons(result)


def test_an_external_control_arm_is_confounded_and_needs_consent_under_masks():
    frame, entry = patients(), COX | {"terms": ["arm", "age"], "baseline": {"cuts": ["100"]}}
    frame["site"] = frame.site.where(frame.arm == "placebo", 4)
    assert reasons(run(frame, min_sites=3, **entry)).keys() == {"FewSites"}
    assert reasons(run(frame, min_sites=3, consenting=[4], **entry))["SitesConfound"] == ["arm"]


@pytest.mark.parametrize("errors", ["Model", "Robust"])
def test_a_shared_baseline_says_when_the_sites_confound_it(errors):
    frame, entry = cohort(), COX | {"terms": ["drug"], "baseline": {"cuts": ["100"]}, "errors": errors}
    frame["drug"] = 1.0 * ((frame.site == 0) | (frame.index % 20 == 0))
    frame.loc[frame.site == 0, "time"] *= 3
    assert reasons(run(frame, min_sites=3, **entry))["SitesConfound"] == ["drug"]


@pytest.mark.parametrize("entry", [GLM["Binomial"], COX | {"baseline": {"cuts": ["100"]}}], ids=["glm", "baseline"])
def test_terms_that_explain_all_differences_between_the_sites_are_confounded(entry):
    frame = cohort().assign(site=lambda each: each.index % 2)
    frame["ward"] = pd.Categorical.from_codes(2 * frame.site + frame.arm.cat.codes, list("abcd"))
    assert reasons(run(frame, **entry, terms=["ward", "age"]))["SitesConfound"] == ["ward=c", "ward=d"]
    assert reasons(run(frame.assign(site=frame.drug), **entry, terms=["drug", "age"]))["SitesConfound"] == ["drug"]


@pytest.mark.parametrize(("term", "errors"), [("arm", "Model"), ("drug", "Model"), ("arm", "Clustered")])
def test_no_sum_has_the_time_of_the_only_person_of_an_arm_in_a_piece(term, errors):
    frame, log = cohort(), []
    late = frame.index[(frame.drug == 1) & (frame.time > 400)]
    if errors == "Clustered":
        frame["person"] = frame.index.where(~frame.index.isin(late), -1)
    else:
        frame.loc[late[1:], "time"] = 399
    result = run(frame, log=log, **COX, terms=[term, "age"], baseline={"cuts": ["400"]}, errors=errors)
    assert (reasons(result), len(log)) == ({"SmallGroup": [term]}, 1)


def test_no_sum_has_the_time_of_the_only_person_of_a_cell_of_two_numbers_in_a_piece():
    frame = cohort().assign(smokes=lambda each: each.index % 2)
    frame.loc[frame.index[(frame.drug * frame.smokes == 1) & (frame.time > 400)][1:], "time"] = 399
    result = run(frame, **COX, terms=["drug", "smokes", "drug:smokes"], baseline={"cuts": ["400"]})
    assert reasons(result) == {"SmallGroup": ["drug:smokes"]}


@pytest.mark.parametrize("kind", [float, "category"])
def test_a_reference_cell_with_one_event_has_no_test_of_proportional_hazards(kind):
    frame = cohort().assign(smokes=lambda each: each.index % 2).astype({"smokes": kind})
    cell = (frame.drug == 0) & (frame.smokes == 0)
    frame["died"] = frame.died.where(~cell, 1.0 * (cell.cumsum() == 1))
    assert "HazardsNotTested" in reasons(run(frame, **COX, terms=["arm", "smokes", "arm:smokes", "age"]))


def test_many_terms_do_not_hide_one_whose_effect_changes():
    frame, names = patients(1200), [f"x{index}" for index in range(50)]
    frame[names] = np.random.default_rng(5).normal(size=(len(frame), len(names)))
    frame["time"] = frame.time.where(frame.arm == "drug", 150 * (frame.time / 150) ** 0.75)
    result = run(frame, min_count=1, **COX, terms=["arm", *names])
    assert result.proportional_hazards[-1].p > 0.01
    assert "arm" in reasons(result)["NotProportional"]


@pytest.mark.parametrize("entry", [GLM["Gaussian"], COX], ids=["linear", "cox"])
def test_clustered_errors_say_when_a_few_persons_have_most_rows(entry):
    frame, entry = cohort().assign(person=lambda each: each.index), entry | {"terms": ["drug"], "errors": "Clustered"}
    assert "SmallSample" not in reasons(run(frame, **entry))
    one_large = frame.assign(person=frame.person.where(frame.site > 0, -1))
    assert reasons(run(one_large, min_count=1, **entry))["SmallSample"] == []
    frame["drug"] = 1.0 * (frame.index < 60)
    few_treated = frame.assign(person=frame.person.where(frame.drug == 0, -1 - frame.site))
    assert reasons(run(few_treated, min_count=1, **entry))["SmallSample"] == ["drug"]


def test_weights_say_when_they_do_not_balance_the_groups_within_the_sites():
    frame, entry = cohort(), COX | {"terms": ["drug"], "weights": {"from": "propensity", "estimand": "Overlap"}}
    assert "SitesConfound" not in reasons(run(frame, **entry, propensity=PROPENSITY))
    frame["drug"] = 1.0 * (frame.index % 5 <= frame.site)
    model = PROPENSITY | {"outcome": "drug", "sites": "Pooled"}
    assert "SitesConfound" in reasons(run(frame, **entry, propensity=model))
    assert "SitesConfound" not in reasons(run(frame, **entry, propensity=model | {"sites": "Intercepts"}))


def test_weighted_curves_say_when_the_sites_treat_differently_although_no_coefficient_moves():
    frame, entry = cohort(), {"type": "KaplanMeier", "time": "time", "event": "died", "by": "arm"} | WEIGHTED
    assert "SitesConfound" not in reasons(run(frame, min_sites=3, **entry))
    frame["arm"] = pd.Categorical.from_codes(1 * (frame.index % 5 <= frame.site), ["placebo", "drug"])
    entry["propensity"] = PROPENSITY | {"terms": ["dose"]}
    assert "SitesConfound" not in reasons(run(frame, min_sites=3, **entry["propensity"]))
    assert "SitesConfound" in reasons(run(frame, min_sites=3, **entry))


def test_under_masks_a_curve_refuses_weights_that_would_show_site_intercepts():
    frame, entry = cohort(), {"type": "KaplanMeier", "time": "time", "event": "died", "by": "arm"} | WEIGHTED
    entry["propensity"] = PROPENSITY | {"sites": "Intercepts"}
    assert run(frame, masked=False, **entry).weighting
    with pytest.raises(AnalysisError, match="weights of single rows"):
        run(frame, **entry)


def test_each_piece_needs_events():
    entry = COX | {"terms": ["age"], "baseline": {"cuts": ["100", "102"]}}
    assert "the piece up to 102 has fewer than 11 events" in run(patients(), **entry).problems[0].message
    with pytest.raises(AnalysisError, match="in a piece of the baseline"):
        run(patients(), masked=False, **entry)


@FAMILIES
@pytest.mark.parametrize("estimand", ["ATE", "ATT", "Overlap"])
@pytest.mark.filterwarnings("ignore:cov_type not fully supported")
def test_weighted_models_have_robust_errors(family, estimand):
    frame, weights = cohort(), {"from": "propensity", "estimand": estimand}
    result = run(frame, min_sites=3, restarts=True, **GLM[family], terms=["arm"], **WEIGHTED | {"weights": weights})
    w = weights_of(frame, estimand)
    fit = glm(frame, family, "arm", w, cov_type="HC0")
    assert_terms(result, fit.params, fit.bse)
    assert result.weighting.effective_rows == pytest.approx(w.sum() ** 2 / (w @ w))


@pytest.mark.parametrize("masked", [True, False])
def test_a_weighted_table_has_the_balance_before_and_after(masked):
    frame = cohort()
    result = run(frame, masked=masked, type="Table", by="arm", columns=["age", "stage"], **WEIGHTED)
    arms = [part for _, part in frame.assign(w=weights_of(frame)).groupby("drug")]
    means = [np.average(each.age, weights=each.w) for each in arms]
    variances = [np.cov(each.age, aweights=each.w) for each in arms]
    age, first_stage = result.characteristics[:2]
    assert [cell.mean for cell in age.weighted_cells] == pytest.approx(means)
    assert first_stage.weighted_cells[1].percent == pytest.approx(
        100 * np.average(arms[1].stage == "I", weights=arms[1].w)
    )
    balance = result.weighting.balance[0]
    assert balance.after == pytest.approx(abs(means[0] - means[1]) / np.sqrt(np.mean(variances)))
    assert balance.after < 0.1 < balance.before == age.standardised_difference
    assert {"it_weighted", "it_weights", "it_balance"} <= tables_of({"it": result}).keys()
    assert "SMD after" in "".join(analyses_lines({"it": result}))


@pytest.mark.filterwarnings("ignore:It looks like your weights")
def test_weighted_curves_have_the_errors_of_the_infinitesimal_jackknife():
    frame = cohort(300).assign(time=lambda each: each.time.round())
    result = run(frame, min_count=1, type="KaplanMeier", time="time", event="died", by="arm", times=["200"], **WEIGHTED)
    treated, w = frame[frame.drug == 1], weights_of(frame)[frame.drug == 1]
    times, died = treated.time.to_numpy(), treated.died.to_numpy()

    def survival(w):
        return np.prod([1 - w @ (died * (times == t)) / (w @ (times >= t)) for t in np.unique(times[times <= 200])])

    influences = [(survival(w * (1 + 1e-6 * each)) - survival(w)) / 1e-6 for each in np.eye(len(w))]
    (found,) = result.curves[1].at_times
    assert found.survival == pytest.approx(KaplanMeierFitter().fit(times, died, weights=w).predict(200))
    assert found.standard_error == pytest.approx(np.linalg.norm(influences), rel=1e-4)
    cox = run(frame.assign(site=0), min_count=1, **COX, terms=["arm"], **WEIGHTED).terms[0]
    assert result.log_rank.p == pytest.approx(cox.p, abs=0.02)


def test_weights_can_come_from_a_model_with_site_intercepts():
    frame, entry = cohort(), GLM["Gaussian"] | {"terms": ["arm"]} | WEIGHTED
    entry["propensity"] = PROPENSITY | {"sites": "Pooled"}
    frame = frame[(frame.site > 0) | (frame.drug == 1) | (frame.index % 3 == 0)].copy()
    frame.loc[frame.site == 0, "pressure"] += 40
    assert reasons(run(frame, **entry))["SitesConfound"] == ["arm=drug"]
    entry["propensity"] = PROPENSITY | {"sites": "Intercepts"}
    result = run(frame, min_sites=3, **entry)
    fit = glm(frame, "Gaussian", "arm", weights_of(frame, terms="age + stage + C(site)"), cov_type="HC0")
    assert_terms(result, fit.params, fit.bse)
    assert "SitesConfound" not in reasons(result)
    with pytest.raises(AnalysisError, match="all rows of a site have the same 'arm'"):
        run(frame[(frame.site > 0) | (frame.drug == 1)], **entry)


@pytest.mark.filterwarnings("ignore:cov_type not fully supported")
def test_missing_outcomes_do_not_change_the_site_intercepts_of_the_weights():
    frame, entry = cohort(), WEIGHTED | {"propensity": PROPENSITY | {"sites": "Intercepts"}}
    weights, kept = weights_of(frame, terms="age + stage + C(site)"), (frame.drug == 0) | (frame.index % 3 > 0)
    result = run(frame.assign(pressure=frame.pressure.where(kept)), **GLM["Gaussian"], terms=["arm"], **entry)
    fit = glm(frame[kept], "Gaussian", "arm", weights[kept], cov_type="HC0")
    assert_terms(result, fit.params, fit.bse)


def test_a_value_without_rows_does_not_prevent_weights():
    frame = cohort().query("stage != 'III'")
    result = run(frame, min_sites=3, **GLM["Gaussian"], terms=["arm"], **WEIGHTED)
    fit = glm(frame, "Gaussian", "arm", weights_of(frame, terms="age + I(stage == 'II')"), cov_type="HC0")
    assert_terms(result, fit.params, fit.bse)
    assert not result.problems
    assert "weights for arm=drug from" in "".join(analyses_lines({"it": result}))


def test_with_clusters_the_left_out_rows_of_a_few_persons_are_not_counted():
    frame = cohort().assign(person=lambda each: 1000 * each.site + each.index // 24)
    frame.loc[:47, "dose"] = np.nan
    result = run(frame, **GLM["Gaussian"], terms=["dose"], errors="Clustered")
    assert result.rows_left_out is None
    assert "rows of fewer than 11 persons" in result.problems[-1].message


@pytest.mark.parametrize("masked", [True, False])
def test_with_clusters_the_effective_number_counts_persons(masked):
    frame, clustered = cohort().assign(person=lambda each: 1000 * each.site + each.index // 8), {"errors": "Clustered"}
    entry = GLM["Gaussian"] | {"terms": ["arm"]} | WEIGHTED | clustered | {"propensity": PROPENSITY | clustered}
    w = frame.assign(w=weights_of(frame))[frame.drug == 1].groupby("person").w.sum()
    assert run(frame, masked=masked, **entry).weighting.effective_treated == pytest.approx(w.sum() ** 2 / (w @ w))


def test_a_result_names_the_faults_of_its_weights():
    frame, entry = cohort(), GLM["Gaussian"] | {"terms": ["arm"]} | WEIGHTED
    assert not run(frame, **entry).problems
    assert {"WeightsCapped", "Imbalance"} <= reasons(
        run(frame, **entry | {"weights": {"from": "propensity", "max": 1}})
    ).keys()
    assert "WeightsOfOtherRows" in reasons(run(frame.assign(pressure=frame.pressure.mask(frame.index < 50)), **entry))
    assert reasons(run(frame.assign(age=frame.drug), **entry)).keys() == {"NoWeights"}


def test_weights_max_does_not_set_one_row_apart():
    frame, entry = cohort(), {"type": "Table", "by": "arm", "columns": ["pressure"], "propensity": PROPENSITY}
    assert (weights_of(frame) > 6).sum() == 1
    entry["weights"] = {"from": "propensity", "max": 6}
    assert reasons(run(frame, **entry)).keys() == {"NoWeights"}
    assert reasons(run(frame, min_count=1, **entry)).keys() == {"WeightsCapped"}
    with pytest.raises(AnalysisError, match=r"one side of weights\.max"):
        run(frame, masked=False, **entry)


def test_a_result_says_that_its_balance_is_unknown():
    frame = cohort()
    frame["smokes"] = pd.Categorical(np.where(frame.drug, frame.drug.cumsum() <= 5, frame.index % 20 == 0))
    entry = WEIGHTED | {"propensity": PROPENSITY | {"terms": ["age", "smokes"]}}
    result = run(frame, **GLM["Gaussian"], terms=["arm"], **entry)
    assert result.weighting.balance[-1].after is None
    assert reasons(result)["Imbalance"] == ["smokes"]


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ({"terms": ["age", "age:nothing"]}, "'nothing' is not the name"),
        ({"terms": ["age:"]}, "'age:' is not the name"),
        ({"terms": ["age", "age"]}, "twice"),
        ({"terms": ["age", "spline(age, 1, 2, 3)"]}, "twice"),
        ({"terms": ["age:dose", "dose:age"]}, "same columns"),
        ({"terms": ["arm:age"]}, "without that column"),
        ({"terms": ["age:dose:days:falls"]}, "may have 3"),
        ({"terms": ["spline(age, 1, 3, 2)"]}, "ascending"),
        ({"terms": ["spline(age, 1, 2, inf)"]}, "ascending"),
        ({"terms": ["spline(stage, 1, 2, 3)"]}, "is a category"),
        ({"errors": "Clustered"}, "requires table.person"),
        ({"baseline": {"cuts": ["2", "2.0"]}}, "ascending"),
        ({"sites": "Intercepts"}, "only these optional fields"),
        ({"weights": {"from": "propensity"}, "where": "age > 50"}, "give both the same where"),
        ({"weights": {"from": "it"}}, "an earlier Glm"),
        ({"weights": {"from": "propensity"}, "errors": "Model"}, "too small with weights"),
    ],
)
def test_mistakes_are_named(entry, message):
    study = [AnalysisSpec(name="propensity", **PROPENSITY), AnalysisSpec(name="it", **COX | {"terms": ["age"]} | entry)]
    assert message in "; ".join(problems(study, table_of(cohort(50))))


def test_a_refusal_of_weights_gives_advice_against_its_cause():
    frame = cohort().assign(site=lambda each: each.site.where(each.drug == 0, 0))
    table = {"type": "Table", "by": "arm", "columns": ["age"]}
    weights = {"weights": {"from": "propensity", "estimand": "Overlap"}, "propensity": PROPENSITY}
    analysis = analysis_of(frame, **table, **weights)
    messages = {}
    for cause, rows in (("sites", frame), ("rows", frame[(frame.drug == 0) | (frame.drug.cumsum() < 5)])):
        balance = run(rows, min_sites=3, type="Table", by="arm", columns=["age"])
        messages[cause] = analysis._why_no_weights(balance)
    messages["weights"] = analysis._why_no_weights(run(frame, **table))
    assert "too few sites; add sites that have it, or ask these sites to set showOwnSums" in messages["sites"]
    assert "has fewer than 11 rows" in messages["rows"]
    assert messages["weights"].endswith("effective rows; remove terms from analysis 'propensity'")
