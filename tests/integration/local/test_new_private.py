"""The project of `metisfl new --epsilon` spends its budget on a model that is worth using."""

import json
import re
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score

import metisfl
from tests.integration.local.interpreter import run
from tests.support.waiting import HANG_SECONDS

SHARED = ("--set=privacy.secureAggregation.type=Masks", "--set=privacy.differentialPrivacy.sharedNoise.colluders=1")


def patients(count: int, seed: int) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    age, smoker = random.normal(55, 12, count).round(1), random.random(count) < 0.3
    risk = 1 / (1 + np.exp(4.3 - (age - 55) / 9 - smoker))
    died = np.where(random.random(count) < risk, "yes", "no")
    pressure = (100 + age / 2 + 10 * smoker + random.normal(0, 5, count)).round(1)
    return pd.DataFrame(
        {"age": age, "smoker": np.where(smoker, "yes", "no"), "died": died, "pressure": pressure, "risk": risk}
    )


def trained(folder: Path, rows: pd.DataFrame, form: str, target: str, *settings: str) -> dict:
    rows.to_csv(folder / "rows.csv", index=False)
    (folder / "mine").mkdir()
    (folder / "mine/public-facts.yaml").write_text(form)
    run(folder, "-m", "metisfl", "new", "mine", "--data", "rows.csv", "--target", target, "--epsilon", "3")
    return json.loads(run(folder, "-m", "metisfl", "run", "mine", "--output", "out", "--json", *settings))


def test_a_rare_outcome_gets_the_right_order_and_the_right_mean_risk(tmp_path: Path) -> None:
    form = "person: none\ncolumns:\n  age: 0 to 110\n  smoker: no, yes\n  died: no, yes\n"
    summary = trained(tmp_path, patients(15_000, 0)[["age", "smoker", "died"]], form, "died")
    assert (summary["rounds"], summary["result"]["version"], summary["warnings"]) == (100, 100, [])
    assert summary["privacy"]["epsilon"] == pytest.approx(3, abs=1e-3)
    assert summary["result"]["metrics"].keys() == {"accuracy", "auc"}

    new = patients(20_000, 1)
    risks = np.array(metisfl.predict(tmp_path / "out", new).columns["probability of yes"])
    assert roc_auc_score(new.died, risks) > roc_auc_score(new.died, new.risk) - 0.02
    assert risks.mean() == pytest.approx(new.risk.mean(), rel=0.2)


@pytest.mark.slow
def test_a_very_rare_outcome_with_useless_columns_gets_no_overconfident_risks(tmp_path: Path) -> None:
    def table(seed: int) -> pd.DataFrame:
        random = np.random.default_rng(seed)
        inputs = pd.DataFrame(random.choice(["no", "yes"], (30_000, 12), p=[0.8, 0.2])).add_prefix("x")
        return inputs.assign(died=np.where(np.arange(30_000) % 200, "no", "yes"))

    form = "person: none\ncolumns:\n  died: no, yes\n" + "".join(f"  x{number}: no, yes\n" for number in range(12))
    trained(tmp_path, table(0), form, "died")
    risks = np.array(metisfl.predict(tmp_path / "out", table(1)).columns["probability of yes"])
    # Each true risk is 1 in 200. The log loss may be a fifth above that of this answer.
    assert -(np.log(risks) + 199 * np.log1p(-risks)).mean() < 1.2 * -(np.log(1 / 200) + 199 * np.log(199 / 200))


@pytest.mark.slow
def test_a_regression_of_persons_with_shared_noise_reports_only_a_clipped_error(tmp_path: Path) -> None:
    rows = patients(12_000, 0)[["age", "smoker", "pressure"]].assign(id=np.arange(12_000) // 2)
    form = "person: id\ncolumns:\n  age: 0 to 110\n  smoker: no, yes\n  pressure: 60 to 200\n"
    summary = trained(tmp_path, rows, form, "pressure", *SHARED)
    assert summary["warnings"] == []
    assert summary["result"]["metrics"] == {"clipped_rmse": pytest.approx(5, abs=0.6)}  # The mean has an error of 9.

    new = patients(500, 1)
    new.loc[0, "pressure"] = 210  # Nobody could know that the bounds are too narrow for this one.
    new.to_csv(tmp_path / "new.csv", index=False)
    assert "500 examples" in run(tmp_path, "-m", "metisfl", "evaluate", "out", "new.csv")


@pytest.mark.slow
def test_a_model_with_far_too_few_events_is_kept_with_a_caveat(tmp_path: Path) -> None:
    form = "person: none\ncolumns:\n  age: 0 to 110\n  died: no, yes\n"
    tight_limit = (
        "--set=privacy.differentialPrivacy.clipNorm=0.01",
        "--set=aggregation.serverOptimizer.learningRate=1",
    )
    trained(tmp_path, patients(30_000, 0)[["age", "died"]], form, "died", *tight_limit)
    assert "scores are far too low" in run(tmp_path, "-m", "metisfl", "status", "out")


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_the_price_has_a_row_for_each_budget(tmp_path: Path) -> None:
    """The command runs several federations, which take longer than HANG_SECONDS beside other tests."""
    patients(1500, 0)[["age", "smoker", "pressure"]].to_csv(tmp_path / "rows.csv", index=False)
    arguments = ["price", "--data", "rows.csv", "--target", "pressure", "--public"]
    told = run(tmp_path, "-m", "metisfl", *arguments, seconds=3 * HANG_SECONDS)
    errors = {label: float(rmse) for label, rmse in re.findall(r"^(ε = \d|no \w+) +([\d.]+)", told, re.MULTILINE)}
    assert list(errors) == ["ε = 1", "ε = 3", "ε = 8", "no privacy", "no inputs"]
    assert [errors["ε = 8"], errors["no privacy"], errors["no inputs"]] == pytest.approx([5, 5, 9], rel=0.2)
    assert re.search(r"1,\d{3} training examples at 3 sites", told)
    assert [file.name for file in tmp_path.iterdir()] == ["rows.csv"]
