"""Each published number is the correctly rounded true value, or a range that contains it, or absent.

The true values come from pandas, statsmodels and lifelines on the pooled rows.
"""

from itertools import combinations

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
from lifelines import KaplanMeierFitter
from lifelines.statistics import multivariate_logrank_test
from scipy.special import expit

from metisfl.api.analyses import AnalysesDocument
from metisfl.api.flow import Exclusion
from metisfl_reports.publication import publication_of
from metisfl_reports.result_files.publication import publication_files
from tests.support.analyses_in_memory import patients, run
from tests.support.true_numbers import is_rounding

SEEDS = range(24)


def published(frame, **entry):
    document = publication_of(AnalysesDocument({"it": run(frame, **entry)})).analyses
    return AnalysesDocument.model_validate_json(document.to_json()).root["it"]


def study(seed):
    """From 90 to 3,000 patients, with columns of any size, a rare value, and a few missing values."""
    random = np.random.default_rng(seed)
    frame = patients(int(90 * 1.165**seed), seed)
    frame["dose"] *= 10.0 ** random.integers(-6, 8)
    frame["year"] = random.integers(2012, 2019, len(frame)).astype(float)
    grades = random.choice(3, len(frame), p=[0.7, 0.3 - 12 / len(frame), 12 / len(frame)])
    frame["grade"] = pd.Categorical.from_codes(grades, ["low", "high", "rare"])
    for column in ("age", "dose", "ill"):
        frame[f"some_{column}"] = frame[column].mask(random.random(len(frame)) < 6 / len(frame))
    return frame


def check(part, name, true, bounds=None, **precision):
    """Returns whether the part has the value or its range."""
    value = getattr(part, name)
    least, most = (getattr(part, f"{bounds or name}_{end}", None) for end in ("least", "most"))
    assert value is None or is_rounding(value, true, **precision), (name, value, true)
    assert least is None or least - 1e-9 * abs(true) <= true <= most + 1e-9 * abs(true), (name, least, true, most)
    return value is not None or least is not None


def is_count(shown, true, is_rounded):
    """Whether a count is absent, true, or marked as rounded and the nearest multiple of 5."""
    return shown in (None, max(5 * round(true / 5), 5 * bool(true)) if is_rounded else true)


def check_cell(cell, values, kind):
    if kind == "Number":
        check(cell, "count", len(values), decimals=0)
        check(cell, "deviation", values.std(), digits=3)
        return check(cell, "mean", values.mean(), digits=3)
    check(cell, "count", values.sum(), decimals=0)
    assert cell.count is None or not 0 < values.sum() < 11
    return check(cell, "percent", 100 * values.mean(), decimals=1)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_baseline_table_has_true_numbers(seed):
    frame, by = study(seed), "stage" if seed % 2 else "arm"
    columns = ["age", "dose", "year", "ill", "grade", "some_age", "some_dose", "some_ill"]
    table = published(frame, type="Table", by=by, columns=columns)
    assert table.rows == len(frame)
    assert [group.rows for group in table.groups] == list(frame[by].value_counts(sort=False))
    for line in table.characteristics:
        values = frame[line.column]
        if line.kind != "Number":
            values = 1.0 * (values.isna() if line.kind == "Missing" else values == line.value)
        parts = [values[frame[by] == group.name].dropna() for group in table.groups]
        cells = zip((*line.cells, line.total), (*parts, values.dropna()), strict=True)
        shown = [check_cell(cell, part, line.kind) for cell, part in cells]
        moments = [(part.mean(), part.var(ddof=int(line.kind == "Number"))) for part in parts]
        difference = max(abs(a - b) / np.sqrt((v + w) / 2 or 1) for (a, v), (b, w) in combinations(moments, 2))
        shown.append(check(line, "standardised_difference", difference, "difference", decimals=2))
        assert all(shown) or line.column not in ("age", "some_age") or line.kind == "Missing"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_table_of_survival_has_true_numbers(seed):
    frame = study(seed)
    times = ["2", "30", "33", "180", "365", "600", "730"]
    result = published(frame, type="KaplanMeier", time="time", event="died", by="arm", times=times)
    assert result.rows == len(frame)
    for curve in result.curves:
        rows = frame[frame.arm == curve.name]
        fit = KaplanMeierFitter().fit(rows.time, rows.died)
        expected = fit.survival_function_.join(fit.confidence_interval_)
        assert curve.rows == len(rows)
        assert is_count(curve.events or curve.rounded_events, rows.died.sum(), curve.events is None)
        for at in (*curve.points, *curve.at_times):
            true = zip(("survival", "lower", "upper"), expected.loc[: at.time].iloc[-1], strict=True)
            shown = [check(at, name, value, decimals=2) for name, value in true]
            assert shown[0] or (rows.time >= at.time).sum() < 11
            assert at.survival != 1 or not rows.died[rows.time <= at.time].any()
        for at in curve.at_times:
            assert is_count(at.at_risk_before, (rows.time >= at.time).sum(), at.at_risk_rounded)
            assert at.at_risk in (None, (rows.time > at.time).sum())
        assert curve.median is None or 0 <= curve.median - fit.median_survival_time_ <= result.median_step
    test = multivariate_logrank_test(frame.time, frame.arm, frame.died)
    assert is_rounding(result.log_rank.chi_square, test.test_statistic, digits=3)
    assert is_rounding(result.log_rank.p, test.p_value, digits=2)


def reference_model(family, frame, design):
    if family == "Gaussian":
        return sm.OLS(frame.pressure, design).fit()
    if family == "Poisson":
        return sm.GLM(frame.falls, design, sm.families.Poisson(), exposure=frame.days).fit(tol=1e-12)
    return sm.GLM(frame.ill, design, sm.families.Binomial()).fit(tol=1e-12)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_model_has_true_numbers(seed):
    frame = study(seed)
    family, outcome = [("Binomial", "ill"), ("Gaussian", "pressure"), ("Poisson", "falls")][seed % 3]
    frame["dose"] *= 10.0 ** (seed % 5) / frame.dose.mean()
    exposure = "days" if family == "Poisson" else None
    terms = ["arm", "age", "dose", "year"]
    result = published(frame, type="Glm", family=family, outcome=outcome, exposure=exposure, terms=terms)
    fit = reference_model(family, frame, sm.add_constant(frame[terms].assign(arm=frame.arm.cat.codes)))
    assert result.rows == len(frame)
    expected = zip(result.terms, fit.params, fit.bse, fit.conf_int().to_numpy(), fit.pvalues, strict=True)
    for term, estimate, error, (lower, upper), p in expected:
        for name, true in {"estimate": estimate, "standard_error": error, "lower": lower, "upper": upper}.items():
            assert check(term, name, true, digits=3)
        assert check(term, "p", p, digits=2)
        if term.column and family != "Gaussian":
            for name, true in {"ratio": estimate, "ratio_lower": lower, "ratio_upper": upper}.items():
                assert check(term, name, np.exp(true), digits=3)
            assert term.ratio_lower < term.ratio < term.ratio_upper


@pytest.mark.parametrize("seed", SEEDS)
def test_a_risk_model_predicts_the_observed_rate(seed):
    """Columns far from 0, their product, and two nearly equal dates all multiply the error of a coefficient."""
    random, count = np.random.default_rng(seed), 300 * (1 + seed)
    frame = pd.DataFrame({"age": random.normal(68, 9, count), "height": random.normal(161, 6, count)}).round()
    frame["year"] = random.integers(2012, 2019, count).astype(float)
    frame["admitted"] = random.integers(19000, 19400, count).astype(float)
    frame["discharged"] = frame.admitted + random.integers(1, 15, count)
    risk = 2.3 + 0.055 * frame.age - 0.045 * frame.height + 0.2 * (frame.year - 2015)
    frame["broke"] = 1.0 * (random.logistic(size=count) < risk)
    terms = ["age", "height", *[[], ["year"], ["year", "age:year"], ["admitted", "discharged"]][seed % 4]]
    result = published(frame, type="Glm", family="Binomial", outcome="broke", terms=terms)
    frame["Intercept"] = 1.0
    predictor = sum(term.estimate * frame[term.name.split(":")].prod(axis=1) for term in result.terms)
    assert abs(expit(predictor).mean() - frame.broke.mean()) < 0.005


def test_two_models_that_differ_by_one_patient_are_listed_first():
    """The promise does not cover their difference, so a reviewer must be told."""
    frame = patients(150)
    frame.loc[0, "age"] = np.nan
    model = {"type": "Glm", "family": "Binomial", "outcome": "ill"}
    team = {"crude": run(frame, **model, terms=["arm"]), "adjusted": run(frame, **model, terms=["arm", "age"])}
    (listed,) = publication_of(AnalysesDocument(team)).similar_rows
    assert "crude on one side, and adjusted on the other" in listed
    assert "set table.analysedRows to Complete" in listed


def remission_tables(counts):
    """The tables of everyone, of women and of men. `counts` has those with and without remission by arm and sex."""
    rows = [(*cell, value) for cell, pair in counts.items() for value in np.repeat(["yes", "no"], pair)]
    frame = pd.DataFrame(rows, columns=["arm", "sex", "remission"]).astype("category")
    parts = {"everyone": frame, "women": frame[frame.sex == "f"], "men": frame[frame.sex == "m"]}
    return {name: run(part, type="Table", by="arm", columns=["remission"]) for name, part in parts.items()}


def test_two_tables_whose_difference_is_a_hidden_count_are_not_both_published():
    team = remission_tables({("a", "f"): (13, 44), ("b", "f"): (17, 32), ("a", "m"): (2, 29), ("b", "m"): (6, 30)})
    assert [cell.count for cell in team["men"].characteristics[1].cells] == [None, None]
    publication = publication_of(AnalysesDocument(team))
    assert list(publication.analyses.root) == list(publication.analysis_views) == ["everyone", "men"]
    assert "Left out, because it reveals a hidden count together with everyone: women." in publication.notes
    assert not [name for name in publication_files(publication) if name.startswith("women")]
    assert publication_of(AnalysesDocument(dict(reversed(team.items())))).left_out == ["everyone"]


@pytest.mark.parametrize("minors", [1, 10, 11])
@pytest.mark.parametrize(
    "entry",
    [
        {"type": "Table", "columns": ["pressure"]},
        {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"]},
        {"type": "KaplanMeier", "time": "time", "event": "died"},
    ],
    ids=lambda entry: entry["type"],
)
def test_a_result_whose_criteria_exclude_a_few_patients_is_left_out(entry, minors):
    frame = patients()
    adults = run(frame[minors:], **entry).model_copy(update={"excluded": [Exclusion(criteria=["age >= 18"])]})
    team = {"everybody": run(frame, type="Table", columns=["age"]), "adults": adults}
    assert publication_of(AnalysesDocument(team)).left_out == ["adults"] * (minors < 11)


def test_tables_whose_differences_are_large_or_count_nobody_are_published():
    """Women and men differ by 2 in one cell, but neither table has the other's patients."""
    team = remission_tables({("a", "f"): (20, 84), ("b", "f"): (17, 32), ("a", "m"): (22, 29), ("b", "m"): (46, 30)})
    assert publication_of(AnalysesDocument(team)).left_out == []


@pytest.mark.parametrize(("events", "is_left_out"), [(3, True), (30, False)])
def test_a_model_without_one_site_is_left_out_if_that_site_has_a_few_events(events, is_left_out):
    frame = patients()
    at_site = frame.index[frame.site == 0]
    frame.loc[at_site, "ill"] = 1.0 * (np.arange(len(at_site)) < events)
    model = {"type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age"], "sites": "Pooled"}
    excluded = [Exclusion(criteria=["centre != 'a'"], rows=len(at_site))]
    without = run(frame.drop(at_site), **model).model_copy(update={"excluded": excluded})
    publication = publication_of(AnalysesDocument({"all": run(frame, **model), "without": without}))
    assert publication.left_out == ["without"] * is_left_out


def test_results_are_left_out_that_show_the_total_which_a_table_has_rounded():
    frame = patients()
    smokers = [*frame.index[frame.arm == "drug"][:3], *frame.index[frame.arm == "placebo"][:64]]
    frame["smokes"] = pd.Categorical(np.where(frame.index.isin(smokers), "yes", "no"))
    team = {
        "baseline": run(frame, type="Table", by="arm", columns=["smokes"]),
        "overall": run(frame, type="Table", columns=["smokes"]),
        "model": run(frame, type="Glm", family="Gaussian", outcome="pressure", terms=["smokes", "age"]),
        "others": run(frame[frame.age > 58], type="Glm", family="Gaussian", outcome="pressure", terms=["smokes"]),
    }
    line = team["baseline"].characteristics[1]
    assert ([cell.count for cell in line.cells], team["model"].terms[1].rows) == ([64, None], 67)
    assert publication_of(AnalysesDocument(team)).left_out == ["overall", "model"]


def trial_with_missing_outcomes(missing):
    """Return 600 patients, of whom the first `missing` women lack their outcomes."""
    frame = patients(600)
    frame["sex"] = pd.Categorical.from_codes(np.arange(600) % 2, ["f", "m"])
    frame["relapse"] = pd.Categorical.from_codes(1 * (np.arange(600) % 7 < 2), ["no", "yes"])
    frame.loc[frame.index[frame.sex == "f"][:missing], ["relapse", "pressure"]] = np.nan
    return frame


RELAPSE = {"type": "Glm", "family": "Binomial", "outcome": "relapse", "terms": ["arm", "age"]}
BY_SEX = {"subgroups": {"of": "arm", "by": "sex"}}


@pytest.mark.parametrize("missing", [0, 3, 60])
def test_models_are_left_out_that_reveal_the_few_missing_outcomes_of_a_table(missing):
    frame = trial_with_missing_outcomes(missing)
    team = {
        "baseline": run(frame, type="Table", by="arm", columns=["sex"]),
        "outcomes": run(frame, type="Table", by="arm", columns=["relapse", "pressure"]),
        "women": run(frame[frame.sex == "f"], type="Table", by="arm", columns=["relapse"]),
        "odds": run(frame, **RELAPSE),
        "linear": run(frame, **RELAPSE | {"family": "Gaussian", "outcome": "pressure"}),
        "sexes": run(frame, **RELAPSE | BY_SEX),
    }
    assert publication_of(AnalysesDocument(team)).left_out == ["odds", "linear", "sexes"] * (missing == 3)


def test_an_estimate_is_left_out_whose_interval_reveals_the_hidden_events_of_a_subgroup():
    frame = trial_with_missing_outcomes(0)
    cell = frame.index[(frame.sex == "f") & (frame.arm == "drug")]
    frame.loc[cell, "relapse"] = np.where(np.arange(len(cell)) < 4, "yes", "no")
    team = run(frame, **RELAPSE | BY_SEX)
    women = team.subgroups[0]
    others = (women.rows, women.reference_events, women.reference_rows - women.reference_events)
    assert (women.events, round(1 / (women.standard_error**2 - sum(1 / count for count in others)))) == (None, 4)

    publication = publication_of(AnalysesDocument({"sexes": team}))
    public = publication.analyses.root["sexes"]
    assert [effect.standard_error is not None for effect in public.subgroups] == [False, True]
    assert [term.name for term in public.terms if term.column != "age" and "arm" in term.name and term.p] == []
    assert public.interaction is None
    assert "arm=drug in sex=f" in publication_files(publication)["index.html"]
