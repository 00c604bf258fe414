"""examples/study with real processes, against statsmodels and lifelines on the pooled rows."""

import json
import os
import re
import shutil
import signal
from pathlib import Path

import pandas as pd
import pytest
import yaml
from click.testing import CliRunner

from metisfl_cli.main import main
from tests.combinations.commands import metisfl
from tests.integration.local.finishing import finish
from tests.support.waiting import eventually

ROOT = Path(__file__).parents[3]

WAITING = """
import os, pathlib, time
from spread import Spread

class Waiting(Spread):
    def step(self, question, totals):
        if question["step"] == 2 and not os.path.exists("controller.pid"):
            pathlib.Path("controller.pid").write_text(str(os.getpid()))
            time.sleep(600)
        return super().step(question, totals)
"""


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)  # The processes are forked, so PYTHONPATH has no effect on them.
    shutil.copytree(ROOT / "examples/study", tmp_path, dirs_exist_ok=True)
    (code,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/tables/analyses.md").read_text(), re.DOTALL)
    (tmp_path / "spread.py").write_text(code)
    return tmp_path


def edit(folder, change):
    document = yaml.safe_load((folder / "federation.yaml").read_text())
    change(document["spec"])
    (folder / "federation.yaml").write_text(yaml.safe_dump(document))


def assert_terms(result, names, estimates, errors):
    terms = {term["name"]: term for term in result["terms"]}
    assert [terms[name]["estimate"] for name in names] == pytest.approx(list(estimates), abs=1e-6)
    assert [terms[name]["standardError"] for name in names] == pytest.approx(list(errors), abs=1e-6)


def assert_regressions(folder, results, *, with_cox=True):
    import statsmodels.api as sm
    from lifelines import CoxPHFitter

    rows = pd.concat(pd.read_csv(file).assign(site=file.stem) for file in folder.glob("data/*.csv"))
    rows = pd.get_dummies(rows.reset_index(), ["arm", "stage"], "=", columns=["arm", "stage"], dtype=float)
    rows["Intercept"], names = 1.0, ["Intercept", "arm=treated", "age", "stage=II", "stage=III"]
    odds = sm.Logit(rows["relapse"], rows[names]).fit(disp=False, tol=1e-12)
    assert_terms(results["odds"], names, odds.params, odds.bse)
    assert results["odds"]["rows"] == len(rows)
    rates = sm.Poisson(rows["admissions"], rows[names[:2]], exposure=rows["days"]).fit(disp=False, cov_type="HC0")
    assert_terms(results["rates"], names[:2], rates.params, rates.bse)
    if not with_cox:
        return rows
    options = {"precision": 1e-12, "r_precision": 1e-15}
    cox = CoxPHFitter().fit(
        rows[[*names[1:], "days", "died", "site"]], "days", "died", strata="site", fit_options=options
    )
    assert_terms(results["hazards"], names[1:], cox.params_, cox.standard_errors_)
    return rows


@pytest.mark.parametrize(
    "group", [[], pytest.param(["--aggregate", "3", "--divide-rows"], marks=pytest.mark.slow)], ids=["site", "group"]
)
def test_the_masked_study_with_a_site_behind_a_policy_survives_a_killed_controller(folder, group):
    def change(spec):
        spec["analyses"].insert(
            2, {"name": "own", "type": "Custom", "entrypoint": "waiting:Waiting", "columns": ["age"]}
        )
        spec["learnerGroups"][2] = {"name": "hospital-c", "external": True, "maxLearners": 1}

    edit(folder, change)
    (folder / "waiting.py").write_text(WAITING)
    allowed = ["Table", "Glm", "KaplanMeier", "Cox", "BoostedTrees", "waiting:Waiting"]
    limits = {"analyses": allowed, "maxSums": 500, "minTimeStep": "7", "secureAggregation": {}, "minExamples": 50}
    (folder / "policy.yaml").write_text(
        json.dumps({"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": limits})
    )
    run, site = metisfl(folder, "run", "run", "federation.yaml", "--output", "out"), None
    try:
        bundle = folder / "out/bundles/hospital-c.yaml"
        eventually(lambda: bundle.exists() or run.exit_status is not None, "the bundle")
        assert bundle.exists(), run.log.read_text()
        options = ["--policy", "policy.yaml", "--state-dir", "site", "-pdata=data/hospital-c.csv", *group]
        site = metisfl(folder, "join", "join", str(bundle), *options, environment={"METISFL_BUDGET_DIR": "records"})
        file = folder / "controller.pid"
        eventually(lambda: site.exit_status is not None or (file.exists() and file.read_text()), "step 2")
        assert site.exit_status is None, site.log.read_text()
        os.kill(int(file.read_text()), signal.SIGKILL)
        assert (finish(run), finish(site)) == (0, 0)
        assert "for the study's team; review out/publication before you share it" in run.log.read_text()
        assert json.loads((folder / "out/publication/results.json").read_text())["odds"]["forPublication"]
    finally:
        for process in filter(None, (run, site)):
            process.kill()
    results = json.loads((folder / "out/results.json").read_text())
    assert list(results) == ["baseline", "odds", "own", "rates", "curves", "hazards", "risk"]
    # The learners of a group are strata of their own.
    age = assert_regressions(folder, results, with_cox=not group)["age"]
    assert results["own"]["values"] == pytest.approx({"mean": age.mean(), "deviation": (age - age.mean()).abs().mean()})
    assert results["risk"]["metrics"]["auc"] > 0.55
    ledger = [json.loads(line) for line in (folder / "site/ledger.jsonl").read_text().splitlines()]
    assert [entry["step"] for entry in ledger if entry.get("name") == "own"] == [1, 2, 2]
    assert json.loads((folder / "out/summary.json").read_text())["restarts"]["controller"] == 1
    shown = CliRunner().invoke(main, ["results", str(folder / "out"), "-o", str(folder / "tables")])
    assert "hazard ratio (95 % CI)" in shown.stdout
    assert shown.stdout in next(folder.glob("**/run.log")).read_text()
    assert json.loads((folder / "tables/risk.xgboost.json").read_text()) == results["risk"]["model"]


@pytest.mark.slow
def test_the_study_behind_a_masked_aggregator(folder):
    """The aggregator's three learners have the same table, so the pooled rows have it three times."""

    def change(spec):
        spec["learnerGroups"] = [spec["learnerGroups"][0] | {"aggregator": {"learners": 3}}]
        spec["analyses"] = [entry for entry in spec["analyses"] if entry["type"] in ("Glm", "Cox")]
        spec["accept"] = ["RowsRepeated"]

    edit(folder, change)
    for copy in "bc":
        shutil.copy(folder / "data/hospital-a.csv", folder / f"data/hospital-{copy}.csv")
    run = metisfl(folder, "run", "run", "federation.yaml", "--output", "out")
    try:
        assert finish(run) == 0, run.log.read_text()
    finally:
        run.kill()
    assert_regressions(folder, json.loads((folder / "out/results.json").read_text()))


def test_check_runs_each_analysis_on_one_table_and_names_those_that_fail(folder):
    broken = {"name": "own", "type": "Custom", "entrypoint": "spread:Spread", "columns": ["marker"]}
    edit(folder, lambda spec: spec["analyses"].append(broken))
    assert finish(metisfl(folder, "check", "check", "federation.yaml")) == 1
    text = next(folder.glob("**/check.log")).read_text()
    assert re.search(r"table +600 rows\n +baseline +\d+ steps? in", text)
    assert re.search(
        r"own +no result: contribute\(\), for a site without rows, raised KeyError: 'age' \(spread.py", text
    )
    assert "there is no result for own" in text
