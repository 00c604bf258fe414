"""The examples whose rules instruct learners equal plain loops, and their results can be used."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner
from sklearn.datasets import load_digits

import metisfl
from metisfl_cli.main import main
from tests.support import instructed
from tests.support.instructed import EXAMPLES, SITES, accuracy, as_matrix, federated_averaging
from tests.support.local_runs import Starter, processes_of
from tests.support.waiting import HANG_SECONDS

GROUPS = {"cluster-0": (0, 2), "cluster-1": (1, 3)}
HELD = """
import learner
from tests.support.holds import hold

class Held(learner.{}):
    def train(self, weights, task):
        hold(self.context.learner_id, task.round)
        return super().train(weights, task)
"""
PREDICTING = """
import learner, numpy as np
from metisfl_learner import NewExample, Predictor

class Site(learner.DigitsLearner):
    @classmethod
    def create_predictor(cls, trained):
        w, b = trained.weights["w"], trained.weights["b"]
        read = lambda file: [NewExample(str(number), row) for number, row in enumerate(np.load(file))]
        return Predictor(lambda batch: (batch @ w + b)[:, 0], read)
"""
RULE = """
from metisfl.extensions import Aggregation, Instruction

class Own(Aggregation):
    def instruct(self, learner):
        return Instruction(learner if self.models else None, {"step": int(learner[-1]) + 1})

    def aggregate(self, model, updates):
        for update in updates:
            self.models[update.learner] = {"weight": update.values["next"]}
        return model
"""
TORCH = """
from dataclasses import replace
import torch
from metisfl_learner import Evaluation
from metisfl_learner.adapters.torch import TorchLearner

class Site(TorchLearner):
    def __init__(self, context):
        model = torch.nn.Linear(1, 1, bias=False)
        torch.nn.init.zeros_(model.weight)
        x = torch.arange(8.0)[:, None] + 8 * context.partition.index
        super().__init__(context, model, (x[:4], x[:4]), (x[4:], x[4:]), torch.nn.MSELoss())

    def train(self, weights, task):
        values = {"next": torch.tensor(weights["weight"] + task.values["step"])}
        return replace(super().train(weights, task), values=values)

    def evaluate(self, weights):
        return Evaluation(4, {"loss": abs(weights["weight"].item() - 2 * self.context.values.get("step", 0))})
"""
SCRIPT = """
import pathlib, numpy as np
from metisfl_learner import script

model, context = {"weight": np.zeros((1, 1))}, script.context()
evaluate = lambda: {"loss": abs(model["weight"].item() - 2 * context.values["step"])}
for _ in script.rounds(model, examples=4, test_examples=4, evaluate=evaluate, version="result"):
    model["weight"] += context.values["step"]
    script.send_values({"next": model["weight"]})
pathlib.Path(f"{context.learner_id}.txt").write_text(str(model["weight"].item()))
"""


def command(*arguments):
    return CliRunner().invoke(main, list(map(str, arguments)))


def run_with_killed_controller(example, learner_class, folder, holds, *options):
    """Kill the controller in round 3, after the other sites have trained. The run starts it again."""
    shutil.copytree(EXAMPLES / example, folder, dirs_exist_ok=True)
    (folder / "held.py").write_text(HELD.format(learner_class))
    start = Starter(folder, (folder / "federation.yaml").read_text(), "", forked=True)
    holds.arm("site-1", 3)
    run = start("--set=learner.entrypoint=held:Held", "--set=termination.maxRounds=5", *options)
    try:
        run.until_held(holds, "site-1", 3)
        os.kill(processes_of(run.output)["controller"], signal.SIGKILL)
        holds.release("site-1", 3)
        status, out, err = run.finish()
    finally:
        start.end()
    assert status == 0, out + err
    summary = json.loads((run.output / "summary.json").read_text())
    assert summary["document"]["incarnation"] == 2
    assert not summary["warnings"]
    return run.output, summary, out


@pytest.mark.usefixtures("preloaded_torch")
def test_clustered_training_equals_a_plain_loop_through_a_killed_controller(tmp_path, holds):
    output, summary, printed = run_with_killed_controller("clusters", "DigitsLearner", tmp_path, holds)

    expected = {name: federated_averaging(sites, 5) for name, sites in GROUPS.items()}
    evaluations = {each["learner"]: each for each in summary["evaluations"]}
    for name, sites in GROUPS.items():
        file = metisfl.find_model(output, name)
        np.testing.assert_allclose(as_matrix(metisfl.read_model(file)), expected[name], atol=1e-10)
        assert f"named-models/{name}/model.safetensors (site-{sites[0]}, site-{sites[1]})" in printed
        for site in sites:
            assert evaluations[f"site-{site}"]["model"] == name
            assert evaluations[f"site-{site}"]["metrics"]["accuracy"] == accuracy(expected[name], site)

    one_model = federated_averaging(SITES, 5)
    assert summary["document"]["metrics"][0]["value"] > 0.85
    assert np.mean([accuracy(one_model, site) for site in SITES]) < 0.55
    # Each site uploads one model of 650 values, and its 640 class means.
    assert summary["rounds"][0]["bytesReceived"] < 1.05 * 4 * 8 * (650 + 640)

    assert command("export", output, "-o", tmp_path / "run.tar").exit_code == 0
    for run in (output, tmp_path / "run.tar"):
        target = tmp_path / "got.safetensors"
        for unnamed in (
            ["model", "get", run, "-o", target],
            ["predict", run, tmp_path / "rule.py"],
            ["model", "export", run, "-o", tmp_path / "exported"],
        ):
            assert "choose one of cluster-0, cluster-1 with --model" in command(*unnamed).output
        assert command("model", "get", run, "-o", target, "--model", "cluster-1", "--version", 4).exit_code == 0
        np.testing.assert_allclose(as_matrix(metisfl.read_model(target)), federated_averaging((1, 3), 4), atol=1e-10)
    with pytest.raises(ValueError, match="choose one of"):
        metisfl.find_model(output)
    assert metisfl.find_model(output, "global") == output / "model.safetensors"
    assert "global   " in printed
    assert "cluster-0, cluster-1; the metrics are those of the model" in command("status", output).output
    assert "site-3     cluster-1" in command("status", output, "--sites").output


@pytest.mark.slow
def test_fedproto_equals_a_plain_loop_through_a_killed_controller(tmp_path, holds):
    output, summary, _ = run_with_killed_controller("fedproto", "FedProtoLearner", tmp_path, holds)

    prototypes, networks = instructed.fedproto(5)
    for site, layers in enumerate(networks):
        own = metisfl.read_model(output / f"learners/site-{site}/published/personal.safetensors")
        for name, expected in zip(("prototypes", "hidden", "embed", "head"), (prototypes, *layers), strict=True):
            np.testing.assert_allclose(own[name], expected, atol=1e-10)
    assert summary["document"]["metrics"][0]["value"] > 0.7


@pytest.mark.slow
def test_a_simulation_of_clustered_training_equals_a_plain_loop(tmp_path):
    overrides = {"termination.maxRounds": 3}
    result = metisfl.simulate(
        EXAMPLES / "clusters/federation.yaml", workers=1, overrides=overrides, output=tmp_path / "out", progress=False
    )
    for name, sites in GROUPS.items():
        model = metisfl.read_model(metisfl.find_model(result.folder, name))
        np.testing.assert_allclose(as_matrix(model), federated_averaging(sites, 3), atol=1e-10)


@pytest.mark.slow
@pytest.mark.parametrize(
    "learner", [{"entrypoint": "own:Site"}, {"command": ["python", "own.py"]}], ids=["torch", "script"]
)
def test_each_site_ends_with_its_own_model_of_the_result(tmp_path, monkeypatch, learner):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "own.py").write_text(SCRIPT if "command" in learner else TORCH)
    (tmp_path / "rule.py").write_text(RULE)
    spec = {
        "learner": learner,
        "learnerGroups": [{"name": "site", "replicas": 2}],
        "aggregation": {"rule": "Custom", "custom": {"entrypoint": "rule:Own"}},
        "evaluation": {"best": {"metric": "loss", "goal": "Minimise"}},
        "termination": {"maxRounds": 4},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}

    result = metisfl.run(federation, output="out", progress=False)

    # A site's weight grows by its step in each round, and its loss is 0 at two steps.
    assert (result.best.version, result.best.value) == (2, 0)
    for version in (result, result.best):
        with pytest.raises(ValueError, match="choose one of site-0, site-1"):
            _ = version.model
    assert "  global   out/model.safetensors\n" in result.summary
    for site, step in enumerate((1, 2)):
        assert metisfl.read_model(metisfl.find_model("out", f"site-{site}"))["weight"] == 2 * step
        assert metisfl.read_model(f"out/named-models/site-{site}/final.safetensors")["weight"] == 4 * step
        if "command" in learner:
            assert (tmp_path / f"site-{site}.txt").read_text() == str(2.0 * step)


@pytest.mark.slow
def test_a_run_continues_from_its_archive_and_predicts_with_the_chosen_model(tmp_path, monkeypatch):
    shutil.copytree(EXAMPLES / "clusters", tmp_path / "project")
    monkeypatch.chdir(tmp_path / "project")
    Path("predicting.py").write_text(PREDICTING)
    run = ["run", "federation.yaml", "--set=learner.entrypoint=predicting:Site"]
    for arguments in (
        [*run, "--set=termination.maxRounds=2", "--output=../first"],
        ["export", "../first", "-o", "../first.tar"],
        [*run, "--set=termination.maxRounds=4", "--output=../second", "--from=../first.tar"],
    ):
        subprocess.run([sys.executable, "-m", "metisfl", *arguments], check=True, timeout=HANG_SECONDS)

    x = load_digits().data[:40] / 16
    np.save("../digits.npy", x)
    for name, sites in GROUPS.items():
        for result, rounds in (("../first.tar", 2), ("../second", 4)):
            expected = np.c_[x, np.ones(len(x))] @ federated_averaging(sites, rounds)
            predicted = metisfl.predict(result, "../digits.npy", model=name)
            np.testing.assert_allclose(predicted.columns["prediction"], expected[:, 0], atol=1e-6)


@pytest.mark.slow
def test_a_site_without_a_model_in_the_best_version_ends_with_its_final_one(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    loss_at_site_0_only = SCRIPT.replace('2 * context.values["step"])', '2) * (context.values["step"] == 1)')
    late_for_site_1 = RULE.replace("if self.models", 'if self.round > {"site-0": 1, "site-1": 3}[learner]')
    (tmp_path / "own.py").write_text(loss_at_site_0_only)
    (tmp_path / "rule.py").write_text(late_for_site_1)
    spec = {
        "learner": {"command": ["python", "own.py"]},
        "learnerGroups": [{"name": "site", "replicas": 2}],
        "aggregation": {"rule": "Custom", "custom": {"entrypoint": "rule:Own"}},
        "evaluation": {"best": {"metric": "loss", "goal": "Minimise"}},
        "termination": {"maxRounds": 4},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}, "spec": spec}

    assert metisfl.run(federation, output="out", progress=False).best.version == 2

    # In version 2, site 1 still has the global model, which is 0. It makes a step of 2 in rounds 3 and 4.
    assert [(tmp_path / f"site-{site}.txt").read_text() for site in (0, 1)] == ["2.0", "4.0"]
