"""A season of a generated project at external sites: a resume with other code, a late site, a departure, and harmful
last rounds. All that is said of the result is computed again from its file, and from the sites' files and ledgers."""

import hashlib
import json
import re

import numpy as np
import pytest
import yaml
from click.testing import CliRunner
from safetensors.numpy import load_file

from metisfl import find_model
from metisfl_cli.main import main
from tests.support.coordinator import study  # noqa: F401 - a fixture
from tests.support.table_template import with_plain_network

ROWS = {"north": 400, "south": 250, "west": 150, "east": 200}
FIRST_SITES = ["north", "south", "west"]
STAYING = ["east", "north", "south"]
RESUMED_AFTER, LEAVES_IN, LAST_GOOD, LAST = 3, 7, 11, 14
WARDS = [f"ward {number}" for number in range(15)]

EDITS = {
    'table = context.table(context.parameters["data"], held_out=0.2, divide=True)': (
        'table, tests = context.table("train.csv", held_out=0), context.table("test.csv", held_out=1)'
    ),
    "model = build_model(table)": "torch.manual_seed(0); model = build_model(table)",
    "test=table.test": "test=tests.test",
    "optimizer=torch.optim.Adam,": "",
}
SITE = f"""

class Site(MyLearner):
    def train(self, weights, task):
        import os, signal, time

        if task.round == {LEAVES_IN} and self.context.learner_id == "west-0":
            (self.context.state_dir / "leaving").write_text("Left")
            os.kill(os.getpid(), signal.SIGTERM)
            while not task.cancelled:
                time.sleep(0.05)
            task.report(0)
        before = {{name: array.copy() for name, array in weights.items()}}
        result = super().train(weights, task)
        if task.round > {LAST_GOOD}:  # Steps in the wrong direction.
            for name, array in result.weights.items():
                array += 3 * (before[name] - array)
        return result
"""


def write_table(file, rows, seed, noise=1.0):
    """Returns the numeric columns, the wards and the classes."""
    random = np.random.default_rng(seed)
    numbers = np.c_[random.normal(60, 10, rows), random.normal(0, 1, rows)].round(3)
    wards = np.arange(rows) % len(WARDS)
    classes = (numbers[:, 1] + noise * random.normal(size=rows) > 0.3).astype(int)
    cells = zip(*numbers.T, np.array(WARDS)[wards], np.array(["no", "yes"])[classes], strict=True)
    file.parent.mkdir(exist_ok=True)
    file.write_text("\n".join(["age,marker,ward,relapse", *(",".join(map(str, row)) for row in cells), ""]))
    return numbers, wards, classes


def scores(model, scale, tables):
    """The metrics and the confusion matrix of the template's network on these tables together, in float64."""
    numbers, wards, classes = (np.concatenate(column) for column in zip(*tables, strict=True))
    inputs = np.c_[(numbers - scale.mean(axis=0)) / scale.std(axis=0), np.eye(len(WARDS))[wards]]
    logits = np.maximum(inputs @ model["0.weight"].T + model["0.bias"], 0) @ model["2.weight"].T + model["2.bias"]
    risks = 1 / (1 + np.exp(logits[:, 0] - logits[:, 1]))
    metrics = {
        "accuracy": np.mean((risks > 0.5) == classes),
        "auc": np.mean(risks[classes == 1, None] > risks[classes == 0]),
        "recall": np.mean(risks[classes == 1] > 0.5),
        "precision": np.mean(classes[risks > 0.5]),
        "loss": -np.log(np.where(classes, risks, 1 - risks)).mean(),
    }
    return metrics, np.bincount(2 * classes + (risks > 0.5), minlength=4).reshape(2, 2)


def table_in(browser, selector):
    header, *rows = [line.split("\t") for line in browser.text(f"{selector} table").splitlines()]
    return {row[0]: dict(zip(header, row, strict=True)) for row in rows}


def metisfl(*arguments):
    result = CliRunner().invoke(main, list(map(str, arguments)))
    assert result.exit_code == 0, result.output
    return result


def run_season(study):  # noqa: F811
    write_table(study.root / "sample.csv", 600, seed=0)
    metisfl("new", study.root / "project", "--data", study.root / "sample.csv", "--target", "relapse")
    code = with_plain_network((study.root / "project" / "learner.py").read_text()) + SITE
    for old, new in EDITS.items():
        assert old in code, f"the template no longer has {old}"
        code = code.replace(old, new)
    generated = yaml.safe_load((study.root / "project" / "federation.yaml").read_text())["spec"]
    generated["table"]["columns"][2]["values"] = WARDS
    spec = {
        "learner": {"entrypoint": "learner:Site"},
        "training": {"epochs": 1, "batchSize": max(ROWS.values()), "learningRate": "0.2"},
        **{key: generated[key] for key in ("table", "evaluation")},
    }
    corrected = code.replace("train=table.train,", "train=table.train,  # corrected")
    faulty = code.replace("train=table.train,", "train=(table.train[0] / 2, table.train[1]),")

    for sites, options, text, rounds in (
        (FIRST_SITES, [], faulty, RESUMED_AFTER),
        (list(ROWS), ["--resume"], corrected, LAST),
    ):
        run = study.run(sites, *options, code=text, termination={"maxRounds": rounds}, **spec)
        # The others would not wait for a site that has never joined.
        joined = [study.join(site, "--allow-metric-details", code=text) for site in sites if site not in FIRST_SITES]
        if joined:
            study.until(lambda: any(learner["connected"] for learner in study.document()["learners"]))
        joined += [study.join(site, "--allow-metric-details", code=text) for site in FIRST_SITES]
        assert [process.wait(400) for process in (run, *joined)] == [0] * (1 + len(sites)), study.log()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_everything_describes_the_result(study, browser):  # noqa: F811
    training, held_out = {}, {}
    for seed, (site, rows) in enumerate(ROWS.items(), 1):
        noise = 3.0 if site == "east" else 1.0  # The late site raises the mean loss.
        training[site] = write_table(study.root / site / "train.csv", rows, seed, noise)
        held_out[site] = write_table(study.root / site / "test.csv", rows // 2, 10 + seed, noise)
    run_season(study)

    # The result's file, and what follows from it.
    file = find_model(study.output)
    model = load_file(file)
    scale = np.concatenate([training[site][0] for site in FIRST_SITES])
    metrics, matrix = scores(model, scale, [held_out[site] for site in STAYING])
    final_metrics, _ = scores(
        load_file(study.output / "final.safetensors"), scale, [held_out[site] for site in STAYING]
    )
    assert final_metrics["loss"] > metrics["loss"] + 0.01
    close = pytest.approx(metrics, abs=2e-3)  # The AUC comes from histograms.

    # The sites' own records.
    rounds = {}
    for site in ROWS:
        uploads = [*study.ledger(site, "model"), *study.ledger(site, "update")]
        bases = [int(entry["taskId"].split("/")[3]) for entry in uploads if not entry["initial"]]
        rounds[f"{site}-0"] = sum(base < LAST_GOOD for base in bases)
    assert list(rounds.values()) == [LAST_GOOD, LAST_GOOD, LEAVES_IN - 1, LAST_GOOD - RESUMED_AFTER]
    for site in STAYING:
        assert find_model(study.root / site / "results").read_bytes() == file.read_bytes()
        assert f"the run's result is version {LAST_GOOD}" in study.read(f"{site}/state/outcome.json")["message"]

    # The summary, the status and the commands that fetch the model.
    for text in (study.log(), metisfl("status", study.output).stdout):
        printed = re.findall(rf"^  (\w+) +([\d.]+) \(version {LAST_GOOD}\)", text, re.MULTILINE)
        assert {name: float(value) for name, value in printed} == close
        assert re.search(r"^  data +1,000 examples at 4 of 4 sites$", text, re.MULTILINE)
    assert study.warnings().keys() == {"CodeChanged", "ExamplesLeftOut"}
    assert f"west-0 ({LEAVES_IN - 1} of {LAST_GOOD} rounds" in study.warnings()["ExamplesLeftOut"]
    fetched = study.root / "fetched.safetensors"
    assert metisfl("model", "get", study.output, "-o", fetched).stderr == ""
    assert fetched.read_bytes() == file.read_bytes()
    by_site = json.loads(metisfl("status", study.output, "--sites", "--json").stdout)
    assert {each["version"] for each in by_site} == {LAST_GOOD}

    # The report.
    metisfl("report", study.output, "-o", study.root / "report.html")
    browser.show(study.root / "report.html")
    about = dict(np.reshape(browser.text("#about").splitlines(), (-1, 2)))
    assert about["Predicts"] == "relapse, as one of 2 classes: no, yes"
    assert (about["Positive class"], about["From"]) == ("yes", "3 columns: age, marker, ward")
    assert about["Result"].startswith(f"version {LAST_GOOD} of {LAST}, which has the best loss")
    assert about["Trained on"] == "1000 examples at 4 of 4 sites"
    assert about["Tested on"] == f"{matrix.sum()} held-out examples at 3 sites"

    lines = browser.text("#figures").splitlines()
    figures = dict(zip(lines[:18:3], map(float, lines[1:18:3]), strict=True))
    figures["loss"] = figures.pop("best loss")
    assert figures.pop("baseline accuracy") == pytest.approx(matrix.sum(axis=1).max() / matrix.sum(), abs=1e-4)
    assert figures == close
    roc = re.match(rf"AUC ([\d.]+): version {LAST_GOOD} ", browser.text("#roc figcaption"))
    assert float(roc[1]) == pytest.approx(metrics["auc"], abs=2e-3)
    confusion = table_in(browser, "#confusion")
    assert [[int(row["predicted no"]), int(row["predicted yes"])] for row in confusion.values()] == matrix.tolist()

    sites = table_in(browser, "#sites")
    assert list(sites) == [f"{site}-0" for site in STAYING]
    for site in STAYING:
        own, _ = scores(model, scale, [held_out[site]])
        # Without an interval, a site's value has two digits.
        shown = {name: float(sites[f"{site}-0"][name].removeprefix("≈")) for name in own}
        assert shown == pytest.approx(own, abs=5e-3 + 2e-3)
    learners = table_in(browser, "[aria-label=Learners]")
    assert {name: int(row["rounds in the result"]) for name, row in learners.items()} == rounds
    assert {name[:-2]: int(row["training examples"]) for name, row in learners.items()} == ROWS
    stored = table_in(browser, "#models")[f"{LAST_GOOD} (result, best)"]
    assert stored["SHA-256"] == hashlib.sha256(file.read_bytes()).hexdigest()
    assert stored["file"] == "model.safetensors, best.safetensors"
    assert {name: float(stored[name]) for name in metrics} == close
    assert browser.complaints() == []
