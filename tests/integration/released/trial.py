"""A trial with one analysis of each type, and its results according to other libraries."""

import json
import shutil
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.integration.released.machine import write_document

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
_TERMS = {"terms": ["arm", "age"]}
ANALYSES = [
    {"name": "baseline", "type": "Table", "by": "arm", "columns": ["age"]},
    {"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "relapse", **_TERMS},
    {"name": "curves", "type": "KaplanMeier", "time": "days", "event": "died", "by": "arm", "timeStep": "1"},
    {"name": "hazards", "type": "Cox", "time": "days", "event": "died", **_TERMS},
    {"name": "risk", "type": "BoostedTrees", "outcome": "relapse", "trees": 3, "maxDepth": 2, **_TERMS},
    {"name": "spread", "type": "Custom", "entrypoint": "spread:Spread", "columns": ["age"]},
]
COLUMNS = [
    {"name": "arm", "type": "Category", "values": ["control", "treated"]},
    {"name": "age"},
    {"name": "relapse"},
    {"name": "days", "max": "60"},
    {"name": "died"},
]
SITES = ("a", "b", "c")
TRIAL = MASKS | {
    "table": {"columns": COLUMNS},
    "analyses": ANALYSES,
    "selection": {"minLearners": len(SITES)},
    "learnerGroups": [
        {"name": "a", "parameters": {"data": "a.csv"}},
        {"name": "b", "parameters": {"data": "b.csv"}},
        {"name": "c", "external": True, "maxLearners": 1},
    ],
}
MAX_SUMS = 100
POLICY = {
    "dataset": "trial",
    "analyses": [each.get("entrypoint", each["type"]) for each in ANALYSES],
    "maxSums": MAX_SUMS,
}
JOIN = ("join", "run/bundles/c.yaml", "--state-dir", "c", "--policy", "policy.yaml", "--parameters", "data=c.csv")


def write_trial(folder: Path, **spec: object) -> None:
    write_sites(folder)
    write_document(folder / "federation.yaml", "Federation", TRIAL | spec, "trial")
    write_document(folder / "policy.yaml", "SitePolicy", POLICY)


def write_sites(folder: Path) -> None:
    shutil.copy(Path(__file__).with_name("spread.py"), folder)
    for number, site in enumerate(SITES):
        random, rows = np.random.default_rng(number), 120 + 20 * number
        treated, age = random.integers(0, 2, rows), random.integers(30, 70 + 5 * number, rows)
        risk = (age - 50) / 20 - 0.6 * treated
        days = np.ceil(random.exponential(30 * np.exp(-risk))).astype(int)
        table = {
            "arm": np.where(treated, "treated", "control"),
            "age": age,
            "relapse": (random.logistic(size=rows) < risk).astype(int),
            "days": np.minimum(days, 60),
            "died": (days < 60).astype(int),
        }
        pd.DataFrame(table).to_csv(folder / f"{site}.csv", index=False)


def check_results(results, folder: Path) -> None:
    """`results`: the content of results.json. Trees have no reference here; `check_trees` compares them."""
    import statsmodels.api as sm

    rows = pd.concat([pd.read_csv(folder / f"{site}.csv").assign(site=site) for site in SITES], ignore_index=True)
    x = np.column_stack([rows["arm"] == "treated", rows["age"]]).astype(float)
    assert list(results) == [each["name"] for each in ANALYSES]
    fits = {
        "odds": sm.Logit(rows["relapse"].to_numpy(), sm.add_constant(x)).fit(disp=False),
        "hazards": sm.PHReg(rows["days"], x, rows["died"], strata=rows["site"].to_numpy(), ties="efron").fit(),
    }
    for name, fit in fits.items():
        terms = results[name]["terms"]
        assert [term["estimate"] for term in terms] == pytest.approx(fit.params, rel=1e-5), name
        assert [term["standardError"] for term in terms] == pytest.approx(fit.bse, rel=1e-5), name
    (age,) = results["baseline"]["characteristics"]
    for (_, arm), cell, curve in zip(rows.groupby("arm"), age["cells"], results["curves"]["curves"], strict=False):
        assert (cell["count"], curve["rows"]) == (len(arm), len(arm))
        assert (cell["mean"], cell["deviation"]) == pytest.approx((arm["age"].mean(), arm["age"].std()))
        estimate = sm.SurvfuncRight(arm["days"], arm["died"])
        survival = np.append(1, estimate.surv_prob)
        times = [point["time"] for point in curve["points"]]
        expected = survival[np.searchsorted(estimate.surv_times, times, side="right")]
        assert len(times) > 2
        assert [point["survival"] for point in curve["points"]] == pytest.approx(expected)
    chi_square, _ = sm.duration.survdiff(rows["days"].to_numpy(), rows["died"].to_numpy(), x[:, 0])
    assert results["curves"]["logRank"]["chiSquare"] == pytest.approx(chi_square)
    mean = rows["age"].mean()
    assert results["spread"]["values"] == pytest.approx({"mean": mean, "deviation": abs(rows["age"] - mean).mean()})


def check_trees(results, expected) -> None:
    """Both results predict the same for each arm and age, according to XGBoost."""
    import xgboost

    def predictions(result):
        arms, ages = (grid.ravel() for grid in np.meshgrid([0, 1], np.arange(30, 80)))
        inputs = {"arm=control": 1 - arms, "arm=treated": arms, "age": ages}
        booster = xgboost.Booster(model_file=bytearray(json.dumps(result["model"]).encode()))
        return booster.inplace_predict(np.column_stack([inputs[name] for name in result["features"]]))

    assert np.ptp(predictions(expected["risk"])) > 0.05
    np.testing.assert_allclose(predictions(results["risk"]), predictions(expected["risk"]), atol=1e-6)
    assert results["risk"]["metrics"] == pytest.approx(expected["risk"]["metrics"])
