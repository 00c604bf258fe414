"""From the tables of three sites to the files of a paper, with the commands of docs/tables/validation.md."""

import json
import re
import shutil
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pandas as pd
import pytest
import yaml
from sklearn.metrics import roc_auc_score

import metisfl
from metisfl.api.documents import WarningDocument
from metisfl_driver.local.results.methods import methods_text
from metisfl_driver.local.results.publication import publication_of_run
from metisfl_driver.local.results.record import read_record
from metisfl_reports.result_files.publication import publication_files
from tests.support import commands

SITES = ("north", "south", "west")
INTERVAL = r"0\.\d+ \(0\.\d+ to 0\.\d+\)"


@pytest.fixture
def command(tmp_path):
    shutil.copy(Path(__file__).with_name("risk_learner.py"), tmp_path)
    random = np.random.default_rng(0)
    for site in SITES:
        x, sex = random.normal(0, 2, 400).round(2), random.choice(["f", "m"], 400)
        rows = pd.DataFrame({"x": x, "sex": sex, "died": (random.logistic(size=400) < x).astype(int)})
        rows.to_csv(tmp_path / f"{site}.csv", index=False)
    categories = {"sex": ["f", "m"], "died": ["0", "1"]}
    columns = [{"name": name, "type": "Category", "values": values} for name, values in categories.items()]
    spec = {
        "learner": {"entrypoint": "risk_learner:RiskLearner"},
        "table": {"columns": [{"name": "x"}, *columns], "target": "died", "scaling": "None", "statistics": "Disabled"},
        "training": {"learningRate": "0.3", "seed": 0},
        "termination": {"maxRounds": 2},
        "learnerGroups": [{"name": site, "parameters": {"data": str(tmp_path / f"{site}.csv")}} for site in SITES],
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "risk"}}
    (tmp_path / "federation.yaml").write_text(yaml.safe_dump(head | {"spec": spec}))

    def run(line):
        done = commands.run(line.split(), tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_a_run_shows_its_intervals_and_writes_the_files_of_a_paper(command, tmp_path):
    options = "--set table.subgroups=[sex] --set evaluation.localBaseline=true --json"
    result = json.loads(command(f"run federation.yaml --output trained {options}"))["result"]
    lower, upper = result["intervals"]["auc"]
    assert lower < result["metrics"]["auc"] < upper
    assert "loss" not in result["intervals"]

    assert re.search(
        r"auc +0\.\d+ \(version 2\), 95 % CI 0\.\d+ to 0\.\d+ from \d+ examples", command("status trained")
    )
    assert re.search(rf"north-0 .*{INTERVAL}", command("status trained --sites"))
    assert re.search(rf"auc.* {INTERVAL}", command("compare trained"))
    assert "Net benefit of treating" in (tmp_path / "trained/report.html").read_text()

    paper = tmp_path / "trained/publication"
    overall = pd.read_csv(paper / "validation.csv").set_index("metric")
    assert (overall.lower["auc"], overall.upper["auc"]) == pytest.approx((lower, upper), abs=0.005)
    assert {"calibration_slope", "observed_expected", "specificity"} <= set(overall.index)
    assert set(pd.read_csv(paper / "validation_subgroups.csv").label) == {"f", "m"}
    assert set(pd.read_csv(paper / "validation_gains.csv").label) == set(SITES)
    assert ">north<" in (paper / "validation_sites.svg").read_text()
    for figure in ("calibration", "decision", "sites", "subgroups"):
        assert ElementTree.fromstring((paper / f"validation_{figure}.svg").read_text()).findall("{*}polyline")
    methods = (paper / "methods.txt").read_text()
    assert all(words in methods for words in ("for 2 rounds", "formed by sex", "DeLong", "At 3 training sites"))
    assert "unweighted mean" not in methods
    assert "learning rate 0.3" in methods
    assert not any(words in methods for words in ("secure aggregation", "gradients", "planned"))

    record = read_record(tmp_path / "trained/summary.json")
    changed = yaml.safe_load(record.federation_yaml)
    changed["spec"]["training"]["gradientSteps"] = {"localRounds": 1}
    changed["spec"]["table"]["columns"].append({"name": "stage", "type": "Category", "values": ["I", "II"]})
    changed["spec"]["table"]["subgroups"].append("stage")
    record = record.model_copy(update={"federation_yaml": yaml.safe_dump(changed)})
    methods = methods_text(record)
    assert "rounds 2 to 2 was one step of the optimiser SOAP" in methods
    assert "Subgroups by stage were planned" in methods

    # A study of 0.10.0 stays without steps if one of its sites could not take them.
    message = "the learners train locally instead of taking training.gradientSteps, which can give a worse model"
    warning = WarningDocument(reason="SettingIgnored", learner="", message=message, rounds=1, last_round=2)
    methods = methods_text(record.model_copy(update={"warnings": [warning]}))
    assert "The sites trained locally" in methods
    assert "gradients" not in methods

    changed["spec"]["accept"] = ["TargetRepeated"]
    faulty = record.model_copy(update={"federation_yaml": yaml.safe_dump(changed)})
    files = publication_files(publication_of_run(faulty))
    for name in ("index.html", "methods.txt"):
        assert "The result may be wrong, because the run went on despite TargetRepeated." in files[name]
        assert "may be wrong" not in (paper / name).read_text()


def test_each_site_is_left_out_in_turn_and_compare_gives_the_same_table(command, tmp_path):
    assert re.search(
        rf"pooled +1200 +{INTERVAL}", command("leave-out federation.yaml --output out --no-progress --jobs 1")
    )
    table = pd.read_csv(tmp_path / "out/publication/left-out.csv")
    models = sorted((tmp_path / "out").rglob("model.safetensors"))
    for site, model in zip(SITES, models, strict=True):
        rows = pd.read_csv(tmp_path / f"{site}.csv")
        logits = np.c_[rows.x, rows.sex == "f", rows.sex == "m"] @ metisfl.read_model(model)["w"]
        (shown,) = table[(table.label == site) & (table.metric == "auc")].itertuples()
        assert (shown.examples, shown.value) == (400, pytest.approx(roc_auc_score(rows.died, logits), abs=0.006))

    written = [model.stat().st_mtime_ns for model in models]
    command("leave-out federation.yaml --output out --no-progress")
    assert [model.stat().st_mtime_ns for model in models] == written

    command(f"compare {' '.join(str(model.parent.relative_to(tmp_path)) for model in models)} --left-out figures")
    assert pd.read_csv(tmp_path / "figures/left-out.csv").equals(table)
    assert (tmp_path / "figures/left-out_auc.svg").exists()
