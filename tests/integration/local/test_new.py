"""What `metisfl new` writes runs at once, and gives a model that can be used."""

import json
import re
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest

from tests.integration.local.interpreter import run
from tests.support.growing_table import MONTHS, held_out_loss, write_month


@pytest.mark.parametrize(
    "framework",
    ["sklearn", *(pytest.param(name, marks=pytest.mark.slow) for name in ("torch", "jax", "keras", "transformers"))],
)
def test_a_new_federation_learns(framework: str, tmp_path: Path) -> None:
    needed = {"jax": "flax", "keras": "tensorflow"}.get(framework, framework)
    if find_spec(needed) is None:
        pytest.skip(f"{needed} is not installed")
    run(tmp_path, "-m", "metisfl", "new", "mine", "--framework", framework)
    run(tmp_path, "-m", "metisfl", "run", "mine", "--output", "out")
    told = run(tmp_path / "mine", "predict.py", "../out")
    correct = re.fullmatch(r"(\d+)% of \d+ new \w+ are right\n", told)
    assert correct is not None, told
    assert int(correct[1]) >= 94


def train_and_predict(folder: Path, unseen: str, *options: str) -> str:
    """Returns what predict.py prints for `unseen`, with the model that `metisfl new` recommends."""
    (model,) = re.findall(r"metisfl predict (\S+)", run(folder, "-m", "metisfl", "new", "mine", *options))
    assert "warning" not in run(folder / "mine", "-m", "metisfl", "run", ".", "--output", "trained")
    return run(folder / "mine", "predict.py", model, f"../{unseen}")


def predictions(folder: Path, unseen: str, *options: str) -> list[str]:
    return re.findall(r": (\S+)", train_and_predict(folder, unseen, *options))


@pytest.mark.slow
def test_a_folder_of_images_is_learned(tmp_path: Path) -> None:
    from PIL import Image
    from sklearn.datasets import load_digits

    digits, names = load_digits(n_class=3), np.array(["zero", "one", "two"])
    for index, (pixels, name) in enumerate(zip(digits.images, names[digits.target], strict=True)):
        folder = tmp_path / ("unseen" if index < 100 else f"digits/{name}")
        folder.mkdir(parents=True, exist_ok=True)
        Image.fromarray((pixels * 15).astype(np.uint8)).save(folder / f"{index:04}.PNG")
    (tmp_path / "digits" / "one" / "._0001.png").write_text("metadata of macOS")
    assert np.mean(names[digits.target[:100]] == predictions(tmp_path, "unseen", "--data", "digits")) > 0.93
    document = json.loads((tmp_path / "mine/trained/summary.json").read_text())["document"]
    (matrix,) = document["confusionMatrices"]
    assert matrix["classes"] == ["one", "two", "zero"]
    assert document["reason"] == "Plateau"


@pytest.mark.slow
def test_the_classes_of_a_table_are_learned(tmp_path: Path) -> None:
    from sklearn.datasets import load_breast_cancer

    table = load_breast_cancer(as_frame=True).frame.sample(frac=1, random_state=0)
    table["target"] = np.where(table["target"], "benign", "malignant")
    table["scanner"] = ["not in the training", *np.resize(["old", "new"], len(table) - 1)]
    table[100:].to_csv(tmp_path / "all.csv", index=False)
    table[:100].drop(columns="target").to_csv(tmp_path / "unseen.csv", index=False)
    predicted = predictions(tmp_path, "unseen.csv", "--data", "all.csv", "--target", "target")
    assert np.mean(table["target"][:100] == predicted) > 0.93


@pytest.mark.slow
def test_a_large_numeric_target_is_learned_about_as_well_as_by_least_squares(tmp_path: Path) -> None:
    from sklearn.datasets import load_diabetes
    from sklearn.linear_model import LinearRegression

    x, y = load_diabetes(return_X_y=True, as_frame=True, scaled=False)
    y *= 1000
    x.assign(cost=y)[100:].to_csv(tmp_path / "all.csv", index=False)
    x[:100].to_csv(tmp_path / "unseen.csv", index=False)
    predicted = np.array(predictions(tmp_path, "unseen.csv", "--data", "all.csv", "--target", "cost"), float)
    reference = LinearRegression().fit(x[100:], y[100:]).predict(x[:100])
    assert np.linalg.norm(predicted - y[:100]) < 1.1 * np.linalg.norm(reference - y[:100])


@pytest.mark.slow
def test_another_target_is_learned_from_the_files_of_two_sites(tmp_path: Path) -> None:
    import pandas as pd

    random = np.random.default_rng(0)
    area = random.uniform(40, 200, 700)
    energy = area / 30 + random.normal(0, 0.3, 700)
    houses = pd.DataFrame({"id": [f"{n:04}" for n in range(700)], "area": area, "energy": energy})
    houses["price"] = 3000 * area + random.normal(0, 40_000, 700)
    for name, rows in {"north": houses[:400], "south": houses[400:600], "unseen": houses[600:]}.items():
        rows.to_csv(tmp_path / f"{name}.csv", index=False)
    run(tmp_path, "-m", "metisfl", "new", "mine", "--data", "north.csv", "--data", "south.csv", "--target", "price")
    changes = ["--set", "table.target=energy", "--set", "termination.maxRounds=5"]
    told = run(tmp_path / "mine", "-m", "metisfl", "run", ".", "--output", "trained", *changes)
    assert "warning" not in told
    assert float(re.findall(r"baseline rmse (\S+)", told)[0]) == pytest.approx(energy.std(), rel=0.2)
    run(tmp_path / "mine", "predict.py", "trained", "../unseen.csv", "--output", "predictions.csv")
    predicted = pd.read_csv(tmp_path / "mine/predictions.csv", dtype={"id": str})
    assert list(predicted["id"]) == list(houses["id"][600:])
    assert np.sqrt(np.mean((predicted["prediction"] - energy[600:]) ** 2)) < 0.4  # The noise alone gives 0.3.


@pytest.mark.slow
def test_a_noisy_table_gets_probabilities_about_as_good_as_those_of_logistic_regression(tmp_path: Path) -> None:
    import pandas as pd
    from sklearn.linear_model import LogisticRegression

    random = np.random.default_rng(0)
    x = pd.DataFrame(random.normal(size=(1600, 20))).add_prefix("x")
    y = np.where(x["x0"] + random.logistic(size=len(x)) > 0, "ill", "well")
    x.assign(outcome=y)[:600].to_csv(tmp_path / "all.csv", index=False)
    x[600:].to_csv(tmp_path / "unseen.csv", index=False)
    printed = train_and_predict(tmp_path, "unseen.csv", "--data", "all.csv", "--target", "outcome")
    labels, probabilities = np.transpose(re.findall(r": (\S+) with probability (\S+)", printed))
    brier_score = np.mean((probabilities.astype(float) - (labels == y[600:])) ** 2)
    reference = LogisticRegression().fit(x[:600], y[:600]).predict_proba(x[600:])[:, 0]
    assert brier_score < 1.1 * np.mean((reference - (y[600:] == "ill")) ** 2)


@pytest.mark.slow
def test_time_stamps_are_learned_about_as_well_as_by_boosting_and_the_run_ends_at_a_plateau(tmp_path: Path) -> None:
    import pandas as pd
    from sklearn.ensemble import HistGradientBoostingRegressor

    random = np.random.default_rng(0)
    times = pd.Timestamp("2022-01-01") + pd.to_timedelta(random.integers(0, 2 * 365 * 24, 3000), unit="h")
    parts = pd.DataFrame({"hour": times.hour, "weekday": times.day_of_week, "month": times.month, "year": times.year})
    parts["rain"] = random.exponential(size=len(times)).round(2)
    busy_hours = np.where(parts.weekday < 5, parts.hour.isin([7, 8, 17, 18]), parts.hour.between(11, 16))
    season = 1.5 - np.cos(parts.month * np.pi / 6) / 2 + 0.3 * (parts.year - 2022)
    rentals = (50 + 200 * busy_hours) * season - 20 * parts.rain + random.normal(0, 40, len(times))
    table = pd.DataFrame({"time": times.strftime("%d/%m/%Y %H:%M"), "rain": parts.rain, "rentals": rentals})
    table[:2000].to_csv(tmp_path / "all.csv", index=False)
    table[2000:].drop(columns="rentals").to_csv(tmp_path / "unseen.csv", index=False)

    predicted = np.array(
        predictions(tmp_path, "unseen.csv", "--data", "all.csv", "--target", "rentals", "--no-time"), float
    )
    reference = HistGradientBoostingRegressor().fit(parts[:2000], rentals[:2000]).predict(parts[2000:])
    assert np.linalg.norm(predicted - rentals[2000:]) < 1.15 * np.linalg.norm(reference - rentals[2000:])
    assert json.loads((tmp_path / "mine/trained/summary.json").read_text())["document"]["reason"] == "Plateau"


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("resumes", [False, True], ids=["from the result", "resumed"])
def test_no_month_is_worse_than_the_one_before(tmp_path: Path, resumes: bool) -> None:
    file, project, earlier = tmp_path / "rows.csv", tmp_path / "mine", tmp_path / "earlier.safetensors"
    write_month(file, MONTHS["january"])
    run(tmp_path, "-m", "metisfl", "new", "mine", "--data", "rows.csv", "--target", "relapse")
    for number, (month, rows) in enumerate(MONTHS.items()):
        write_month(file, rows)
        output = tmp_path / "metisfl-runs" / f"mine-{0 if resumes else number}"
        options = ["--output", str(output), "--set", "learnerGroups.0.replicas=2"]
        if number and resumes:
            options += ["--resume", "--set", f"termination.plateau.rounds={10 + number}"]
        elif number:
            options += ["--set", "initialModel={from: Federation, federation: mine}"]
        summary = json.loads(run(tmp_path, "-m", "metisfl", "run", "mine", "--json", *options))
        assert summary["warnings"] == []
        loss = held_out_loss(output, project, file)
        assert loss == pytest.approx(summary["result"]["metrics"]["loss"], abs=1e-3)
        if number:
            before = held_out_loss(earlier, project, file)
            print(f"{month}: {loss:.4f}, and the earlier result has {before:.4f}")
            assert loss <= before + 1e-5
        earlier.write_bytes((output / "best.safetensors").read_bytes())
