"""TorchLearner avoids copies of the model, but never where the user's code could notice."""

from typing import Any

import ml_dtypes
import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner import TrainingResult
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.tensors import weights as state
from metisfl_learner.adapters.torch.tensors.structure import Structure
from tests.support.torch_samples import INPUTS, LABELS, arrays, network, task


def read_only(weights: dict[str, Any]) -> dict[str, Any]:
    for array in weights.values():
        array.flags.writeable = False
    return weights


def in_module(learner: TorchLearner, result: TrainingResult) -> bool:
    return np.shares_memory(result.weights["0.weight"], learner.model[0].weight.detach().numpy())


def test_only_a_caller_that_copies_gets_the_memory_of_the_module(make_context: Any) -> None:
    learner, received = TorchLearner(make_context(), network(), (INPUTS, LABELS), None), read_only(arrays(network()))
    lent = learner.train_without_copy(received, task())
    assert in_module(learner, lent)
    assert all(parameter.grad is None for parameter in learner.model.parameters())
    values = {name: array.copy() for name, array in lent.weights.items()}
    copied = learner.train(received, task())
    assert not in_module(learner, copied)
    np.testing.assert_equal(values, copied.weights)
    np.testing.assert_equal(received, arrays(network()))


def test_a_subclass_with_its_own_train_gets_a_copy_and_the_gradients(make_context: Any) -> None:
    class Resetting(TorchLearner):
        def train(self, weights: Any, task: Any) -> TrainingResult:
            result = super().train(weights, task)
            assert self.model[0].weight.grad is not None
            nn.init.zeros_(self.model[0].weight)
            return result

    result = Resetting(make_context(), network(), (INPUTS, LABELS), None).train_without_copy(arrays(network()), task())
    assert result.weights["0.weight"].all()


def test_weights_that_are_read_during_training_stay_as_they_were(make_context: Any) -> None:
    class Distilling(TorchLearner):
        teacher: Any = None

        def outputs_and_targets(self, batch: Any) -> tuple[Any, Any]:
            self.teacher = self.teacher or self.initial_weights()
            return super().outputs_and_targets(batch)

    learner = Distilling(make_context(), network(), (INPUTS, LABELS), None)
    learner.train_without_copy(arrays(network()), task())
    np.testing.assert_equal(learner.teacher, arrays(network()))


def test_a_wrapper_around_train_gets_a_copy(make_context: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    train, kept = TorchLearner.train, []

    def recording(*arguments: Any) -> TrainingResult:
        kept.append(train(*arguments))
        return kept[-1]

    monkeypatch.setattr(TorchLearner, "train", recording)
    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), None)
    learner.train_without_copy(arrays(network()), task())
    assert [in_module(learner, result) for result in kept] == [False]


class Keeping(nn.Module):
    """Its extra state is a tensor that it keeps and changes."""

    def get_extra_state(self) -> torch.Tensor:
        return torch.zeros(2)

    def set_extra_state(self, value: torch.Tensor) -> None:
        value += 1


def with_hook() -> nn.Module:
    module = nn.Linear(2, 2)
    module.register_load_state_dict_pre_hook(lambda _, tensors, prefix, *rest: tensors[f"{prefix}bias"].add_(1))
    return module


@pytest.mark.parametrize("inner", [Keeping, with_hook])
def test_a_module_with_its_own_loading_cannot_change_the_received_model(inner: Any) -> None:
    module = nn.Sequential(inner())
    received, before = read_only(arrays(module)), arrays(module)
    state.load(Structure(module), received)
    np.testing.assert_equal(received, before)


def test_arrays_of_any_form_are_loaded() -> None:
    given = {
        "scalar": np.array(3),
        "empty": np.zeros((0, 2), np.float32),
        "flags": np.array([True, False]),
        "narrow": np.array([1.5, -2], ml_dtypes.bfloat16),
        "reversed": np.arange(6.0).reshape(2, 3).T[::-1],
    }
    module = nn.Module()
    for name, array in given.items():
        module.register_buffer(name, torch.zeros(array.shape, dtype=getattr(torch, array.dtype.name)))
    state.load(Structure(module), read_only(given))
    for name, array in state.views_of(Structure(module), given).items():
        assert (array.dtype, array.tolist()) == (given[name].dtype, given[name].tolist())
