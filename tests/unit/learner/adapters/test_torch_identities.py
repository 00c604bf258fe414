"""Tensors are found by identity, so what trains is sent and the global model arrives, whatever their names are."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn
from torch.distributed.algorithms._checkpoint.checkpoint_wrapper import checkpoint_wrapper

from metisfl_learner import TrainingTask
from metisfl_learner.adapters.torch import TorchLearner, names_without_batch_norm
from metisfl_learner.adapters.torch.script_model import ScriptModule
from metisfl_learner.adapters.torch.tensors.sending import roles
from tests.support.faults import stops
from tests.support.renamed_parameters import DATA, X, network, renamed, with_state

TASK = TrainingTask(1, 2, 4, 0.1, seed=0)


@pytest.mark.parametrize("build", [lambda: network(checkpoint_wrapper), lambda: renamed(network())])
@pytest.mark.parametrize("term", ["none", "proximal", "correction"])
def test_other_names_change_nothing(make_context, build, term):
    results = []
    for model in (network(), build()):
        learner = TorchLearner(make_context(), model, DATA, DATA, send="trainable")
        weights = {name: array + 1 for name, array in learner.initial_weights().items()}
        correction = {name: array for name, array in weights.items() if name not in learner.not_trainable}
        task = replace(
            TASK, **{"proximal": {"proximal_mu": 2.0}, "correction": {"correction": correction}}.get(term, {})
        )
        names = [[name.removeprefix("short.") for name in each] for each in (weights, learner.not_trainable)]
        metrics, trained = learner.evaluate(weights).metrics, learner.train(weights, task).weights
        # Only parameters are compared, because checkpointing updates the statistics twice in a step.
        results.append((names, metrics, [trained[name] for name in correction]))
        assert not learner.context.warnings.messages
        assert len(names_without_batch_norm(model)) == 4
    np.testing.assert_equal(*results)


def test_a_state_of_renamed_copies_is_refused():
    module = ScriptModule(renamed(network(), torch.clone), "all")
    with pytest.raises(ValueError, match=r"cannot be loaded into 'short\.1\.bias'"):
        module.load({"short.1.bias": np.ones(2, np.float32)})


def test_wider_copies_in_the_state_are_loaded_without_a_warning():
    model = with_state(network(checkpoint_wrapper).bfloat16(), lambda state: {n: v.float() for n, v in state.items()})
    module = ScriptModule(model, "all")
    module.warnings.clear()
    module.load({"1.bias": np.full(2, 0.1, np.float32)})
    assert model[1].bias.tolist() == torch.full((2,), 0.1).bfloat16().tolist()
    assert not module.warnings


def test_code_that_ignores_the_global_model_is_reported(make_context):
    model = network()
    model.load_state_dict = lambda *_, **__: None
    learner = TorchLearner(make_context(), model, DATA, DATA)
    with stops("GlobalModelIgnored", "'0.0.weight' does not have the values"):
        learner.evaluate({name: array + 1 for name, array in learner.initial_weights().items()})


def test_a_trained_parameter_outside_of_the_state_is_reported(make_context):
    model = with_state(network(), lambda state: {name: state[name] for name in state if name != "1.bias"})
    assert "'1.bias'" in ScriptModule(model, "trainable").warnings["ParameterNotInState"]
    with stops("ParameterNotInState", "'1.bias'"):
        TorchLearner(make_context(), model, DATA, DATA)


@pytest.mark.parametrize("in_state", [True, False])
def test_one_changed_value_of_a_frozen_tensor_is_found(make_context, in_state):
    def build():
        model = network(checkpoint_wrapper)
        model.table = nn.Parameter(torch.zeros(100_000), requires_grad=False)
        model.register_forward_hook(lambda *_: model.table.data[77_777:77_778].add_(1) is None or None)
        return model if in_state else with_state(model, lambda state: {n: state[n] for n in state if n != "table"})

    learner = TorchLearner(make_context(), build(), DATA, DATA, send="trainable")
    with stops("FrozenTensorChanged", "'table'"):
        learner.train(learner.initial_weights(), TASK)

    module = ScriptModule(model := build(), "trainable")
    module.begin_training()
    model(torch.tensor(X))
    with pytest.raises(ValueError, match="'table' needed no gradient"):
        module.end_training()


def test_the_federations_frozen_tensors_are_no_change(make_context):
    learner = TorchLearner(make_context(), network(), DATA, DATA, send="trainable")
    for value in (1, 2):
        learner.load_frozen_weights({"0.0.bias": np.full(3, value, np.float32)})
        learner.train(learner.initial_weights(), TASK)
    assert not learner.context.warnings.messages


def test_large_integers_are_frozen_or_reported(make_context):
    model = network()
    model.register_buffer("multipliers", torch.tensor([2**61 - 1, 7]))
    assert "multipliers" in roles(model, "trainable").frozen
    assert "multipliers" in roles(model, "trainable", earlier_layout=True).sent
    learner = TorchLearner(make_context(), model, DATA, DATA)
    learner.train(learner.initial_weights(), TASK)
    assert "'multipliers'" in str(learner.context.warnings.messages["IntegersRounded"])
