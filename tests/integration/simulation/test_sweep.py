"""`metisfl sweep` with the small learner of these tests."""

import csv
import errno
import json
import os
import signal

import numpy as np
import pytest
from click.testing import CliRunner
from safetensors.numpy import load_file

import metisfl
from metisfl_cli.main import main
from tests.integration.simulation.commands import Project
from tests.support import commands
from tests.support.waiting import HANG_SECONDS, eventually

GROUPS = [{"name": "a", "replicas": 3}]


def arguments(*options):
    return ["sweep", "federation.yaml", "--output", "out", "--no-progress", *options]


def sweep(project, *options, status=0):
    # The test's own forks would hide how the sweep starts its processes.
    done = commands.run(arguments(*options), project.folder, forked=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def rows(project):
    with (project.folder / "out" / "table.csv").open(encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def examples(clients, part):
    """The training or held-out examples of these clients of `clients.Client`, joined."""
    inputs, targets = [], []
    for index in clients:
        x = np.random.default_rng(index).normal(size=(10 * (index % 5 + 1) + 5, 8))
        x = x[5:] if part == "train" else x[:5]
        inputs.append(x)
        targets.append(x @ np.arange(8) + index % 3)
    return np.concatenate(inputs), np.concatenate(targets)


def held_out_loss(weights):
    x, y = examples(range(3), "test")
    return np.mean((x @ weights - y) ** 2)


def saved_weights(folder):
    return metisfl.read_model(folder / "model.safetensors")["w"].astype(np.float64)


def summary_times(project):
    return {file: file.stat().st_mtime_ns for file in (project.folder / "out").glob("*/seed-*/summary.json")}


def test_the_baselines_are_gradient_descent_on_their_examples_and_are_scored_on_those_of_all(tmp_path):
    project = Project.create(tmp_path, learnerGroups=GROUPS, training={"batchSize": 1000, "epochs": 2})
    sweep(project, "--baseline", "central", "--baseline", "alone")

    by_method = {row["method"]: row for row in rows(project)}
    for name, clients in {"central": range(3), "a-0 alone": [0], "a-1 alone": [1], "a-2 alone": [2]}.items():
        x, y = examples(clients, "train")
        weights = np.zeros(8)
        for _ in range(4 * 2):
            weights -= 0.05 * x.T @ (x @ weights - y) / len(y)
        assert saved_weights(tmp_path / "out" / name.replace(" ", "_") / "seed-1") == pytest.approx(weights, abs=1e-5)
        assert float(by_method[name]["loss"]) == pytest.approx(held_out_loss(weights), rel=1e-5)
        assert "Warnings" not in by_method[name]["notes"]


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
@pytest.mark.slow
def test_an_interrupted_sweep_continues_to_the_bytes_of_single_simulations(tmp_path, stop):
    marker = tmp_path / "marks" / "blocked"
    marker.parent.mkdir()
    (tmp_path / "held.py").write_text(
        "import pathlib, clients\n"
        "class Client(clients.Client):\n"
        "    def train(self, weights, task):\n"
        "        if task.round == 3 and self.context.seed == 2:\n"
        f"            self._misbehave_once(pathlib.Path({str(marker)!r}))\n"
        "        return super().train(weights, task)\n"
    )
    learner = {"entrypoint": "held:Client"}
    project = Project.create(tmp_path, learner=learner, learnerGroups=GROUPS, aggregation={"rule": "Scaffold"})
    options = ("--seeds", "2", "--jobs", "1")
    process = commands.start(arguments(*options), tmp_path, tmp_path / "first.log", forked=False)
    try:
        eventually(marker.exists, "the second run to reach round 3")
        assert "another sweep is running" in sweep(project, *options, status=2)
        process.send_signal(stop)
        assert process.wait(HANG_SECONDS) == (130 if stop == signal.SIGINT else -stop)
    finally:
        process.kill()
    complete = summary_times(project)
    identity = (tmp_path / "out/federated/seed-2/api-token").read_text()

    # The processes of a killed sweep keep its folder locked until they have stopped.
    eventually(lambda: commands.run(arguments(*options), tmp_path, forked=False).returncode != 2, "the folder")

    assert len(complete) == 1
    assert complete.items() <= summary_times(project).items()
    assert (tmp_path / "out/federated/seed-2/api-token").read_text() == identity
    project.simulate("single", "--set", "training.seed=2")
    assert project.bits("out/federated/seed-2") == project.bits("single")
    losses = [held_out_loss(saved_weights(tmp_path / f"out/federated/seed-{seed}")) for seed in (1, 2)]
    (row,) = rows(project)
    assert float(row["loss"]) == pytest.approx(np.mean(losses), rel=1e-5)
    assert float(row["loss deviation"]) == pytest.approx(np.std(losses, ddof=1), abs=1e-4)
    assert "The same in all seeds: the initial model; the sites' sizes" in row["notes"]


@pytest.mark.slow
def test_a_repeated_sweep_notices_a_changed_data_folder_but_not_what_its_learners_have_written(tmp_path):
    (tmp_path / "writing.py").write_text(
        "from pathlib import Path\n"
        "from clients import Client\n"
        "class Writing(Client):\n"
        "    def __init__(self, context):\n"
        "        super().__init__(context)\n"
        "        Path(context.parameters['data'], 'downloaded').touch()\n"
    )
    (images := tmp_path / "images" / "cats").mkdir(parents=True)
    learner = {"entrypoint": "writing:Writing", "parameters": {"data": "images"}}
    project = Project.create(tmp_path, learner=learner, learnerGroups=GROUPS)
    sweep(project)
    assert "changed" not in sweep(project)
    (images / "new.png").touch()
    assert "gets 1 earlier run" in sweep(project)


def test_a_repeated_sweep_runs_only_what_was_added_or_changed(tmp_path):
    project = Project.create(tmp_path, learnerGroups=GROUPS)
    rule = "from clients import Aggregation\nclass Rule(Aggregation):\n    def aggregate(self, model, updates):\n"
    (tmp_path / "rule.py").write_text(rule + "        return {'w': model['w'] + 1}\n")
    (tmp_path / "methods.yaml").write_text("mean:\n")
    sweep(project, "--methods", "methods.yaml")
    first = summary_times(project)

    (tmp_path / "methods.yaml").write_text("mean:\nown: {aggregation: {rule: Custom, custom.entrypoint: rule:Rule}}\n")
    assert "changed" not in sweep(project, "--methods", "methods.yaml")
    (tmp_path / "rule.py").write_text(rule + "        return {'w': model['w'] + 2.0}\n")
    assert "gets 1 earlier run" in sweep(project, "--methods", "methods.yaml")

    assert first.items() < summary_times(project).items()
    assert saved_weights(tmp_path / "out/own/seed-1").tolist() == [8] * 8
    assert saved_weights(tmp_path / "out/outdated/own,seed-1").tolist() == [4] * 8
    compared = commands.run(["compare", "out", "--table", "again.csv", "--figure", "loss.svg"], tmp_path)
    assert compared.returncode == 0, compared.stderr
    assert (tmp_path / "again.csv").read_bytes() == (tmp_path / "out/table.csv").read_bytes()


@pytest.mark.slow
def test_a_run_that_fails_is_a_row_and_what_cannot_be_simulated_is_run(tmp_path):
    project = Project.create(tmp_path, learnerGroups=GROUPS)
    (tmp_path / "methods.yaml").write_text(
        "broken: {learner.parameters.quirk: shape}\n"
        "diverging: {training.learningRate: 1000000}\n"
        "real: {termination.maxActiveSeconds: 3600}\n"
        "tracked: {tracking.tensorBoard.directory: events}\n"
    )
    text = sweep(project, "--methods", "methods.yaml", status=1)

    broken, diverging, real, tracked = rows(project)
    assert (broken["runs"], broken["loss"]) == ("0 of 1", "")
    assert "another layout" in broken["notes"]
    assert "diverg" in diverging["notes"]
    assert "maxActiveSeconds cannot be simulated, so these runs use `metisfl run`" in text
    assert not (tmp_path / "out/real/seed-1/simulation").exists()
    assert float(real["loss"]) == pytest.approx(float(tracked["loss"]), rel=1e-5)
    (events,) = (tmp_path / "out/tracked/seed-1/events").glob("*/events.*")
    assert b"result/loss" in events.read_bytes()


@pytest.mark.slow
def test_a_failed_run_is_repeated_when_its_cause_may_be_gone(tmp_path):
    (tmp_path / "needy.py").write_text(
        "import os, clients\n"
        "class Client(clients.Client):\n"
        "    def __init__(self, context):\n"
        f"        os.listdir({str(tmp_path / 'data')!r})\n"
        "        super().__init__(context)\n"
    )
    project = Project.create(tmp_path, learner={"entrypoint": "needy:Client"}, learnerGroups=GROUPS)
    sweep(project, status=1)
    (tmp_path / "data").mkdir()
    sweep(project)
    assert float(rows(project)[0]["loss"]) == pytest.approx(
        held_out_loss(saved_weights(tmp_path / "out/federated/seed-1")), rel=1e-5
    )


@pytest.mark.slow
def test_a_full_disk_stops_the_sweep_and_the_same_command_continues_it(tmp_path):
    (tmp_path / "filling.py").write_text(
        "import errno, os, clients\n"
        "from metisfl_controller.state import store\n"
        "def fail(*_):\n"
        "    raise OSError(errno.ENOSPC, 'No space left on device')\n"
        "class Rule(clients.Aggregation):\n"
        "    def aggregate(self, model, updates):\n"
        f"        if self.round == 2 and not os.path.exists({str(tmp_path / 'room')!r}):\n"
        "            store.write_tensors = fail\n"
        "        return {'w': model['w'] + 1}\n"
    )
    aggregation = {"rule": "Custom", "custom": {"entrypoint": "filling:Rule"}}
    project = Project.create(tmp_path, learnerGroups=GROUPS, aggregation=aggregation)
    text = sweep(project, "--seeds", "2", "--jobs", "1", status=3)
    assert "the disk is full; after fixing this, repeat the sweep" in text
    assert "Usage" not in text
    assert not (tmp_path / "out/federated/seed-2").exists()

    (tmp_path / "room").mkdir()
    sweep(project, "--seeds", "2", "--jobs", "1")
    assert saved_weights(tmp_path / "out/federated/seed-1").tolist() == [4] * 8


@pytest.mark.parametrize(
    ("code", "status", "message"),
    [(errno.ENOSPC, 3, "out cannot be written: the disk is full"), (errno.EACCES, 1, "the sweep cannot continue")],
)
def test_a_folder_that_cannot_be_written_is_no_usage_error(tmp_path, monkeypatch, code, status, message):
    def fail(*_):
        raise OSError(code, os.strerror(code))

    Project.create(tmp_path, learnerGroups=GROUPS)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("metisfl_simulation.sweeps.folder.write_text", fail)
    result = CliRunner().invoke(main, arguments())
    assert result.exit_code == status
    assert message in result.output


def test_the_central_baseline_is_refused_for_a_loop_that_would_keep_one_sites_examples(tmp_path):
    (tmp_path / "looping.py").write_text(
        "import clients\n"
        "class Client(clients.Client):\n"
        "    def train(self, weights, task):\n"
        "        return clients.TrainingResult(weights, examples=self.train_examples)\n"
    )
    project = Project.create(tmp_path, learner={"entrypoint": "looping:Client"}, learnerGroups=GROUPS)
    assert "Client.train does not call super()" in sweep(project, "--baseline", "central", status=2)
    assert not (tmp_path / "out/federated").exists()


def test_the_central_baseline_is_refused_if_the_sites_gradients_differ_on_the_same_examples(tmp_path):
    (tmp_path / "scaled.py").write_text(
        "import clients\n"
        "class Client(clients.Client):\n"
        "    def __init__(self, context):\n"
        "        super().__init__(context)\n"
        "        self.scale = self.example_sets()[0][0].std(axis=0)\n"
        "    def gradient(self, weights, inputs, targets):\n"
        "        return super().gradient(weights, inputs / self.scale, targets)\n"
    )
    project = Project.create(tmp_path, learner={"entrypoint": "scaled:Client"}, learnerGroups=GROUPS)
    sweep(project, "--baseline", "central", status=1)
    federated, central = rows(project)
    assert (federated["runs"], central["runs"]) == ("1", "0 of 1")
    assert "a-1: no baseline: it trains differently from a-0" in central["notes"]


TORCH_SITE = """
import torch
from torch import nn
from torch.utils.data import DataLoader, SubsetRandomSampler, TensorDataset, WeightedRandomSampler
from metisfl_learner.adapters.torch import TorchLearner

class Site(TorchLearner):
    def __init__(self, context):
        kind, index = context.parameters["kind"], context.partition.index
        x = torch.randn(200, 4, generator=torch.Generator().manual_seed(index)) + index
        y = (x[:, 0] > 1).long()
        model = nn.Sequential(nn.Dropout(0.2), nn.Linear(4, 2))
        if kind == "centred":
            model.register_forward_pre_hook(lambda _, inputs: inputs[0] - x.mean(0))
        sampler = WeightedRandomSampler(y[:150] + 1.0, 200) if kind == "sampled" else SubsetRandomSampler(range(150))
        loss = nn.CrossEntropyLoss(weight=1 / y.bincount() if kind == "weighted" else None)
        train = DataLoader(TensorDataset(x[:150], y[:150]), 50, sampler=sampler)
        super().__init__(context, model, train, (x[150:], y[150:]), loss)
"""


AUGMENTING_SITE = """
import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, Dataset
from metisfl_learner.adapters.torch import TorchLearner

class Noisy(Dataset):
    def __init__(self, x, y):
        self.x, self.y, self.generator = x, y, np.random.default_rng()
    def __len__(self):
        return len(self.y)
    def __getitem__(self, index):
        return self.x[index] + torch.randn(4) + self.generator.normal(), self.y[index]

class Site(TorchLearner):
    def __init__(self, context):
        kind, index = context.parameters["kind"], context.partition.index
        x = torch.randn(200, 4, generator=torch.Generator().manual_seed(index)) + index
        y = (x[:, 0] > 1).long()
        train = Noisy(x[:150], y[:150])
        if kind == "loader":
            train = DataLoader(train, 50, shuffle=True)
        loss = nn.CrossEntropyLoss(weight=1 / y.bincount() if kind == "weighted" else None)
        super().__init__(context, nn.Sequential(nn.Dropout(0.2), nn.Linear(4, 2)), train, (x[150:], y[150:]), loss)
"""


@pytest.mark.slow
def test_an_augmentation_with_its_own_generator_neither_stops_the_central_baseline_nor_hides_class_weights(tmp_path):
    pytest.importorskip("torch")
    (tmp_path / "augmenting.py").write_text(AUGMENTING_SITE)
    project = Project.create(
        tmp_path, learner={"entrypoint": "augmenting:Site"}, learnerGroups=GROUPS, training={"batchSize": 50}
    )
    sweep(project, "--vary", "learner.parameters.kind=dataset,loader,weighted", "--baseline", "central", status=1)

    central = {row["learner.parameters.kind"]: row for row in rows(project) if row["method"] == "central"}
    assert {kind: row["runs"] for kind, row in central.items()} == {"dataset": "1", "loader": "1", "weighted": "0 of 1"}
    assert "the same class weights" in central["weighted"]["notes"]


@pytest.mark.slow
def test_the_central_baseline_of_a_torch_learner_is_right_or_refused_with_a_remedy(tmp_path):
    pytest.importorskip("torch")
    (tmp_path / "torch_site.py").write_text(TORCH_SITE)
    project = Project.create(
        tmp_path, learner={"entrypoint": "torch_site:Site"}, learnerGroups=GROUPS, training={"batchSize": 50}
    )
    kinds = "learner.parameters.kind=plain,weighted,centred,sampled"
    sweep(project, "--vary", kinds, "--baseline", "central", status=1)

    notes = {row["learner.parameters.kind"]: row["notes"] for row in rows(project) if row["method"] == "central"}
    assert (
        project.query("out/central,learner.parameters.kind=plain/seed-1", "SELECT examples FROM participants")
        == [(3 * 150,)] * 4
    )
    assert "Left out" not in notes["plain"]
    assert "the same class weights" in notes["weighted"]
    assert "normalise the examples outside the model" in notes["centred"]
    assert "use a DataLoader with batch_size and shuffle=True" in notes["sampled"]
    assert not any("its simulated time is that of" in log.read_text() for log in tmp_path.glob("out/*/*/logs/*.log"))


SCHEDULED_SITE = """
import torch
from metisfl_learner.adapters.torch import TorchLearner

class Site(TorchLearner):
    def __init__(self, context):
        model = torch.nn.Linear(1, 1, bias=False)
        torch.nn.init.zeros_(model.weight)
        examples = (torch.ones(20, 1), torch.zeros(20, 1))
        super().__init__(
            context, model, examples, examples, lambda outputs, _: -outputs.mean(),
            scheduler=lambda optimizer: torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, total_iters=8),
            scheduler_interval="step",
        )
"""


@pytest.mark.slow
def test_a_schedule_for_one_sites_batches_lasts_for_all_rounds_of_the_central_baseline(tmp_path):
    pytest.importorskip("torch")
    (tmp_path / "scheduled.py").write_text(SCHEDULED_SITE)
    training = {"epochs": 1, "batchSize": 10, "learningRate": "1"}
    project = Project.create(
        tmp_path, learner={"entrypoint": "scheduled:Site"}, learnerGroups=GROUPS, training=training
    )
    sweep(project, "--baseline", "central")

    # Each step lowers the loss by its rate. A site takes 2 steps in each of 4 rounds, and the baseline thrice as many.
    rates = [1 - step / 8 for step in range(8)]
    assert [float(row["loss"]) for row in rows(project)] == pytest.approx([-sum(rates), -3 * sum(rates)])


def test_runs_whose_training_diverges_share_one_note(tmp_path):
    project = Project.create(tmp_path, learnerGroups=GROUPS, training={"learningRate": "100000", "batchSize": 1})
    text = sweep(project, "--baseline", "central", status=1)
    (note,) = {row["notes"] for row in rows(project)}
    assert "the training diverged" in note
    assert "select()" not in text


def test_a_run_whose_model_has_diverged_is_kept_and_not_repeated(tmp_path):
    project = Project.create(tmp_path, learnerGroups=GROUPS, training={"learningRate": "3", "batchSize": 1000})
    sweep(project)
    (row,) = rows(project)
    assert "the model diverged" in row["notes"]
    before = summary_times(project)
    sweep(project)
    assert (summary_times(project), rows(project)) == (before, [row])


def test_the_fetched_file_has_the_reported_loss(tmp_path):
    """The weights pass their optimum in round 2 of 4."""
    (tmp_path / "past.py").write_text(
        "import clients, numpy\n"
        "class Client(clients.Client):\n"
        "    def train(self, weights, task):\n"
        "        step = numpy.arange(8, dtype='float32') / 2\n"
        "        return clients.TrainingResult({'w': weights['w'] + step}, self.train_examples)\n"
    )
    spec = {"evaluation": {"best": {"metric": "loss", "goal": "Minimise"}}, "learnerGroups": GROUPS}
    reported = Project.create(tmp_path, learner={"entrypoint": "past:Client"}, **spec).simulate("out")
    assert commands.run(["model", "get", "./out", "-o", "fetched.safetensors"], tmp_path).returncode == 0

    def loss(file):
        return held_out_loss(load_file(tmp_path / file)["w"].astype(np.float64))

    for file in ("fetched.safetensors", "out/model.safetensors", "out/best.safetensors"):
        assert loss(file) == pytest.approx(reported["metrics"]["loss"], rel=1e-5)
    assert loss("out/final.safetensors") == pytest.approx(reported["final"]["metrics"]["loss"], rel=1e-5)
    assert loss("out/final.safetensors") > 10 * loss("fetched.safetensors")


@pytest.mark.parametrize(("failing", "is_passed_over"), [("", False), ("1", True), ("012", True)])
def test_the_best_version_has_a_caveat_if_the_last_evaluation_fails(tmp_path, failing, is_passed_over):
    (tmp_path / "away.py").write_text(
        "import clients\n"
        "class Client(clients.Client):\n"
        "    def train(self, weights, task):\n"
        "        return clients.TrainingResult({'w': weights['w'] + 1}, self.train_examples)\n"
        "    def measure(self, weights, inputs, targets):\n"
        "        version = round(float(weights['w'][0]))\n"
        f"        if version == 4 and str(self.context.partition.index) in {failing!r}:\n"
        "            raise OSError('the volume is gone')\n"
        "        return {'loss': abs(version - 2)}\n"
    )
    evaluation = {"best": {"metric": "loss", "goal": "Minimise"}}
    project = Project.create(
        tmp_path, learner={"entrypoint": "away:Client"}, learnerGroups=GROUPS, evaluation=evaluation
    )
    result = project.simulate("out")["result"]
    assert result["version"] == 2
    assert ["may be better" in caveat["text"] for caveat in result.get("caveats", [])] == [True] * is_passed_over


@pytest.mark.slow
def test_a_partition_that_follows_the_seed_is_not_called_the_same(tmp_path):
    (tmp_path / "seeded.py").write_text(
        "import clients\n"
        "class Client(clients.Client):\n"
        "    def __init__(self, context):\n"
        "        super().__init__(context)\n"
        "        train, test = self.example_sets()\n"
        "        self.set_examples(tuple(part[context.seed :] for part in train), test)\n"
    )
    project = Project.create(tmp_path, learner={"entrypoint": "seeded:Client"}, learnerGroups=GROUPS)
    assert "partition" not in sweep(project, "--seeds", "2", "--baseline", "central")


@pytest.mark.slow
def test_no_run_sees_what_another_has_left_in_a_library_or_a_random_generator(tmp_path):
    (tmp_path / "leaving.py").write_text(
        "import numpy as np\nimport clients\n"
        "np.left = getattr(np, 'left', 0) + 1\n"
        "DRAWN = np.random.random()\n"
        "class Client(clients.Client):\n"
        "    def measure(self, *_):\n"
        "        return {'left': np.left, 'drawn': DRAWN}\n"
    )
    project = Project.create(tmp_path, learner={"entrypoint": "leaving:Client"}, learnerGroups=GROUPS[:1])
    sweep(project, "--seeds", "2", "--jobs", "2", "--set", "termination.maxRounds=1")
    (row,) = rows(project)
    assert float(row["left"]) == pytest.approx(1)
    assert float(row["drawn deviation"]) > 1e-7


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ("{aggregation.rule: Custom, aggregation.custom.entrypoint: clients:Absent}", "Absent"),
        ("{learner.entrypoint: plain:Plain, training.proximalMu: 0.1}", "proximalMu"),
    ],
)
@pytest.mark.slow
def test_a_class_that_does_not_fit_is_refused_before_the_first_run(tmp_path, fields, message):
    project = Project.create(tmp_path)
    (tmp_path / "plain.py").write_text("import clients\nclass Plain(clients.Client):\n    supports = ()\n")
    (tmp_path / "methods.yaml").write_text(f"good:\nbad: {fields}\n")
    text = sweep(project, "--methods", "methods.yaml", status=2)
    assert "bad: " in text
    assert message in text
    assert not (tmp_path / "out/good").exists()


@pytest.mark.slow
def test_a_private_sweep_adds_up_epsilon_and_says_that_its_baseline_has_none(tmp_path):
    privacy = {"differentialPrivacy": {"epsilon": "2", "delta": "0.00001", "clipNorm": "1"}}
    project = Project.create(tmp_path, learnerGroups=GROUPS, privacy=privacy)
    text = sweep(project, "--seeds", "2", "--baseline", "central")
    summaries = (tmp_path / "out/federated").glob("*/summary.json")
    spent = sum(json.loads(file.read_text())["document"]["privacy"]["epsilon"] for file in summaries)
    assert "adds up, here to as much as 4" in text
    assert f"adds up to {spent:.3g}, with δ 2e-05" in text
    assert "no ε covers this table" in text


def test_resuming_a_complete_simulation_returns_its_result_unless_the_code_has_changed(tmp_path):
    Project.create(tmp_path, learnerGroups=GROUPS)
    options = {"output": tmp_path / "a", "workers": 1, "progress": False}
    first = metisfl.simulate(tmp_path, **options)
    again = metisfl.simulate(tmp_path, resume=True, **options)
    assert (again.rounds, again.simulation) == (4, first.simulation)
    assert list(again.metrics["loss"]) == list(first.metrics["loss"])
    with (tmp_path / "clients.py").open("a") as file:
        file.write("CHANGED = True\n")
    with pytest.raises(metisfl.RunError, match="nothing to resume"):
        metisfl.simulate(tmp_path, resume=True, **options)
