"""A learner that is kept across clients has the results of new instances, whatever a client leaves in it."""

import functools
import importlib.util
import random
import sys
import threading
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.spec.training import TrainingSpec
from metisfl_learner import Evaluation, Learner, Reusable, TrainingResult
from metisfl_learner.adapters.torch import TorchLearner, names_without_batch_norm
from metisfl_learner.state.snapshots import Snapshot, SnapshotError
from metisfl_learner.updates.results import ReceivedModel
from metisfl_simulation.workers import jobs, runner

pytestmark = pytest.mark.extended

TRAINING = {"batchSize": 4}
TASKS = [(1, "a-0"), (1, "a-1"), (1, "b-0"), (2, "a-1"), (2, "b-0"), (2, "a-0"), (3, "a-2"), (3, "a-0")]


class Network(nn.Module):
    def __init__(self):
        super().__init__()
        self.first, self.norm, self.last = nn.Linear(4, 6), nn.BatchNorm1d(6), nn.Linear(6, 3)
        self.register_buffer("drift", torch.zeros(6), persistent=False)
        self.mask = torch.ones(1).expand(6)
        self.calls = 0

    def forward(self, x):
        self.calls += 1
        self.drift += 0.01
        return self.last(nn.functional.dropout(self.norm(self.first(x)) * self.mask + self.drift, 0.2, self.training))


class Plain(TorchLearner, Reusable):
    created = 0

    def __init__(self, context):
        Plain.created += 1
        torch.manual_seed(0)
        model = Network()
        super().__init__(context, model, **self.options(model))

    def options(self, model):
        return {}

    def load_client(self):
        # The constructor has seeded the global generator, so the clients take their parts of the same examples.
        x, index = torch.randn(100, 4), self.context.partition.index
        x = x[20 * index :][: 14 + index]
        self.set_examples((x[4:], x[4:, :3].argmax(1)), (x[:4], x[:4, :3].argmax(1)))


class WithState(Plain):
    def options(self, model):
        model.first.requires_grad_(False)
        return {
            "optimizer": lambda parameters, rate: torch.optim.Adam(parameters, rate),
            "scheduler": lambda optimizer: torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.5),
            "loss": lambda out, y: nn.functional.cross_entropy(out, y) + model.last.weight.square().sum() / model.calls,
            "keep_optimizer": True,
            "send": [name for name in names_without_batch_norm(model) if not name.startswith("first")],
        }


class Untidy(Plain):
    """Each client changes all that it can reach."""

    def __init__(self, context):
        super().__init__(context)
        self.seen, self.offsets, self.sizes = [], np.zeros(2), {"all": {1}}
        self.generators = np.random.default_rng(0), random.Random(0), torch.Generator().manual_seed(0)
        self.model.last.bias.register_hook(lambda gradient: gradient / 2)
        count = 0

        def counted():
            nonlocal count
            count += 1
            return count

        self.counted = counted

    def train(self, weights, task):
        model, (numpy, python, own) = self.model, self.generators
        drawn = numpy.random() + numpy.spawn(1)[0].random() + python.random() + torch.rand(1, generator=own).item()
        found = len(self.seen) + self.offsets.sum() + len(self.sizes["all"]) + self.counted() + model.calls + drawn
        found += hasattr(self, "last") + sum(each.grad is not None for each in model.parameters())
        model.first.register_forward_hook(lambda module, inputs, output: output * 1.1)
        for parameter in (model.last.weight, model.last.bias):
            parameter.register_hook(lambda gradient: gradient * 2)
        model.first.weight.register_post_accumulate_grad_hook(lambda own: setattr(own, "grad", 2 * own.grad))
        self.last = result = super().train(weights, task)
        self.seen.append(task.round)
        self.offsets += 1
        self.sizes["all"].add(self.train_examples)
        if task.round == 1:
            self.context.warn("Own", f"this is {self.context.learner_id}")
        model.drift.data += 1
        model.first.bias.requires_grad_(False)
        model.norm.eval()
        model.double()
        nn.utils.parametrize.register_parametrization(model.last, "weight", nn.Tanh())
        return type(result)(result.weights, result.examples, metrics={"found": found})


class ReadsPartition(Plain):
    def options(self, model):
        return {"max_grad_norm": 0.1 + self.given.partition.index}

    def __init__(self, context):
        self.given = context
        super().__init__(context)


class Unseeded(Plain):
    def options(self, model):
        model.rng = np.random.default_rng()
        return {}


class Locked(Plain):
    def options(self, model):
        self.lock = threading.Lock()
        return {}


class CachedMethod(Plain):
    @functools.cache  # noqa: B019 - the mistake that is tested
    def examples(self):
        x = torch.randn(10 + self.context.partition.index, 4)
        return x, x[:, :3].argmax(1)

    def load_client(self):
        x, y = self.examples()
        self.set_examples((x, y), (-x, y))


class HidesPartition(Plain):
    def __init__(self, context):
        try:
            self.index = context.partition.index
        except BaseException:  # noqa: BLE001 - the mistake that is tested
            self.index = 0
        super().__init__(context)


class Expanded(Plain):
    def options(self, model):
        del model.mask
        model.register_buffer("mask", torch.ones(1).expand(6))
        model.register_buffer("unsent", torch.arange(3.0).expand(2, 3), persistent=False)
        model.norm = nn.Identity()
        return {"micro_batch_size": 2, "loss": lambda out, y: (out - out.mean(0)).square().mean()}


class ExpandedAndFrozen(Expanded):
    def options(self, model):
        return super().options(model) | {"send": "trainable"}


class Recurrent(Plain):
    """An LSTM has weak references to its parameters."""

    def options(self, model):
        model.first = nn.LSTM(4, 6)
        model.first.register_forward_hook(lambda module, inputs, output: output[0])
        return {}


class Placed(Plain):
    def options(self, model):
        self.placement = torch.float32, torch.device("cpu"), model.last.weight.shape, torch.channels_last
        return {}


class Reshapes(Plain):
    def options(self, model):
        self.offsets = np.zeros(2)
        return {}

    def load_client(self):
        self.offsets.resize((1, *self.offsets.shape))
        super().load_client()
        self.model.drift += self.offsets.ndim


def new_worker(folder, kind):
    spec = {
        "learner": {"entrypoint": f"{kind.__module__}:{kind.__name__}"},
        "learnerGroups": [{"name": "a", "replicas": 3}, {"name": "b"}],
        "training": TRAINING,
        "termination": {"maxRounds": 3},
    }
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}}
    federation = Federation.model_validate(head | {"spec": spec})
    folder.mkdir()
    return runner.Runner(jobs.Setup(federation, "u", PartitionPlan.of(federation.spec), folder / "frozen"), folder)


def introduced(folder, kind):
    """A worker, the description of its learner, and the initial model."""
    worker = new_worker(folder, kind)
    first = worker.run(jobs.Introduce("a-0", True), None)
    return worker, first.description, ReceivedModel(first.description.layout.pack(first.initial_weights), None)


def task_of(round):
    settings = training_of(TrainingSpec.model_validate(TRAINING), seed=round).message()
    return pb.Task(task_id="1", kind=pb.TASK_KIND_TRAIN, round=round, model_version=round - 1, training=settings)


def outcome(done):
    assert not done.failure
    warnings, (upload,) = {each.reason: each.message for each in done.warnings}, done.uploads
    return warnings, done.evaluation, list(upload.header.report.metrics), upload.sections[0].tobytes(), done.state


def answers(folder, kind):
    """Of one worker, which gets each client's state back as the coordination process would pass it."""
    worker, description, model = introduced(folder, kind)
    Plain.created, states = 0, {}
    found = [worker.run(jobs.Measure(["a-2", "b-0"], description), None).sizes]
    for round, client in TASKS:
        job = jobs.Execute(client, task_of(round), states.get(client, {}), evaluate=True, train=True)
        found.append(outcome(done := worker.run(job, model)))
        states[client] = done.state
    return found


def of_new_instances(folder, kind, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(runner.Runner, "_reuse_instance", lambda self, kind, terms, client: (None, client))
        return answers(folder, kind)


@pytest.mark.parametrize("kind", [Plain, WithState, Untidy, Expanded, ExpandedAndFrozen, Recurrent, Placed])
def test_a_kept_learner_has_the_results_of_new_instances(tmp_path, monkeypatch, kind):
    kept = answers(tmp_path / "kept", kind)
    assert Plain.created == 6, "three for each group"
    assert kept == of_new_instances(tmp_path / "new", kind, monkeypatch)


GPU_GENERATOR = torch.Generator()


class DrawsOnGpu(Plain):
    def __init__(self, context):
        super().__init__(context)
        GPU_GENERATOR.manual_seed(0)

    def load_client(self):
        self.set_examples((torch.rand(8, 4, generator=GPU_GENERATOR), torch.arange(8) % 3), None)


def test_a_client_does_not_continue_the_gpus_random_numbers_of_another(tmp_path, monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: True)
    monkeypatch.setattr(torch.cuda, "memory_stats", dict)
    monkeypatch.setattr(torch.cuda.random, "_lazy_call", lambda call, **_: None)  # Seeding would call the driver.
    monkeypatch.setattr(torch.cuda, "get_rng_state", GPU_GENERATOR.get_state)
    monkeypatch.setattr(torch.cuda, "set_rng_state", GPU_GENERATOR.set_state)
    kept = answers(tmp_path / "kept", DrawsOnGpu)
    assert Plain.created == 6, "three for each group"
    assert kept == of_new_instances(tmp_path / "new", DrawsOnGpu, monkeypatch)


def test_the_example_is_kept(tmp_path, monkeypatch):
    spec = importlib.util.spec_from_file_location("phones", Path(__file__).parents[3] / "examples/phones/learner.py")
    monkeypatch.setitem(sys.modules, "phones", phones := importlib.util.module_from_spec(spec))
    spec.loader.exec_module(phones)
    assert answers(tmp_path / "kept", phones.Phone) == of_new_instances(tmp_path / "new", phones.Phone, monkeypatch)


@pytest.mark.parametrize(
    ("kind", "cause"),
    [
        (ReadsPartition, "its constructor uses context.partition"),
        (HidesPartition, "its constructor uses context.partition"),
        (CachedMethod, "self.examples() has a cache"),
        (Reshapes, "it cannot be reset after a task"),
        (Unseeded, "self.model.rng differs between new instances"),
        (Locked, "self.lock, of type lock, cannot be reset"),
    ],
)
def test_a_learner_that_cannot_be_kept_is_created_for_each_task(tmp_path, monkeypatch, caplog, kind, cause):
    found = answers(tmp_path / "kept", kind)
    assert cause in caplog.text
    assert found == of_new_instances(tmp_path / "new", kind, monkeypatch)


class RandomWeights(TorchLearner, Reusable):
    def __init__(self, context):
        super().__init__(context, nn.Linear(4, 3))

    def load_client(self):
        self.set_examples((torch.randn(8, 4), torch.arange(8) % 3), None)


def test_without_a_seed_each_client_draws_its_own_numbers_whoever_came_before(tmp_path, monkeypatch):
    monkeypatch.setattr(f"{__name__}.TASKS", [(1, "a-0"), (1, "a-1"), (1, "a-0")])
    _, first, other, again = answers(tmp_path / "kept", RandomWeights)
    assert first == again != other
    assert not first[0]


class NotReusable(TorchLearner):
    """It has used a name of the interface before it had a meaning."""

    def __init__(self, context):
        Plain.created += 1
        super().__init__(context, nn.Linear(4, 3), (torch.randn(8, 4), torch.arange(8) % 3), None)

    def load_client(self):
        raise AssertionError


def test_other_learners_are_created_for_each_task(tmp_path):
    answers(tmp_path / "new", NotReusable)
    assert Plain.created == 2 + len(TASKS)


def test_a_buffer_that_has_joined_a_graph_leaves_it():
    buffer = torch.zeros(2)
    snapshot = Snapshot(buffer=buffer)
    buffer += torch.ones(2, requires_grad=True)
    snapshot.restore()
    assert (buffer.tolist(), buffer.requires_grad) == ([0, 0], False)


class Noisy(Learner, Reusable):
    def load_client(self):
        self.train_examples = self.test_examples = 1

    def initial_weights(self):
        return {"w": np.zeros(2, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + np.random.normal(size=2).astype(np.float32)}, 1)

    def evaluate(self, weights):
        return Evaluation(1, {})


class NoisyFromSeed(Noisy):
    def load_client(self):
        super().load_client()
        np.random.seed(77)
        np.random.normal()  # NumPy keeps the second number of a pair.


class NoisyFromPartition(Noisy):
    def load_client(self):
        super().load_client()
        np.random.seed(self.context.partition.index)


class Shuffles(Noisy):
    def load_client(self):
        super().load_client()
        self.rows = np.random.permutation(10)


class SeedsInConstructor(Noisy):
    def __init__(self, context):
        super().__init__(context)
        np.random.seed(0)


@pytest.mark.parametrize("kind", [Noisy, NoisyFromSeed, NoisyFromPartition, Shuffles, SeedsInConstructor])
def test_a_client_draws_other_numbers_in_each_round(tmp_path, monkeypatch, kind):
    kept = answers(tmp_path / "kept", kind)
    assert len({upload for *_, upload, _ in kept[1:]}) == len(TASKS)
    assert kept == of_new_instances(tmp_path / "new", kind, monkeypatch)


def test_with_a_training_seed_a_kept_learner_loads_the_data_of_new_instances(tmp_path, monkeypatch):
    monkeypatch.setitem(TRAINING, "seed", 5)
    assert answers(tmp_path / "kept", RandomWeights) == of_new_instances(tmp_path / "new", RandomWeights, monkeypatch)


class DrawsWeights(Noisy):
    def initial_weights(self):
        return {"w": 0 * np.random.random(2).astype(np.float32)}


class DrawsInFirstTry(Noisy):
    def check_one_batch(self):
        np.random.random()


@pytest.mark.parametrize("kind", [DrawsWeights, DrawsInFirstTry])
def test_numbers_that_are_drawn_after_load_client_do_not_change_those_of_a_round(tmp_path, kind):
    def rounds(kind):
        worker, _, model = introduced(tmp_path / kind.__name__, kind)
        sent = [jobs.Execute("b-0", task_of(round), {}, evaluate=True, train=True) for round in (1, 2)]
        return [outcome(worker.run(job, model)) for job in sent]

    assert rounds(kind) == rounds(Noisy)


class NoisyAndLocked(Noisy):
    def __init__(self, context):
        super().__init__(context)
        self.lock = threading.Lock()


def test_a_learner_that_cannot_be_kept_draws_the_same_numbers(tmp_path):
    def uploads(kind):
        return [upload for *_, upload, _ in answers(tmp_path / kind.__name__, kind)[1:]]

    assert uploads(NoisyAndLocked) == uploads(Noisy)


@pytest.mark.parametrize(("seconds", "count"), [(0, 1), (np.inf, 3)])
def test_jobs_that_are_sent_together_have_their_own_results(tmp_path, seconds, count):
    worker, _, model = introduced(tmp_path / "kept", Untidy)
    sent = [jobs.Execute(f"a-{ordinal}", task_of(1), {}, evaluate=True, train=True) for ordinal in range(3)]
    alone = [outcome(worker.run(job, model)) for job in sent]
    assert list(map(outcome, worker.run(jobs.Several(sent, seconds)).answers)) == alone[:count]


class Label(str):
    pass


@pytest.mark.parametrize("value", [Label("a"), np.zeros(1, [("count", int)])[0]])
def test_a_value_that_can_change_is_refused(value):
    with pytest.raises(SnapshotError, match="cannot be reset"):
        Snapshot(value=value)


@functools.cache
def shuffled(group):
    return np.random.permutation(100).astype(np.float32)


class SharesSplit(Noisy):
    def load_client(self):
        super().load_client()
        self.rows = shuffled(self.context.learner_id[0])[2 * self.context.partition.index :][:2]

    def train(self, weights, task):
        return TrainingResult({"w": self.rows}, 1)


def uploaded(worker, client, model):
    *_, upload, _ = outcome(worker.run(jobs.Execute(client, task_of(1), {}, evaluate=True, train=True), model))
    return np.frombuffer(upload, np.float32).tolist()


ZEROS = ReceivedModel(np.frombuffer(bytes(8), np.uint8), None)


def test_cached_data_follow_the_seed_of_the_module_whichever_client_is_first(tmp_path):
    shuffled.cache_clear()
    np.random.seed(42)
    worker, rows = new_worker(tmp_path / "kept", SharesSplit), np.random.RandomState(42).permutation(100)
    found = [uploaded(worker, client, ZEROS) for client in ("a-2", "b-0", "a-1")]
    assert found == rows.reshape(-1, 2)[[2, 3, 1]].tolist()


class SeededAndTried(NoisyFromSeed, DrawsInFirstTry):
    pass


def test_the_first_task_of_a_worker_is_like_the_others(tmp_path):
    worker = new_worker(tmp_path / "kept", SeededAndTried)
    assert uploaded(worker, "a-1", ZEROS) == uploaded(worker, "a-1", ZEROS)


class TrainsInPlace(Noisy):
    def train(self, weights, task):
        return TrainingResult({"w": torch.from_numpy(weights["w"]).add_(1).numpy()}, 1)


@pytest.mark.filterwarnings("ignore:The given NumPy array is not writable")
def test_a_client_that_trains_in_the_given_memory_does_not_change_the_next_ones_model(tmp_path):
    worker = new_worker(tmp_path / "kept", TrainsInPlace)
    assert [uploaded(worker, "a-0", ZEROS), uploaded(worker, "a-1", None)] == [[1, 1], [1, 1]]
    assert worker.run(jobs.Introduce("a-0", True)).repeatable


class CopiesRandomWeights(RandomWeights):
    def __init__(self, context):
        super().__init__(context)
        self.personal = self.model.weight.detach().clone()


def test_a_copy_of_random_weights_is_not_replaced_by_the_federation(tmp_path, caplog):
    answers(tmp_path / "kept", CopiesRandomWeights)
    assert "differs between new instances" in caplog.text


class EvaluatesInPlace(RandomWeights):
    def load_client(self):
        self.set_examples(*[(torch.randn(8, 4), torch.arange(8) % 3) for _ in range(2)])

    def evaluate_before_training(self, weights, task):
        torch.from_numpy(weights["bias"]).add_(1)
        return super().evaluate_before_training(weights, task)


@pytest.mark.filterwarnings("ignore:The given NumPy array is not writable")
def test_a_subclass_of_the_adapter_that_writes_to_the_weights_does_not_change_the_next_ones_model(tmp_path):
    worker, _, model = introduced(tmp_path / "kept", EvaluatesInPlace)
    assert uploaded(worker, "a-0", model) == uploaded(worker, "a-0", None)


class ReadsWeights(RandomWeights):
    def __init__(self, context):
        torch.manual_seed(0)
        super().__init__(context)

    def load_client(self):
        inputs = torch.randn(8, 4)
        self.set_examples((inputs, self.model(inputs).detach().roll(1, dims=1).softmax(1)), None)


def test_load_client_sees_the_weights_of_the_constructor(tmp_path, monkeypatch):
    assert answers(tmp_path / "kept", ReadsWeights) == of_new_instances(tmp_path / "new", ReadsWeights, monkeypatch)


class BuildsInInitialWeights(RandomWeights):
    def initial_weights(self):
        self.is_built = True
        return super().initial_weights()

    def train(self, weights, task):
        assert self.is_built
        return super().train(weights, task)


def test_a_subclass_is_asked_for_its_initial_weights_before_each_task(tmp_path, monkeypatch):
    monkeypatch.setitem(TRAINING, "seed", 5)
    assert answers(tmp_path / "kept", BuildsInInitialWeights) == answers(tmp_path / "plain", RandomWeights)
