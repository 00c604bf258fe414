"""On untidy rows, Glm, Cox and trees agree with statsmodels, lifelines and XGBoost, or name a problem that is true."""

import numpy as np
import pandas as pd
import pytest
import xgboost
from scipy.linalg import null_space
from sklearn.metrics import roc_auc_score

from metisfl.spec.analyses import AnalysisSpec
from metisfl_analyses.sums import CensusOf
from tests.support.analyses_in_memory import patients, reasons, rows_of, run, table_of
from tests.unit.analyses.regressions import COX, LINEAR, LOGISTIC, POISSON, TERMS, design, pooled
from tests.unit.analyses.totals import total_of

pytestmark = pytest.mark.extended

RISKS = {"type": "Glm", "family": "Poisson", "errors": "Robust", "outcome": "ill", "terms": TERMS}
MODELS = {"logistic": LOGISTIC, "poisson": POISSON, "risks": RISKS, "linear": LINEAR, "cox": COX}


def few_typos(frame, random):
    frame.loc[random.choice(frame.index, 3), "age"] *= 1000


def many_typos(frame, random):
    frame.loc[random.choice(frame.index, 30), "age"] *= random.choice([10, 100])


def empty_cells(frame, random):
    for name in ("age", "stage", "ill", "time"):
        frame.loc[random.random(len(frame)) < 0.05, name] = np.nan


def site_without_a_column(frame, random):
    frame.loc[frame.site == 4, random.choice(["dose", "stage"])] = np.nan


def value_that_nobody_has(frame, _):
    frame.loc[frame.stage == "II", "stage"] = "I"


def site_of_one_arm(frame, _):
    frame.loc[(frame.site == 0) & (frame.arm == "drug"), "site"] = 1


def site_with_the_reference(frame, _):
    frame["site"] = frame.site.where(frame.site > 0, 1).where(frame.stage != "I", 0)


def tiny_sites(frame, random):
    frame.loc[random.choice(frame.index, 7, replace=False), "site"] = [10, 11, 11, 12, 12, 12, 12]


FAULTS = (
    *(few_typos, many_typos, empty_cells, site_without_a_column),
    *(value_that_nobody_has, site_of_one_arm, site_with_the_reference, tiny_sites),
)
SEEDS = [*range(len(FAULTS)), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(len(FAULTS), 24))]


def untidy(seed, count=800):
    """Seeds take turns at having each fault, and have some others. Returns the rows and the faults."""
    frame, random = patients(count, seed, sites=5), np.random.default_rng(seed)
    faults = [each for index, each in enumerate(FAULTS) if index == seed % len(FAULTS) or random.random() < 0.2]
    for fault in faults:
        fault(frame, random)
    return frame, faults


def with_sites(result, frame, entry):
    spec, table = AnalysisSpec(name="it", **entry), table_of(frame)
    census, names = CensusOf([spec], table), spec.reads(table)
    sites = [rows_of(part, names) for _, part in frame.groupby("site")]
    total = total_of([census.answer(each.columns, [each.complete(*names).any()], masked=True) for each in sites])
    return census.coverage(total, spec, len(sites)).added_to(result)


def identified(rows, entry):
    """The terms whose coefficients the rows determine. Cox compares only the rows that are at risk together."""
    if entry["type"] == "Cox":
        rows = rows[rows.time >= rows.site.map(rows[rows.died == 1].groupby("site").time.min())]
    x = design(rows, TERMS)
    x = x - x.groupby(rows.site).transform("mean") if entry["type"] == "Cox" else x.assign(Intercept=1.0)
    return set(x.columns[np.abs(null_space(x.to_numpy())).sum(axis=1) < 1e-8])


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("model", MODELS)
def test_a_model_agrees_with_that_of_the_pooled_rows_or_says_why_not(model, seed):
    (frame, faults), entry, min_sites = untidy(seed), MODELS[model], 3 if seed % 3 == 1 else 1
    result = with_sites(run(frame, min_sites=min_sites, **entry), frame, entry)
    rows = frame.dropna(subset=AnalysisSpec(name="it", **entry).reads(table_of(frame)))
    found = reasons(result)
    assert (result.rows, result.sites) == (len(rows), rows.site.nunique())
    assert ("RowsLeftOut" in found) == (len(rows) < len(frame))
    assert ("SitesLeftOut" in found) == (rows.site.nunique() < frame.site.nunique())
    if not result.terms:
        causes = {
            # In Cox, the tiny sites can be the only ones that compare the reference with the other values.
            "FewRowsDominate": few_typos in faults
            or (model == "cox" and {site_with_the_reference, tiny_sites} <= {*faults}),
            "FewSites": min_sites > 1 and site_with_the_reference in faults,
        }
        assert any(causes.get(reason) for reason in found), found
        return
    estimated = {term.name: term for term in result.terms if term.estimate is not None}
    assert estimated.keys() == identified(rows, entry)
    assert {term.name for term in result.terms if term.rows != 0} - estimated.keys() == set(found.get("Collinear", ()))
    x = design(rows, TERMS)
    # The oracles need columns of full rank. Any such choice gives the same estimates of the identified terms.
    x = x.loc[:, x.any()]
    x = x if x.columns.isin(estimated).all() else x.drop(columns=x.columns[~x.columns.isin(estimated)][0])
    expected, _ = pooled(rows.drop(columns=TERMS).join(x), entry | {"terms": list(x)})
    for name, term in estimated.items():
        estimate, error = expected.loc[name].iloc[:2]
        assert [term.estimate, term.standard_error] == pytest.approx([estimate, error], abs=1e-4 * error)
    outcome = entry.get("outcome", "died")
    for term in (each for each in result.terms if each.value and each.column not in found.get("CountsWithheld", ())):
        own, reference = (rows[rows[term.column] == value][outcome] for value in (term.value, term.reference))
        assert (term.rows, term.reference_rows) == (len(own), len(reference))
        assert (term.events, term.reference_events) == (
            (None, None) if model == "linear" else (own.sum(), reference.sum())
        )


def assert_as_good_as_xgboost(result, frame, terms):
    rows = frame.dropna(subset="ill")
    x, settings = (
        pd.get_dummies(rows[terms], dtype=float),
        {"objective": "binary:logistic", "max_depth": 2, "nthread": 1},
    )
    model = xgboost.train(settings, xgboost.DMatrix(x[~rows.held_out], rows.ill[~rows.held_out], nthread=1), 5)
    scores = model.predict(xgboost.DMatrix(x[rows.held_out], nthread=1))
    assert result.metrics["auc"] == pytest.approx(roc_auc_score(rows.ill[rows.held_out], scores), abs=0.015)


def with_ph(frame, seed):
    """The best predictor varies little around its mean."""
    noise = np.random.default_rng(seed).normal(size=len(frame))
    return frame.assign(ph=(7.38 + 0.04 * (noise - 1.5 * frame.ill.fillna(0))).round(2), held_out=frame.index % 3 == 0)


TREES = {"type": "BoostedTrees", "outcome": "ill", "trees": 5, "max_depth": 2}


@pytest.mark.parametrize("seed", SEEDS)
def test_trees_are_as_good_as_those_of_xgboost(seed):
    frame, random = with_ph(untidy(seed, 3000)[0], seed), np.random.default_rng(seed)
    frame.loc[random.choice(frame.index, [3, 80][seed % 2]), "ph"] *= [1e3, -1e5, 1e16][seed % 3]
    min_sites = 3 if seed % 4 == 2 else 1
    result = run(frame, restarts=seed == 0, min_sites=min_sites, **TREES, terms=["ph", *TERMS])
    assert_as_good_as_xgboost(result, frame, ["ph", *TERMS])
    assert (max(result.importance, key=result.importance.get), result.event_value) == ("ph", "1")
    assert "CoarseBins" not in reasons(result)


@pytest.mark.parametrize("typo", [9999, 1e12])
@pytest.mark.parametrize("kind", ["flag", "mostly zero", "count"])
def test_typos_do_not_merge_codes_or_the_values_beside_many_zeros(kind, typo):
    frame = with_ph(patients(3000), 0)
    frame["ph"] = {
        "flag": 1.0 * (frame.ph < 7.35),
        "mostly zero": frame.ph.where(frame.index % 5 < 2, 0),
        "count": ((7.38 - frame.ph) * 50).round().clip(0),
    }[kind]
    frame.loc[[1, 2, 4], "ph"] = typo
    assert_as_good_as_xgboost(run(frame, **TREES, terms=["ph"]), frame, ["ph"])


def test_a_site_with_another_unit_is_named_and_ordinary_columns_need_no_further_sum():
    frame, log = with_ph(patients(3000), 0), []
    assert run(frame, log=log, **TREES, terms=["ph", "falls", *TERMS]).problems == []
    assert sum("cells" in totals for _, totals in log) == 1
    frame.loc[frame.site == 0, "ph"] *= 1000
    assert reasons(run(frame, **TREES, terms=["ph", *TERMS])) == {"CoarseBins": ["ph"]}
