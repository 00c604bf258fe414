"""An estimate that rests on a small cell is withheld or listed, and the other estimates stay those of statsmodels."""

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf

from metisfl.api.analyses import AnalysesDocument
from metisfl.extensions.analysis import AnalysisError
from metisfl_driver.display.analyses import analyses_lines
from metisfl_reports.publication import publication_of
from tests.support.analyses_in_memory import patients, reasons, run
from tests.unit.analyses.regressions import COX, LINEAR, LOGISTIC

pytestmark = pytest.mark.extended

STAGES = ["I", "II", "III"]
BY_STAGE = {"subgroups": {"of": "arm", "by": "stage"}}


def with_events(frame, chosen, events):
    outcome = frame.ill.mask(chosen, 1.0 * (chosen.cumsum() <= events))
    return frame.assign(ill=outcome, died=outcome)


def reviewers_list(result):
    return " ".join(publication_of(AnalysesDocument({"it": result})).similar_rows)


def published(result):
    return publication_of(AnalysesDocument({"it": result})).analyses.root["it"]


@pytest.mark.parametrize("events", [10, 11])
@pytest.mark.parametrize("codes", [None, (0, 1), (-7.5, 100)], ids=str)
@pytest.mark.parametrize("entry", [LOGISTIC, COX, LOGISTIC | {"errors": "Clustered"}], ids=["odds", "cox", "clustered"])
def test_an_adjusted_estimate_of_a_few_events_is_not_published(entry, codes, events):
    frame = patients(400).assign(person=range(400))
    frame = with_events(frame, frame.arm == "drug", events)
    if codes:
        frame["arm"] = np.take(codes, frame.arm.cat.codes)
    result = run(frame, **entry | {"terms": ["arm", "age"]})
    assert result.small_cells == ["arm" if codes else "arm=drug"] * (events < 11)
    assert [term.estimate is None for term in published(result).terms[-2:]] == [events < 11, False]


def test_a_model_of_earlier_sites_is_listed_as_not_checked():
    assert "was not checked" in reviewers_list(run(patients(), details=False, **LOGISTIC))


@pytest.mark.parametrize(("sites", "shown"), [(2, []), (6, ["site-1", "site-2"])])
@pytest.mark.parametrize("entry", [LOGISTIC | {"sites": "Pooled"}, COX], ids=["odds", "cox"])
def test_a_site_keeps_the_estimate_of_a_few_events_and_others_cannot_be_subtracted(entry, sites, shown):
    frame = patients(200 * sites, sites=sites)
    frame = with_events(frame, (frame.arm == "drug") & (frame.site == 0), 2)
    entry = entry | {"terms": ["arm", "age"], "heterogeneity": True}
    result = run(frame, consenting=range(sites), log=(log := []), **entry)
    assert [each.site for each in result.site_effects if each.term == "arm=drug"] == shown
    assert np.count_nonzero(log[-1][1]["own:estimates"][:, 0], axis=0).tolist() == [len(shown), sites]
    assert ("arm=drug" in [each.term for each in published(result).heterogeneity]) == (sites > 2)


def with_four_stages():
    frame = patients(1200)
    stage = np.where((frame.stage == "I") & (frame.index % 2 == 0), "IV", frame.stage)
    return frame.assign(stage=pd.Categorical(stage, [*STAGES, "IV"]))


def assert_other_subgroups(result, fit, small):
    """The last subgroup is withheld with the small one, which could otherwise be found by subtraction."""
    names = [name for name in fit.params.index if ":arm" in name and f"[{small}]" not in name and "[IV]" not in name]
    shown = [each for each in result.subgroups if not each.withheld]
    expected = np.transpose([fit.params[names], fit.bse[names]])
    np.testing.assert_allclose([(each.estimate, each.standard_error) for each in shown], expected, rtol=1e-5)
    contrast = 1.0 * (fit.params.index == names[0]) - (fit.params.index == names[1])
    assert result.interaction.p == pytest.approx(fit.t_test(contrast).pvalue, rel=1e-5)

    withheld = [(each.subgroup, each.estimate, each.rows) for each in result.subgroups if each.withheld]
    assert (withheld, result.rows, result.events) == ([(small, None, None), ("IV", None, None)], None, None)
    assert result.has_estimates
    assert all(each.counts_rounded for each in shown)
    assert f"stage={small}" in reasons(result)["SmallGroup"]
    assert not {"Separation", "Collinear"} & reasons(result).keys()
    assert f"stage: {small} withheld" in " ".join(" ".join(analyses_lines({"it": result})).split())
    assert "A small group is hidden in it" in reviewers_list(result)


@pytest.mark.parametrize("small", ["I", "III"])
@pytest.mark.parametrize("rows", [1, 7, 18])
@pytest.mark.parametrize("masked", [True, False])
def test_a_subgroup_of_a_few_rows_leaves_the_effects_of_others(small, rows, masked):
    frame = with_four_stages()
    frame = frame.drop(frame.index[frame.stage == small][rows:])
    entry = LINEAR | BY_STAGE | {"terms": ["arm", "age"]}
    result = run(frame, masked=masked, min_sites=3 if masked else 1, restarts=True, **entry)
    used = frame if masked and rows > 1 else frame[frame.stage != small].astype({"stage": str})
    assert_other_subgroups(result, smf.ols("pressure ~ age + stage + stage:arm", used).fit(), small)
    if masked:
        shown = [term.name for term in result.terms if term.estimate is not None]
        assert shown == ["age"] if small == "I" else "III" not in str(shown) and "IV" not in str(shown)


@pytest.mark.parametrize("small", STAGES)
@pytest.mark.parametrize("is_number", [True, False])
@pytest.mark.parametrize("lacks", ["events", "rows and events"])
def test_a_subgroup_of_a_few_events_leaves_the_crude_effects_of_others(small, is_number, lacks):
    frame = with_four_stages()
    frame = with_events(frame, (frame.stage == small) & (frame.arm == "drug"), 3 if lacks == "events" else 0)
    if lacks != "events":
        frame = frame.drop(frame.index[frame.stage == small][12:])
    if is_number:
        frame["arm"] = 1.0 * frame.arm.cat.codes
    result = run(frame, min_sites=3, **LOGISTIC | BY_STAGE | {"terms": ["arm"]})
    others = frame[frame.stage != small].astype({"stage": str})
    assert_other_subgroups(result, smf.logit("ill ~ stage + stage:arm", others).fit(disp=0), small)


@pytest.mark.parametrize("small", STAGES)
def test_a_cox_model_keeps_the_effects_that_it_has_without_the_rules(small):
    frame = with_four_stages()
    frame = frame.drop(frame.index[frame.stage == small][8:])
    entry = COX | BY_STAGE | {"terms": ["arm", "age"]}
    expected = [None if each.subgroup in (small, "IV") else each.ratio for each in run(frame, 1, **entry).subgroups]
    assert [each.ratio for each in run(frame, min_sites=3, **entry).subgroups] == pytest.approx(expected)
    assert expected.count(None) == 2


@pytest.mark.parametrize("masked", [True, False])
@pytest.mark.parametrize("terms", [["arm"], ["arm", "age"]], ids=str)
@pytest.mark.parametrize("kept", [{"II": 1}, {"I": 1, "IV": 3}, {"I": 1, "II": 1, "III": 1}], ids=str)
def test_subtracting_the_shown_subgroups_from_all_rows_leaves_no_small_group(kept, terms, masked):
    frame = with_four_stages()
    for stage, rows in kept.items():
        frame = frame.drop(frame.index[frame.stage == stage][rows:])
    result = run(frame, masked=masked, **LOGISTIC | BY_STAGE | {"terms": terms})
    shown = [each.subgroup for each in result.subgroups if each.estimate is not None]
    rest = frame[~frame.stage.isin(shown)]
    assert len(shown) == 3 - len(kept)
    assert pd.crosstab(rest.arm, rest.ill).to_numpy().min() >= 11


def solved_counts(result):
    """Return the rows and events of each shown subgroup, from the odds and their errors in a crude model."""
    terms = {
        term.name: np.array([term.estimate, term.standard_error**2]) for term in result.terms if term.p is not None
    }
    treatment = next(name for name in terms if name != "Intercept" and "stage" not in name)

    def beyond(contrast, base):
        """A coefficient is the difference of two log odds, and its variance is the sum of theirs."""
        return contrast + base * [1, -1]

    cells = {"I": [terms["Intercept"], beyond(terms[treatment], terms["Intercept"])]}
    for name in (name for name in terms if name.startswith("stage=")):
        control = beyond(terms[name], terms["Intercept"])
        effect = beyond(terms[f"{treatment}:{name}"], terms[treatment])
        cells[name.removeprefix("stage=")] = [control, beyond(effect, control)]
    # The variance of log odds is 1 / events + 1 / others.
    return {
        stage: sum(np.array([2 + 2 * np.cosh(odds), 1 + np.exp(odds)]) / variance for odds, variance in pair)
        for stage, pair in cells.items()
    }


@pytest.mark.parametrize("masked", [True, False])
@pytest.mark.parametrize("patients_of_stage", [1, 7])
def test_two_models_do_not_show_each_others_further_subgroups(masked, patients_of_stage):
    """Each model has another large subgroup with a small cell, which would be enough to hide stage II in it alone."""
    stages = ["I", "II", "III", "IV", "V", "VI"]
    random = np.random.default_rng(0)
    frame = patients(4800).assign(stage=pd.Categorical(random.choice(stages, 4800), stages))
    frame["sex"] = pd.Categorical(random.choice(["f", "m"], 4800))
    frame = frame.drop(frame.index[frame.stage == "II"][patients_of_stage:])
    frame = with_events(frame, (frame.stage == "III") & (frame.arm == "drug"), 10)
    frame = with_events(frame, (frame.stage == "IV") & (frame.sex == "m"), 10)
    frame.loc[frame.stage == "II", ["ill", "arm", "sex"]] = [1.0, "drug", "m"]

    solved = {}
    for of in ("arm", "sex"):
        entry = LOGISTIC | {"terms": [of], "subgroups": {"of": of, "by": "stage"}}
        solved |= solved_counts(run(frame, masked=masked, **entry))
    for stage, counts in solved.items():
        assert counts == pytest.approx(frame.ill[frame.stage == stage].agg(["size", "sum"]).to_numpy(), abs=0.01)
    rows, events = np.array([len(frame), frame.ill.sum()]) - sum(solved.values())
    assert min(events, rows - events) >= 11
    assert sorted(solved) == ["I", "III", "IV", "V"]


def test_no_further_subgroup_is_withheld_if_the_other_sites_have_enough_rows_in_the_one_that_a_site_leaves_out():
    frame = with_four_stages()
    frame = frame.drop(frame.index[(frame.stage == "II") & (frame.site == 0)][1:])
    result = run(frame, masked=False, **LINEAR | BY_STAGE | {"terms": ["arm", "age"]})
    assert [each.subgroup for each in result.subgroups if each.withheld] == ["II"]


@pytest.mark.parametrize("stage", ["I", "III"])
def test_a_subgroup_with_an_arm_without_events_leaves_the_test_of_the_others(stage):
    frame = patients()
    frame = with_events(frame, (frame.stage == stage) & (frame.arm == "drug"), 0)
    result = run(frame, **LOGISTIC | BY_STAGE | {"terms": ["arm"]})
    fit = smf.logit("ill ~ stage * arm", frame[frame.stage != stage].astype({"stage": str})).fit(disp=0)
    assert [each.subgroup for each in result.subgroups if each.estimate is None] == [stage]
    assert result.interaction.p == pytest.approx(fit.pvalues.iloc[-1], rel=1e-5)


def test_there_is_no_model_if_all_subgroups_are_small():
    result = run(patients(36), **LINEAR | BY_STAGE | {"terms": ["arm"]})
    assert (result.terms, reasons(result)) == ([], {"SmallGroup": ["stage"]})


def test_a_site_leaves_out_no_subgroup_for_a_controller_that_would_not_say_so():
    frame = patients()
    with pytest.raises(AnalysisError, match="fewer than 11 rows in a subgroup of 'stage'"):
        run(frame.drop(frame.index[frame.stage == "II"][8:]), masked=False, details=False, **LINEAR | BY_STAGE)
