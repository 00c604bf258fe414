"""Reading and writing a module's tensors directly, against PyTorch's state_dict() and load_state_dict()."""

import copy

import pytest
import torch
from torch import nn

from metisfl_learner.adapters.torch.tensors.plain_state import plain_state
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.adapters.torch.tensors.weights import load, weights_of


def mixed():
    """A shared layer, a tied weight, statistics, a missing bias, and a buffer that is not saved."""
    shared = nn.Linear(3, 3, bias=False)
    model = nn.Sequential(shared, nn.BatchNorm1d(3), nn.Sequential(shared, nn.Linear(3, 3)), nn.LSTM(3, 2))
    model[2][1].weight = shared.weight
    model.register_buffer("cache", torch.ones(2), persistent=False)
    model.register_buffer("scale", torch.rand(()))
    return model


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_a_plain_module_gets_the_values_that_pytorch_would_load(dtype):
    model, other = mixed().to(dtype), mixed().to(dtype)
    names = list(model.state_dict())
    assert list(plain_state(model)) == names
    expected = copy.deepcopy(model)
    expected.load_state_dict(other.state_dict())
    assert load(Structure(model), weights_of(Structure(other), names)) == []
    torch.testing.assert_close(model.state_dict(), expected.state_dict(), rtol=0, atol=0)


def test_a_hook_that_is_added_after_the_first_load_runs():
    model, calls = mixed(), []
    structure = Structure(model)
    weights = weights_of(structure, model.state_dict())
    load(structure, weights)
    model[2][1].register_load_state_dict_post_hook(lambda *_: calls.append("loaded"))
    load(structure.refresh(), weights)
    assert calls == ["loaded"]


def test_a_method_that_is_replaced_on_one_layer_is_not_bypassed():
    model = mixed()
    model[1]._load_from_state_dict = lambda *_: None
    assert plain_state(model) is None


def test_a_tensor_of_another_shape_is_not_broadcast():
    model = nn.Linear(3, 3)
    with pytest.raises(RuntimeError, match="size mismatch for weight"):
        load(Structure(model), {"weight": torch.ones(1, 3).numpy()})


def test_autograd_notices_that_a_load_has_changed_the_weights():
    model = nn.Linear(3, 3)
    loss = model(torch.ones(3, requires_grad=True)).sum()
    load(Structure(model), weights_of(Structure(nn.Linear(3, 3)), ["weight"]))
    with pytest.raises(RuntimeError, match="modified by an inplace operation"):
        loss.backward()


def test_a_module_in_channels_last_keeps_its_memory_format():
    model = nn.Conv2d(2, 3, 2).to(memory_format=torch.channels_last)
    other = nn.Conv2d(2, 3, 2)
    load(Structure(model), weights_of(Structure(other), ["weight", "bias"]))
    assert torch.equal(model.weight, other.weight)
    assert model.weight.is_contiguous(memory_format=torch.channels_last)
