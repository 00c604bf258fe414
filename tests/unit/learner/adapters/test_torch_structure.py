"""The description of a module follows every change, against PyTorch's own walks, state_dict() and load_state_dict()."""

import copy
import pickle
import random
from unittest import mock

import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.tensors.buffers import restored_buffers
from metisfl_learner.adapters.torch.tensors.modes import set_mode
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.adapters.torch.tensors.weights import load, views_of
from tests.support.torch_samples import INPUTS, LABELS, arrays, network, task


def layers():
    model = nn.Sequential(nn.Linear(3, 3), nn.BatchNorm1d(3), nn.Sequential(nn.Dropout(), nn.Linear(3, 3)))
    model.register_buffer("scale", torch.ones(3))
    return model


def assign_data(tensor, value):
    tensor.data = value


def move_bias(model):
    model[2][0].bias = nn.Parameter(torch.rand(3))
    model[2][1].bias = None


def stay_in_evaluation(model):
    model[1].train = lambda mode=True: nn.Module.train(model[1], False)


class Head(nn.Linear):
    def state_dict(self, *arguments, **options):
        return super().state_dict(*arguments, **options)


CHANGES = {
    "a replaced layer": lambda model: model.__setitem__(0, nn.Linear(3, 3)),
    "an added layer": lambda model: model[2].append(nn.Linear(3, 2)),
    "a removed layer": lambda model: model.append(nn.Linear(3, 1)).__delitem__(3),
    "a replaced parameter": lambda model: setattr(model[0], "weight", nn.Parameter(torch.rand(3, 3))),
    "a parameter in another layer": move_bias,
    "a tie": lambda model: setattr(model[2][1], "weight", model[0].weight),
    "a replaced buffer": lambda model: setattr(model, "scale", model.scale + 1),
    "a buffer that is not saved": lambda model: model.register_buffer("scale", model.scale, persistent=False),
    "a frozen layer": lambda model: model[0].requires_grad_(not model[0].weight.requires_grad),
    "new memory": lambda model: assign_data(model[0].weight, torch.rand(3, 3)),
    "shared memory": lambda model: model[0].share_memory(),
    "a transposed weight": lambda model: assign_data(model[0].weight, model[0].weight.data.t()),
    "a shorter buffer": lambda model: assign_data(model.scale, model.scale[:2]),
    "another dtype": lambda model: model[0].double(),
    "a hook": lambda model: model[0].register_load_state_dict_post_hook(lambda *_: None),
    "another class": lambda model: setattr(model[0], "__class__", Head),
    "a replaced train": stay_in_evaluation,
}


def assert_describes(structure, model):
    assert list(structure.layers) == list(model.modules())
    assert list(map(id, structure.trainable)) == [id(each) for each in model.parameters() if each.requires_grad]
    state = model.state_dict()
    np.testing.assert_equal(views_of(structure, state), {name: tensor.numpy() for name, tensor in state.items()})

    given = {name: (10 * torch.rand(tensor.shape)).to(tensor.dtype) for name, tensor in state.items()}
    expected = copy.deepcopy(model)
    expected.load_state_dict(given)
    assert load(structure, {name: tensor.numpy() for name, tensor in given.items()}) == []
    torch.testing.assert_close(model.state_dict(), expected.state_dict(), rtol=0, atol=0)

    for training in (False, True):
        set_mode(structure, training=training)
        modes = [layer.training for layer in model.modules()]
        assert modes == [layer.training for layer in model.train(training).modules()]


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_is_noticed(change):
    model = layers()
    structure = Structure(model)
    assert_describes(structure, model)
    CHANGES[change](model)
    assert_describes(structure.refresh(), model)


@pytest.mark.parametrize("seed", range(10))
def test_changes_in_any_order_are_noticed(seed):
    model, rng = layers(), random.Random(seed)
    structure = Structure(model)
    for change in rng.sample(list(CHANGES), 6):
        CHANGES[change](model)
        assert_describes(structure.refresh(), model)


def test_a_method_that_is_replaced_on_a_class_is_noticed(monkeypatch):
    class Layer(nn.Linear):
        pass

    structure = Structure(nn.Sequential(Layer(1, 1)))
    monkeypatch.setattr(Layer, "_load_from_state_dict", lambda *_: None)
    assert structure.refresh().state is None


def test_a_module_with_its_own_parameters_method_is_asked_each_time():
    class Staged(nn.Sequential):
        stage = 0

        def parameters(self, recurse=True):
            return self[self.stage].parameters()

    model = Staged(nn.Linear(1, 1), nn.Linear(1, 1))
    structure = Structure(model)
    model.stage = 1
    assert structure.refresh().trainable[0] is model[1].weight


@pytest.mark.skipif(not hasattr(torch.jit, "script"), reason="needs an earlier PyTorch, with TorchScript")
@pytest.mark.filterwarnings("ignore:`torch.jit.script` is")
def test_a_scripted_module_is_loaded_and_switched():
    model = torch.jit.script(layers())
    structure = Structure(model)
    given = arrays(layers())
    load(structure.refresh(), given)
    np.testing.assert_equal(arrays(model), given)
    set_mode(structure, training=False)
    assert not any(layer.training for layer in model.modules())
    with restored_buffers(model):
        model.train()(torch.rand(4, 3))
    np.testing.assert_equal(arrays(model), given)


@pytest.mark.parametrize("copy_of", [copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_a_copy_has_no_views_and_describes_its_own_module(copy_of):
    model = nn.Linear(100, 100)
    structure = Structure(model)
    views_of(structure, ["weight"])
    assert len(pickle.dumps(structure)) < 1.1 * len(pickle.dumps(model))
    other_model, other_structure = copy_of((model, structure))
    assert_describes(other_structure.refresh(), other_model)


def test_tasks_do_not_describe_an_unchanged_model_again(make_context):
    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS))
    with mock.patch.object(Structure, "describe", side_effect=AssertionError):
        learner.evaluate(arrays(network()))
        assert learner.train_without_copy(arrays(network()), task()).batches


class Counting(nn.Linear):
    """Its forward pass replaces a buffer and the memory of a parameter."""

    def __init__(self):
        super().__init__(INPUTS.shape[1], int(LABELS.max()) + 1)
        self.register_buffer("calls", torch.zeros(()))

    def forward(self, inputs):
        self.calls = self.calls + 1
        self.weight.data = self.weight.data.clamp(-0.1, 0.1)
        return super().forward(inputs)


def test_tensors_that_a_forward_pass_replaces_are_loaded_and_sent(make_context):
    learner, received = TorchLearner(make_context(), Counting(), (INPUTS, LABELS), (INPUTS, LABELS)), arrays(Counting())
    for _ in range(2):
        learner.evaluate(received)
        result = learner.train_without_copy(received, task())
        assert result.weights["calls"] == result.batches
        np.testing.assert_equal(result.weights, arrays(learner.model))


def test_the_first_try_leaves_no_trace_in_a_replaced_buffer(make_context):
    learner = TorchLearner(make_context(), Counting(), (INPUTS, LABELS), (INPUTS, LABELS))
    learner.check_one_batch()
    assert learner.initial_weights()["calls"] == 0


def test_the_first_try_keeps_a_cache_that_has_grown(make_context):
    class Caching(Counting):
        cached_rows = 0

        def forward(self, inputs):
            if len(inputs) > self.cached_rows:
                self.cached_rows = len(inputs)
                self.register_buffer("ones", torch.ones(len(inputs), 1), persistent=False)
            return super().forward(inputs) * self.ones[: len(inputs)]

    model = Caching()
    model.register_buffer("ones", torch.ones(0, 1), persistent=False)
    TorchLearner(make_context(), model, (INPUTS, LABELS), (INPUTS, LABELS)).check_one_batch()
    assert len(model.ones) == model.cached_rows > 0


def test_a_model_that_a_subclass_replaces_is_trained(make_context):
    learner, received = TorchLearner(make_context(), network(), (INPUTS, LABELS), None), arrays(network())
    expected = learner.train(received, task()).weights
    learner.model = network()
    learner.train(received, task())
    np.testing.assert_equal(arrays(learner.model), expected)
