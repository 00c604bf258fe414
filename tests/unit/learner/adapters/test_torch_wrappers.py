"""TorchLearner with models that are wrapped in torch.compile or DataParallel."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS, assert_equal, network, task

pytestmark = pytest.mark.extended

DATA = INPUTS, LABELS


def compiled(model):
    return torch.compile(model, backend="eager")


def first_layer(model):
    model[0] = compiled(model[0])
    return model


def both(model):
    return nn.DataParallel(compiled(model))


@pytest.mark.parametrize("wrap", [compiled, nn.DataParallel, first_layer, both])
def test_a_wrapper_changes_neither_names_nor_values(make_context, tmp_path, wrap):
    results = []
    for model in (network(), wrap(network())):
        next(model.parameters()).requires_grad_(False)
        learner = TorchLearner(make_context(), model, DATA, DATA, send=["0.bias", "2.*"])
        learner.load_frozen_weights({"0.weight": np.full((6, 4), 0.1, np.float32)})
        start = {name: array + 0.1 for name, array in learner.initial_weights().items()}
        trained = learner.train(start, task(proximal_mu=0.1, correction={"2.bias": np.ones(3, np.float32)})).weights
        results.append(trained | learner.frozen_weights())
    assert_equal(results[1], results[0])
    learner.export_model(trained, tmp_path)
    (file,) = tmp_path.glob("*.pt")
    network().load_state_dict(torch.load(file))


def test_the_prefix_stays_for_a_stored_model(make_context):
    context, model = replace(make_context(), wrapped_name="module.0.weight"), nn.DataParallel(network())
    learner = TorchLearner(context, model, DATA, DATA, send=["module.*"])
    assert list(learner.initial_weights()) == list(model.state_dict())


def test_the_prefix_stays_for_code_that_reads_the_weights(make_context):
    class Own(TorchLearner):
        def evaluate(self, weights):
            self.model.load_state_dict({name: torch.tensor(array) for name, array in weights.items()})
            return super().evaluate(weights)

    learner = Own(make_context(), nn.DataParallel(network()), DATA, DATA)
    assert learner.evaluate(learner.initial_weights()).examples == len(LABELS)


def test_a_layer_that_is_called_module_keeps_its_name(make_context):
    model = nn.Sequential()
    model.add_module("module", nn.Linear(4, 3))
    learner = TorchLearner(replace(make_context(), wrapped_name="module.weight"), nn.DataParallel(model), DATA, DATA)
    assert list(learner.initial_weights()) == ["module.weight", "module.bias"]
