"""A generated project on unequal claims with one file name, with an evaluator and a site that is added later.

After its end, the run continues without one of its sites, and with code that does harm.
"""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pandas as pd
import pytest
import torch
import yaml
from click.testing import CliRunner
from safetensors.torch import load_file

from metisfl_cli.main import main
from tests.support.local_runs import report_data
from tests.support.table_template import with_plain_network

ROWS = {"north": 900, "south": 300, "east": 500, "judge": 230}
RATE = 0.2
# With one step of SGD on all rows, a round equals a step of central training. The evaluator is unchanged.
EDITS = {"held_out=0.2": "held_out=0.2 * context.evaluator", "torch.optim.Adam": "torch.optim.SGD"}
SLOWLY = """
    def train_without_copy(self, weights, task):
        __import__("time").sleep(1)
        return super().train_without_copy(weights, task)
"""
SETTINGS = {
    "training": {"epochs": 1, "batchSize": 1000, "learningRate": str(RATE)},
    "evaluation": {},
    "termination": {"maxRounds": 1000},
    "controller": {"keepVersions": 1000},
}
HARM = ("train=table.train,", "train=(table.train[0], 0 * table.train[1] + 1),")
"""Most of the evaluator's rows are of the other class."""
HARMFUL_ROUNDS = 3
BEST = {"best": {"metric": "loss", "goal": "Minimise", "source": "Evaluators"}}


def table_of(site):
    chance = np.random.default_rng(ROWS[site])
    dose, weight = chance.normal(ROWS[site] / 200, 1, ROWS[site]), chance.normal(70, 9, ROWS[site])
    outcome = np.where(dose + chance.normal(size=ROWS[site]) > 3, "yes", "no")
    return pd.DataFrame({"dose": dose.round(4), "weight": weight.round(4), "outcome": outcome})


def group(site):
    return {
        "name": site,
        "role": "Evaluator" if site == "judge" else "Learner",
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": site}}],
        "volumeMounts": [{"name": "data", "mountPath": "/workspace/data"}],
    }


def examples(*sites):
    """The inputs are standardised with the statistics of the sites that were there from the start."""
    rows = pd.concat(map(table_of, sites))
    first = pd.concat(map(table_of, ["north", "south"]))[["dose", "weight"]]
    inputs = (rows[["dose", "weight"]] - first.mean()) / first.std(ddof=0)
    return torch.tensor(inputs.to_numpy()), torch.tensor((rows.outcome == "yes").to_numpy()).long()


def test_every_row_is_used_once_and_the_model_is_that_of_a_plain_loop(restricted_lab, tmp_path, monkeypatch):
    lab = restricted_lab
    monkeypatch.chdir(tmp_path)

    def metisfl(*arguments):
        result = CliRunner().invoke(main, arguments)
        assert result.exit_code == 0, result.output
        return result.stdout

    def submit(*sites, **settings):
        document["spec"] |= SETTINGS | settings | {"learnerGroups": [group(site) for site in sites]}
        document["spec"]["learner"]["parameters"] = {"data": "data/table.csv"}
        (tmp_path / "study/federation.yaml").write_text(yaml.safe_dump(document))
        metisfl("submit", "study", "-n", lab.namespace)

    def put(site):
        return lab.metisfl("data", "put", f"{site}/table.csv", "--claim", site, "--create", "1Gi")

    def version(number):
        metisfl("model", "get", "study", "-n", lab.namespace, "--version", str(number), "-o", f"{number}.safetensors")
        return load_file(f"{number}.safetensors")

    for site in ROWS:
        (tmp_path / site).mkdir()
        table_of(site).to_csv(f"{site}/table.csv", index=False)
    with ThreadPoolExecutor() as threads:
        for output in threads.map(put, ROWS):
            assert "copied and verified" in output
    metisfl("new", "study", "--data", "north/table.csv", "--target", "outcome")
    document = yaml.safe_load((tmp_path / "study/federation.yaml").read_text())
    code = with_plain_network((tmp_path / "study/learner.py").read_text())
    for before, after in EDITS.items():
        assert before in code
        code = code.replace(before, after)
    (tmp_path / "study/learner.py").write_text(code + SLOWLY)

    submit("north", "south", "judge")
    lab.until("two rounds", lambda: lab.status("study").get("currentRound", 0) > 2, 300)
    submit("north", "south", "judge", "east")
    lab.until(
        "the new site trains", lambda: sum("east-0" in each.contributors for each in lab.rounds("study")) > 2, 300
    )
    lab.until("the evaluator is there", lambda: any(each.test_examples for each in lab.controller("study").evaluators))
    status, rounds = lab.controller("study"), lab.rounds("study")

    counts = {each.group: (each.usable_rows, each.train_examples, each.test_examples) for each in status.learners}
    assert counts == {site: (ROWS[site], ROWS[site], 0) for site in ("north", "south", "east")}
    assert [(each.usable_rows, each.test_examples) for each in status.evaluators] == [(ROWS["judge"], ROWS["judge"])]
    assert ({warning.reason for warning in status.warnings}, status.incarnation) == (set(), 1)

    model = torch.nn.Sequential(torch.nn.Linear(2, 64), torch.nn.ReLU(), torch.nn.Linear(64, 2)).double()
    model.load_state_dict(version(0))
    optimizer = torch.optim.SGD(model.parameters(), RATE)
    for each in rounds:
        assert {"north-0", "south-0"} <= set(each.contributors)
        x, y = examples(*(name.removesuffix("-0") for name in each.contributors))
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
    for name, tensor in version(rounds[-1].version).items():
        np.testing.assert_allclose(tensor, model.state_dict()[name], atol=1e-4)

    submit("north", "south", "judge", "east", termination={"maxRounds": len(rounds)})
    last = lab.until_complete("study")["globalModel"]["version"] + HARMFUL_ROUNDS
    assert HARM[0] in code
    (tmp_path / "study/learner.py").write_text(code.replace(*HARM) + SLOWLY)
    submit("north", "judge", "east", termination={"maxRounds": last}, evaluation=BEST)
    lab.until("the last version", lambda: lab.status("study").get("globalModel", {}).get("version") == last, 300)
    status, rounds = lab.until_complete("study"), lab.rounds("study")

    result = status["result"]
    assert result["version"] <= last - HARMFUL_ROUNDS
    model.load_state_dict(version("result"))
    x, y = examples("judge")
    loss = pytest.approx(torch.nn.functional.cross_entropy(model(x), y).item(), rel=1e-3)
    assert {each["name"]: float(each["value"]) for each in result["evaluatorMetrics"]}["loss"] == loss
    lab.metisfl("model", "get", "study", "-o", str(tmp_path / "default.safetensors"))
    assert (tmp_path / "default.safetensors").read_bytes() == (tmp_path / "result.safetensors").read_bytes()

    # The plain loop has confirmed the contributors of the rounds.
    made_by = Counter(name for each in rounds[: result["version"]] for name in each.contributors)
    trained_on = sum(ROWS[name.removesuffix("-0")] for name in made_by)
    assert result["trainedOn"].startswith(f"{trained_on:,} examples at {len(made_by)} of 3 sites")
    assert {source["learners"] for source in status["rows"]["sources"]} == {*made_by, "judge-0"}

    metisfl("report", "study", "-n", lab.namespace)
    page = report_data(tmp_path / "report.html")
    assert {each.name: each.value for each in page.federation.evaluator_metrics}["loss"] == loss
    assert {curve.version for curve in page.federation.roc_curves} == {result["version"]}
    assert Counter({each.id: each.result_rounds for each in page.learners}) == made_by
