"""A model in 16 bits learns from small steps as much as a plain loop in float32."""

import copy
import pickle
from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner import TrainingResult
from metisfl_learner.adapters.torch import TorchLearner, torch_predictor
from metisfl_learner.adapters.torch.own_loops import widen_for_own_loops
from metisfl_learner.prediction import TrainedModel
from tests.support.torch_samples import INPUTS, LABELS, task

SMALL_STEPS = task(epochs=5, batch_size=len(INPUTS), learning_rate=1e-4)
EIGHTHS = (8 * INPUTS).round() / 8


def network(dtype):
    torch.manual_seed(0)
    layers = nn.Linear(4, 16), nn.BatchNorm1d(16), nn.LayerNorm(16), nn.Linear(16, 16), nn.Tanh(), nn.Linear(16, 3)
    return nn.Sequential(*layers).to(dtype)


class OwnLoop(TorchLearner):
    def train(self, weights, task):
        self._load(weights)
        inputs = EIGHTHS.to(self._device, self.input_type)
        optimizer = torch.optim.SGD(self.model.train().parameters(), task.learning_rate)
        for _ in range(task.epochs):
            optimizer.zero_grad()
            nn.functional.cross_entropy(self.model(inputs), LABELS.to(self._device)).backward()
            optimizer.step()
        return TrainingResult(self.initial_weights(), len(inputs))


@pytest.mark.parametrize("kind", [TorchLearner, OwnLoop])
@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
@pytest.mark.parametrize("frozen", [slice(0), slice(2, 4)], ids=["all trained", "frozen layers"])
def test_small_steps_are_those_of_a_plain_loop(make_context, kind, dtype, frozen):
    model = network(dtype)
    model[frozen].requires_grad_(False)
    plain = copy.deepcopy(model).float()
    optimizer = torch.optim.SGD(plain.parameters(), 1e-4)
    for _ in range(5):
        optimizer.zero_grad()
        nn.functional.cross_entropy(plain(EIGHTHS), LABELS).backward()
        optimizer.step()

    data = (EIGHTHS.to(dtype), LABELS)
    learner = kind(make_context(), model, data, data)
    learner.input_type = dtype
    start = learner.initial_weights()
    trained = learner.train(start, SMALL_STEPS).weights
    for name in ("0.weight", "1.weight", "5.weight"):
        expected = plain.get_parameter(name).detach().numpy()
        assert np.linalg.norm(trained[name] - expected) < 0.1 * np.linalg.norm(expected - start[name]), name
    assert not learner.context.warnings.messages
    assert all(layer.weight.dtype == dtype for layer in model[frozen][1:])

    loss = nn.functional.cross_entropy(plain.eval()(EIGHTHS), LABELS).item()
    assert learner.evaluate(trained).metrics["loss"] == pytest.approx(loss, rel=0.01)


def test_frozen_bfloat16_is_not_changed(make_context):
    model = network(torch.bfloat16)
    model[1:].requires_grad_(False)
    learner = TorchLearner(make_context(), model, (INPUTS, LABELS), send="trainable")
    learner.train(learner.initial_weights(), SMALL_STEPS)
    assert {array.dtype.name for array in learner.frozen_weights().values()} == {"bfloat16"}


@pytest.mark.parametrize(("keep_bfloat16", "widens"), [(True, True), (False, False)], ids=["option", "stored model"])
def test_bfloat16_is_kept(make_context, keep_bfloat16, widens):
    context = replace(make_context(), widens_16_bits=widens)
    learner = TorchLearner(context, network(torch.bfloat16), (INPUTS.bfloat16(), LABELS), keep_bfloat16=keep_bfloat16)
    assert learner.train(learner.initial_weights(), task()).weights["0.weight"].dtype.name == "bfloat16"
    assert not context.placement.has_widened


def test_copies_of_a_model_for_own_loops_use_their_own_parameters():
    layer = nn.Linear(4, 3, bias=False, dtype=torch.bfloat16)
    widen_for_own_loops(layer, {torch.bfloat16})
    twin, replica = copy.deepcopy(layer), layer._replicate_for_data_parallel()
    nn.init.zeros_(twin.weight)
    replica.weight, replica.bias = twin.weight, None
    assert layer(EIGHTHS.bfloat16()).any()
    assert not twin(EIGHTHS.bfloat16()).any()
    assert not replica(EIGHTHS.bfloat16()).any()

    saved = pickle.dumps(layer)
    assert b"metisfl" not in saved
    torch.testing.assert_close(pickle.loads(saved)(EIGHTHS), EIGHTHS @ layer.weight.T)


@pytest.mark.slow
def test_a_model_for_own_loops_compiles_to_one_graph():
    model = network(torch.bfloat16).eval()
    compiled = torch.compile(model, backend="eager", fullgraph=True)
    before = compiled(EIGHTHS.bfloat16())
    widen_for_own_loops(model, {torch.bfloat16})
    torch.testing.assert_close(compiled(EIGHTHS.bfloat16()), before, atol=0.02, rtol=0)


def test_a_predictor_does_not_round_the_result(make_context):
    learner = TorchLearner(make_context(), network(torch.bfloat16), (INPUTS, LABELS))
    trained = TrainedModel(weights=learner.train(learner.initial_weights(), SMALL_STEPS).weights, parameters={})
    predictor = torch_predictor(network(torch.bfloat16), trained, preprocess=torch.Tensor.bfloat16)
    np.testing.assert_array_equal(predictor.predict(EIGHTHS), learner.model.cpu().eval()(EIGHTHS).detach())
