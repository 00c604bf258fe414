"""FlowerLearner with the real package of Flower, and clients written as its documentation does."""

import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import metisfl
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask
from metisfl_learner.learner import Progress
from tests.conformance import rounds
from tests.support.seeded_runs import check_seed_decides

pytest.importorskip("flwr", reason="needs the extra flower, in an environment of its own")

from flwr.app import Array, ArrayRecord, Context, Error, Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp

from metisfl_learner.adapters.flower import FlowerLearner

Make = Callable[..., LearnerContext]
RANDOM = np.random.default_rng(3)
X = RANDOM.normal(size=(24, 4)).astype(np.float32)
Y = X @ np.array([1, -2, 3, 0], np.float32)
START = {"w": np.ones(4, np.float32), "steps": np.array(0)}


def task(number: int = 1, **changes: Any) -> TrainingTask:
    given = {"epochs": 3, "batch_size": 24, "learning_rate": 0.1, "seed": number}
    return TrainingTask(round=number, **{**given, **changes})


def descend(w: Any, rate: float, epochs: int) -> Any:
    for _ in range(epochs):
        w = w - np.float32(rate) * (2 * X.T @ (X @ w - Y) / len(X))
    return w


class Client(NumPyClient):
    """Least squares; `seen` are the settings that came with each call."""

    def __init__(self) -> None:
        self.seen: list[Mapping[str, Any]] = []

    def get_parameters(self, config: Any) -> Any:
        return list(START.values())

    def fit(self, parameters: Any, config: Any) -> Any:
        self.seen.append(config)
        w, steps = parameters
        epochs = config["local_epochs"]
        return [descend(w, config["lr"], epochs), steps + epochs], len(X), {"note": "text is no metric", "steps": 3}

    def evaluate(self, parameters: Any, config: Any) -> Any:
        return float(np.mean((X @ parameters[0] - Y) ** 2)), 7, {"R-squared": 0.5}


app = ClientApp()


@app.train()
def train(message: Message, context: Context) -> Message:
    arrays = message.content["arrays"]
    epochs, calls = context.run_config["local-epochs"], context.state.get("calls", MetricRecord({"number": 0}))
    context.state["calls"] = MetricRecord({"number": calls["number"] + 1})
    w = descend(arrays["w"].numpy(), message.content["config"]["lr"], epochs)
    trained = ArrayRecord({"steps": Array(np.asarray(arrays["steps"].numpy() + epochs)), "w": Array(w)})
    metrics = MetricRecord({"num-examples": len(X), "calls": calls["number"] + 1})
    return Message(RecordDict({"arrays": trained, "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message: Message, context: Context) -> Message:
    loss = float(np.mean((X @ message.content["arrays"]["w"].numpy() - Y) ** 2))
    examples = context.node_config["partition-id"] + 7
    return Message(RecordDict({"metrics": MetricRecord({"loss": loss, "num-examples": examples})}), reply_to=message)


@pytest.mark.parametrize(
    ("client", "weights"),
    [(Client, None), (lambda: ClientApp(lambda context: Client().to_client()), None), (lambda: app, START)],
    ids=["NumPyClient", "ClientApp with client_fn", "ClientApp with functions"],
)
def test_client_trains_and_evaluates_as_it_does_alone(make_context: Make, client: Any, weights: Any) -> None:
    learner = FlowerLearner(make_context(), client(), weights)
    start = learner.initial_weights()
    result = learner.train(start, task())
    expected = {"w": descend(START["w"], 0.1, 3), "steps": np.array(3)}
    assert list(result.weights) == list(start)
    for found, array in zip(result.weights.values(), expected.values(), strict=True):
        assert found.tobytes() == array.tobytes()
        assert (found.dtype, found.shape) == (array.dtype, array.shape)
    assert result.examples == len(X)
    evaluation = learner.evaluate(result.weights)
    assert (evaluation.examples, learner.test_examples) == (7, 7)
    assert evaluation.metrics["loss"] == pytest.approx(np.mean((X @ expected["w"] - Y) ** 2))


def test_client_gets_its_settings_under_flowers_names(make_context: Make) -> None:
    client = Client()
    learner = FlowerLearner(make_context(lr="0.5", name="0.5a", flag="true"), client)
    learner.train(learner.initial_weights(), task(4))
    expected = {
        "server-round": 4, "local-epochs": 3, "batch-size": 24, "learning-rate": 0.5, "proximal-mu": 0.0,
        "lr": 0.5, "name": "0.5a", "flag": True,
    }  # fmt: skip
    assert client.seen == [expected | {name.replace("-", "_"): value for name, value in expected.items()}]


def test_only_numbers_are_metrics(make_context: Make, notes: pytest.LogCaptureFixture) -> None:
    learner = FlowerLearner(make_context(), Client())
    assert learner.train(learner.initial_weights(), task()).metrics == {"steps": 3}
    assert learner.evaluate(learner.initial_weights()).metrics.keys() == {"loss", "R_squared"}
    assert "are not reported: note" in notes.text


def test_app_keeps_its_state_between_tasks(make_context: Make) -> None:
    learner = FlowerLearner(make_context(3, 5), app, START)
    assert learner.test_examples == 10
    assert [learner.train(START, task(number)).metrics["calls"] for number in (1, 2)] == [1, 2]


def test_client_without_an_evaluation_has_no_held_out_examples(make_context: Make) -> None:
    only_training = ClientApp()
    only_training.train()(train)

    class Trains(NumPyClient):
        fit = Client.fit

    class Refuses(Trains):
        def evaluate(self, parameters: Any, config: Any) -> Any:
            raise NotImplementedError

    for client in (only_training, Trains(), Refuses()):
        assert FlowerLearner(make_context(), client, START).test_examples == 0


def test_model_to_begin_with_is_needed(make_context: Make) -> None:
    with pytest.raises(ValueError, match="give `weights`"):
        FlowerLearner(make_context(), app)


def test_arrays_must_come_back_under_their_names(make_context: Make) -> None:
    unnamed = ClientApp()

    @unnamed.train()
    def train(message: Message, context: Context) -> Message:
        arrays = ArrayRecord(message.content["arrays"].to_numpy_ndarrays())
        return Message(RecordDict({"a": arrays, "m": MetricRecord({"num-examples": 1})}), reply_to=message)

    learner = FlowerLearner(make_context(), unnamed, START)
    with pytest.raises(ValueError, match="did not return the model's arrays under their names"):
        learner.train(START, task())


def test_steps_are_rounded_to_epochs(make_context: Make) -> None:
    """Of 24 examples in batches of 10, which a client tells with its first result."""
    learner = FlowerLearner(make_context(), Client())
    asked = [task(batch_size=10, steps=steps) for steps in (9, 9, 1, None)]
    results = [learner.train(learner.initial_weights(), each) for each in asked]
    assert [int(result.weights["1"]) for result in results] == [1, 4, 1, 3]
    assert [(result.epochs, result.batches) for result in results] == [(1, 3), (4, 12), (1, 3), (3, 9)]


def test_cancelled_task_is_not_begun(make_context: Make) -> None:
    learner = FlowerLearner(make_context(), Client())
    progress = Progress()
    progress.cancel()
    with pytest.raises(TaskCancelled):
        learner.train(learner.initial_weights(), task(progress=progress))


def test_state_survives_a_restart_and_a_repeated_round_counts_once(make_context: Make, tmp_path: Path) -> None:
    calls = []
    for number in (1, 2, 2, 3):
        context = replace(make_context(), state_dir=tmp_path)
        learner = FlowerLearner(context, app, START)
        context.timeline.enter(pb.Task(kind=pb.TASK_KIND_TRAIN, round=number, model_version=number - 1))
        learner.evaluate_before_training(START, task(number))
        calls.append(learner.train(START, task(number)).metrics["calls"])
    assert calls == [1, 2, 2, 3]


def test_arrays_in_the_state_are_personal_tensors(make_context: Make) -> None:
    with_head = ClientApp()

    @with_head.train()
    def train_head(message: Message, context: Context) -> Message:
        context.state["head"] = ArrayRecord({"weight": Array(np.arange(2.0))})
        return train(message, context)

    learner = FlowerLearner(make_context(), with_head, START)
    assert not learner.has_personal_weights
    learner.train(START, task(1))
    assert learner.has_personal_weights
    np.testing.assert_equal(learner.personal_weights(), {"head.weight": [0, 1]})


def test_state_has_the_evaluations_but_not_the_trial(make_context: Make) -> None:
    counting = ClientApp()

    @counting.evaluate()
    def count(message: Message, context: Context) -> Message:
        context.state.setdefault("seen", MetricRecord({"num-examples": 1, "calls": 0}))["calls"] += 1
        return Message(RecordDict({"metrics": context.state["seen"]}), reply_to=message)

    learner = FlowerLearner(make_context(), counting, START)
    assert [learner.evaluate(START).metrics["calls"] for _ in range(2)] == [1, 2]


def test_only_the_evaluations_that_flower_asks_for_change_the_state(make_context: Make, tmp_path: Path) -> None:
    counting = ClientApp()

    @counting.evaluate()
    def count(message: Message, context: Context) -> Message:
        assert set(context.state) <= {"seen"}
        seen = context.state.setdefault("seen", MetricRecord({"calls": 0}))
        seen["calls"] += 1
        return Message(RecordDict({"metrics": MetricRecord({**seen, "num-examples": 1})}), reply_to=message)

    calls = []
    for version in (0, 1, 1, 2):  # A continued run evaluates its last version again.
        context = replace(make_context(), state_dir=tmp_path)
        learner = FlowerLearner(context, counting, START)
        context.timeline.enter(pb.Task(kind=pb.TASK_KIND_EVALUATE, model_version=version))
        calls.append(learner.evaluate(START).metrics["calls"])
    assert (calls[1], calls[3]) == (1, 2)


ONES, ZEROS, KERNEL = np.ones(3), np.zeros(3), np.ones((3, 3))


@pytest.mark.parametrize(
    ("weights", "given", "expected"),
    [
        ({"bn.weight": ONES, "bn.running_var": ONES, "running_mean_gate.bias": ONES}, (), ["bn.running_var"]),
        (ArrayRecord({"bn/moving_mean:0": Array(ZEROS), "scale": Array(ONES)}), (), ["bn/moving_mean:0"]),
        ([KERNEL, 2 * ONES, ONES, ONES, 3 * ONES, np.array(7), KERNEL], (), ["3", "4", "5"]),
        ([KERNEL, ZEROS, ONES, ZEROS, ZEROS, ONES, KERNEL], (), ["4", "5"]),
        ([KERNEL, ZEROS, ONES, ZEROS, KERNEL, ZEROS], [2], ["2"]),
    ],
    ids=["state_dict", "ArrayRecord", "list of PyTorch", "list of Keras", "given"],
)
def test_buffers_are_not_trainable(make_context: Make, weights: Any, given: Any, expected: list[str]) -> None:
    assert FlowerLearner(make_context(), NumPyClient(), weights, not_trainable=given).not_trainable == expected


def test_unknown_buffer_is_refused(make_context: Make) -> None:
    with pytest.raises(ValueError, match="not_trainable has 'mean', which is not"):
        FlowerLearner(make_context(), app, START, not_trainable=["mean"])


class Returns(NumPyClient):
    def __init__(self, change: Callable[[Any], Any]) -> None:
        self.change = change

    def fit(self, parameters: Any, config: Any) -> Any:
        return self.change(parameters), 1, {}


def as_float32(arrays: Any) -> Any:
    return [np.asarray(array + 1, np.float32) for array in arrays]


def test_results_get_the_models_dtypes(make_context: Make) -> None:
    learner = FlowerLearner(make_context(), Returns(as_float32), [ZEROS, np.array(4)])
    weights, counter = learner.train(learner.initial_weights(), task()).weights.values()
    assert (weights.dtype, weights.tolist(), counter.dtype, counter) == (np.float64, [1, 1, 1], np.int64, 5)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda arrays: [arrays[0] + 0.5], "array '0' that do not fit its dtype, int64"),
        (lambda arrays: arrays * 2, "returned 2 arrays, and the model has 1"),
    ],
)
def test_results_that_do_not_fit_the_model_are_refused(make_context: Make, change: Any, message: str) -> None:
    learner = FlowerLearner(make_context(), Returns(change), [np.zeros(2, np.int64)])
    with pytest.raises(ValueError, match=message):
        learner.train(learner.initial_weights(), task())


def test_error_of_the_app_is_raised_with_its_reason(make_context: Make) -> None:
    failing = ClientApp()
    failing.train()(lambda message, context: Message(Error(7, "no data today"), reply_to=message))
    with pytest.raises(RuntimeError, match="train function returned error 7: no data today"):
        FlowerLearner(make_context(), failing, START).train(START, task())


@pytest.mark.parametrize("divides", [False, True])
@pytest.mark.parametrize(("examples", "at_first", "in_a_task"), [(120, 120, 100), (40, 40, 40), (5, 5, 5)])
def test_client_that_drops_incomplete_batches_is_evaluated(
    make_context: Make, divides: bool, examples: int, at_first: int, in_a_task: int
) -> None:
    class WholeBatches(NumPyClient):
        def evaluate(self, parameters: Any, config: Any) -> Any:
            batches = examples // config["batch_size"]
            return 1 / batches if divides else 0.5, batches * config["batch_size"], {}

    learner = FlowerLearner(make_context(), WholeBatches(), START)
    assert learner.test_examples == at_first
    assert learner.evaluate_before_training(START, task(batch_size=50)).examples == in_a_task


def federate(learner: type[FlowerLearner], output: Path, aggregation: Any, sites: int = 1, **options: Any) -> Any:
    spec = {
        "learner": {"entrypoint": "unused:Unused"},
        "aggregation": aggregation,
        "termination": {"maxRounds": 2},
        "learnerGroups": [{"name": "site", "replicas": sites}],
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    return metisfl.run(federation, learner, output=output, progress=False, **options)


def with_batch_norm(*, marks_buffers: bool) -> type[FlowerLearner]:
    """Eleven parameters and PyTorch's statistics. Training divides all floats by 10.

    Without `marks_buffers`, the learner has the layout of earlier releases, and its process ends in round 2.
    """

    class Divides(NumPyClient):
        def fit(self, parameters: Any, config: Any) -> Any:
            if not marks_buffers and config["server_round"] == 2:
                os._exit(1)
            return [array / 10 if array.ndim else array for array in parameters], 1, {}

    class Site(FlowerLearner):
        def __init__(self, context: LearnerContext) -> None:
            parameters = [np.ones(length, np.float32) for length in range(1, 12)]
            super().__init__(context, Divides(), [*parameters, np.zeros(3), np.ones(3), np.array(0)])
            if not marks_buffers:
                self.not_trainable = []

    return Site


def test_federation_keeps_the_order_and_keeps_buffers_from_the_server_optimizer(tmp_path: Path) -> None:
    model = federate(with_batch_norm(marks_buffers=True), tmp_path, {"serverOptimizer": {"type": "Momentum"}}).model
    assert list(model) == [str(index) for index in range(14)]
    assert [array.size for array in model.values()] == [*range(1, 12), 3, 3, 1]
    assert model["12"] == pytest.approx([0.01] * 3)


def test_federation_that_began_with_trainable_buffers_can_be_resumed(tmp_path: Path) -> None:
    clipping = {"clipNorm": "100"}
    with pytest.raises(metisfl.RunError, match="ProcessFailed"):
        federate(with_batch_norm(marks_buffers=False), tmp_path, clipping)
    result = federate(with_batch_norm(marks_buffers=True), tmp_path, clipping, resume=True)
    assert result.model["12"] == pytest.approx([0.01] * 3)
    assert {warning.reason for warning in result.warnings} == {"CodeChanged", "EarlierLayout"}


def of_both_releases(earlier: int) -> type[FlowerLearner]:
    """Site `earlier` has the layout of earlier releases. Site 0 makes version 0."""

    class Site(with_batch_norm(marks_buffers=True)):
        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context)
            if context.partition.index == earlier:
                self.not_trainable = []

    return Site


@pytest.mark.parametrize("library", ["numpy.random", "torch"])
def test_the_training_seed_decides_the_random_numbers_of_a_client(library):
    rand = pytest.importorskip(library).rand

    class Drawing(NumPyClient):
        def get_parameters(self, config):
            return [np.array(rand(3).tolist())]

        def fit(self, parameters, config):
            return self.get_parameters(config), 1, {}

        def evaluate(self, parameters, config):
            return 0.0, 1, {}

    check_seed_decides(lambda context: FlowerLearner(context, Drawing()))


@pytest.mark.parametrize(
    ("given", "parameters", "expected"),
    [
        ({"epochs": 1, "learning_rate": 0.05}, {}, (4, 0.001)),
        ({"epochs": 2, "learning_rate": 0.1}, {}, (2, 0.1)),
        ({"epochs": 1, "learning_rate": 0.1}, {"local-epochs": "1"}, (1, 0.1)),
        ({"epochs": 1, "learning_rate": 0.05, "explicit_settings": ("epochs",)}, {}, (1, 0.001)),
        ({"epochs": 1, "learning_rate": 0.05}, {"learning-rate": "0.01", "local_epochs": "2"}, (2, 0.01)),
    ],
)
def test_the_settings_of_an_app_replace_only_defaults(tmp_path, monkeypatch, given, parameters, expected) -> None:
    settings = "[tool.flwr.app.config]\r\nlearning-rate = 0.001\r\nlocal-epochs = 4\r\nmodel.width = 7\r\n"
    (tmp_path / "pyproject.toml").write_text(settings, encoding="utf-8-sig")
    monkeypatch.setitem(globals(), "__file__", str(tmp_path / "package" / "client.py"))
    client, site = Client(), replace(rounds.context(), parameters=parameters)
    FlowerLearner(site, client, START).train(START, task(**given))
    (config,) = client.seen
    assert (config["local_epochs"], config["lr"], config["model.width"]) == (*expected, 7)
    assert "DefaultSettingUsed" not in site.warnings.messages
