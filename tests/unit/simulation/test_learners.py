"""The jobs of clients, with a worker in this process."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from metisfl.federation.partitions import PartitionPlan
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import parse_federation
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.tasks.local import LocalTerms
from metisfl_learner.updates.results import ReceivedModel
from metisfl_simulation.coordination.assembly import _activity
from metisfl_simulation.coordination.learners import RealLearners
from metisfl_simulation.coordination.tasks import fits_plan
from metisfl_simulation.population.clients import Clients
from metisfl_simulation.population.file import Population
from metisfl_simulation.states import write_state
from metisfl_simulation.summary import Counts
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.pool import Workers
from metisfl_simulation.workers.runner import Runner

FEDERATION = parse_federation(
    {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "test"},
        "spec": {
            "learner": {"entrypoint": f"{__name__}:Client"},
            "learnerGroups": [{"name": "a", "replicas": 5}, {"name": "b", "replicas": 2, "parameters": {"data": "/b"}}],
            "termination": {"maxRounds": 1},
        },
    }
)
PLAN = PartitionPlan.of(FEDERATION.spec)


class Client(Learner):
    """Client 1 has held-out examples, as has any client with a certain file. Client 2 warns, and 3 writes a file."""

    def __init__(self, context):
        super().__init__(context)
        index = context.partition.index
        self.train_examples = 1
        self.test_examples = int(index == 1 or (context.state_dir / "held-out").exists())
        if index == 2:
            context.warn("RowsDropped", "some rows are left out")
        if index == 3:
            (context.state_dir / "note").write_text("created")

    def initial_weights(self):
        return {"w": np.zeros(2, np.float32)}

    def train(self, weights, task):
        return TrainingResult(weights, 1)

    def evaluate(self, weights):
        return Evaluation(1, {"loss": 1.0})


class Spoiled(Client):
    def initial_weights(self):
        is_spoiled = self.context.partition.index == 4 or (self.context.state_dir / "spoiled").exists()
        return {"w": np.full(2, np.nan if is_spoiled else 0, np.float32)}


class Encoder(Client):
    """Its frozen tensor is random until it gets that of the federation."""

    def __init__(self, context):
        super().__init__(context)
        self.base = np.random.default_rng().random(2, np.float32)

    def frozen_weights(self):
        return {"base": self.base}

    def load_frozen_weights(self, weights):
        self.base = weights["base"].copy()

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + self.base}, 1)


class CountingEncoder(Encoder):
    calls = 0

    def train(self, weights, task):
        self.calls += 1
        return TrainingResult({"w": weights["w"] + self.calls * self.base}, 1)


@pytest.mark.parametrize(("name", "repeatable"), [("Encoder", True), ("CountingEncoder", False)])
def test_repeatability_is_judged_with_the_same_frozen_tensors(tmp_path, name, repeatable):
    document = FEDERATION.model_dump(mode="json", by_alias=True, exclude_unset=True)
    document["spec"]["learner"]["entrypoint"] = f"{__name__}:{name}"
    runner = Runner(jobs.Setup(parse_federation(document), "uid", PLAN, tmp_path / "frozen"), tmp_path)
    assert runner.run(jobs.Introduce("a-0", trains=True)).repeatable is repeatable


class InProcess:
    is_queued = False

    def __init__(self, runner):
        self.runner, self.executed = runner, []

    async def start(self):
        pass

    async def run(self, several, version):
        self.executed += [job.learner for job in several.jobs if isinstance(job, jobs.Execute)]
        return self.runner.run(jobs.Several(several.jobs, 60), version and version.received)

    def stop(self):
        pass


async def test_only_evaluations_that_report_nothing_are_answered_without_a_worker(tmp_path):
    runner = Runner(jobs.Setup(FEDERATION, "uid", PLAN, tmp_path / "frozen"), tmp_path)
    introduction = runner.run(jobs.Introduce("a-0", trains=False))
    version = jobs.Version(ReceivedModel(introduction.description.layout.allocate()))
    worker = InProcess(runner)
    workers = Workers([worker], 60, print)
    clients = Clients.of(Population(), FEDERATION.spec, Path())
    learners = RealLearners(workers, introduction, clients, tmp_path / "states", Counts())
    states = {4: {"held-out": b""}}
    write_state(tmp_path / "states" / "a-4", states[4], {})
    task = pb.Task(task_id="last", kind=pb.TASK_KIND_EVALUATE, model_version=3)

    try:
        await learners.measure(range(5))
        for client in range(5):
            name = f"a-{client}"
            submitted = learners.submit(jobs.Execute(name, task, {}, evaluate=True, train=False), version, client)
            found = await asyncio.wait_for(submitted.result(), 60)
            expected = runner.run(jobs.Execute(name, task, states.get(client, {}), True, False), version.received)
            assert (found.evaluation, found.warnings, found.state) == (
                expected.evaluation,
                expected.warnings,
                expected.state,
            )
    finally:
        await workers.close()
    assert worker.executed == ["a-1", "a-2", "a-3", "a-4"]


def test_initial_weights_are_checked_for_each_client_and_each_state(tmp_path, monkeypatch):
    monkeypatch.setitem(globals(), "Client", Spoiled)
    runner = Runner(jobs.Setup(FEDERATION, "uid", PLAN, tmp_path / "frozen"), tmp_path)
    description = runner.run(jobs.Introduce("a-0", trains=False)).description
    with_state = jobs.Execute("a-0", pb.Task(), {"spoiled": b""}, evaluate=True, train=False)
    for job in (jobs.Measure(["a-4"], description), with_state):
        assert "initial_weights() returned nan" in runner.run(job).message


def test_the_terms_of_a_client_do_not_depend_on_who_has_asked_before():
    terms = LocalTerms(FEDERATION, PLAN)
    expected = [("a", 3, 3, {}), ("b", 1, 6, {"data": (1, 2)}), ("a", 0, 0, {}), ("b", 0, 5, {"data": (0, 2)})]
    for group, ordinal, index, places in expected:
        found = terms.of(group, ordinal)
        assert found == LocalTerms(FEDERATION, PLAN).of(group, ordinal)
        assert (found.learner_id, found.partition.index) == (f"{group}-{ordinal}", index)
        assert found.source_partitions == places


@pytest.mark.parametrize(("done", "text"), [(0, "training with 3 clients"), (2, "training with 3 clients, 2 done")])
def test_the_progress_does_not_say_that_no_client_takes_part(done, text):
    machine = SimpleNamespace(round=SimpleNamespace(participants=3, contributions=done))
    assert _activity(SimpleNamespace(machine=machine)) == text


@pytest.mark.parametrize(
    ("settings", "examples", "fitting"),
    [
        ({"epochs": 1}, 49, [3, 4, 5]),
        ({"epochs": 3}, 17, [3, 4, 5, 6, 7]),
        ({"epochs": 1}, 32, [2]),
        ({"epochs": 1}, 5, [1]),
        ({"steps": 3}, 17, [3]),
    ],
)
def test_a_training_may_leave_out_the_short_batch_of_each_epoch(settings, examples, fitting):
    task = pb.Task(training={"batch_size": 16, **settings})
    assert [batches for batches in range(20) if fits_plan(batches, task, examples)] == fitting
