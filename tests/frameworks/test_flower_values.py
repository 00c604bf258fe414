"""Flower clients exchange values with a rule, and one of Flower's strategies runs inside a rule."""

from pathlib import Path

import numpy as np
import pytest

import metisfl
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.values import encode_values
from metisfl_learner import TrainingTask

pytest.importorskip("flwr", reason="needs the extra flower, in an environment of its own")

from flwr.app import Array, ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from metisfl_learner.adapters.flower import FlowerLearner

EXAMPLE = Path(__file__).parents[2] / "examples" / "flower-strategy"
START = {"w": np.ones(2)}
TASK = TrainingTask(round=1, epochs=1, batch_size=4, learning_rate=0.1, seed=1)

app = ClientApp()


@app.train()
def train(message, context):
    content = message.content
    control = content["control"]["w"].numpy() if "control" in content else np.zeros(2)
    trained = content["arrays"]["w"].numpy() + content["config"].get("step", 0) * control
    reply = {
        "arrays": ArrayRecord({"w": Array(trained)}),
        "control": ArrayRecord({"w": Array(-control)}),
        "notes": ConfigRecord({"kind": "small"}),
        "metrics": MetricRecord({"num-examples": 4, "loss": 0.5, "losses": [0.25, 0.75]}),
    }
    return Message(RecordDict(reply), reply_to=message)


def test_values_travel_as_config_further_records_and_lists(make_context):
    context = make_context()
    learner = FlowerLearner(context, app, START)
    instruction = pb.Instruction(values=encode_values({"step": 2, "control/w": np.array([1.0, 3.0])}))
    context.timeline.enter(pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, instruction=instruction))

    result = learner.train(START, TASK)

    assert result.weights["w"].tolist() == [3, 7]
    assert result.metrics == {"loss": 0.5}
    values = {name: np.asarray(value).tolist() for name, value in result.values.items()}
    assert values == {"losses": [0.25, 0.75], "control/w": [-1, -3], "notes/kind": "small"}


def test_a_further_array_record_is_refused_unless_the_rule_takes_values(make_context):
    with pytest.raises(ValueError, match="defines instruct"):
        FlowerLearner(make_context(), app, START).train(START, TASK)


@pytest.mark.slow
def test_the_strategy_of_the_example_equals_a_plain_loop(tmp_path):
    result = metisfl.run(EXAMPLE / "federation.yaml", output=tmp_path / "out", progress=False)

    sites, w = [], np.zeros(3)
    for site in range(5):
        random = np.random.default_rng(site)
        x = random.normal(size=(100, 3))
        sites.append((x[:80], (x @ [1, -2, 3] + random.normal(scale=0.1, size=100))[:80]))
    for number in range(1, 11):
        w = np.median([w - 0.5 / np.sqrt(number) * x.T @ (x @ w - y) / 80 for x, y in sites], axis=0)
    np.testing.assert_allclose(*result.model.values(), w, atol=1e-10)
