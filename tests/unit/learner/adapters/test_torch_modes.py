"""Layers whose weights depend on their mode are loaded and read in training mode."""

from dataclasses import replace

import pytest
import torch
from torch import nn
from torch.nn.functional import mse_loss

from metisfl_learner import script
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.tensors.modes import training_mode
from metisfl_learner.adapters.torch.tensors.structure import Structure
from tests.support.merging_layers import RATE, Merging, X, Y, check_merging
from tests.support.script_threads import scripts


@pytest.mark.parametrize("send", ["all", "trainable"])
def test_a_class_with_a_layer_that_merges_its_adapter(make_context, send):
    context = make_context()
    check_merging(TorchLearner(context, Merging(), (X, Y), (X, Y), nn.MSELoss(), send=send))
    assert not context.warnings.messages


@pytest.mark.parametrize(("send", "ends_in_training_mode"), [("trainable", True), ("all", False)])
def test_a_script_with_a_layer_that_merges_its_adapter(make_context, tmp_path, send, ends_in_training_mode):
    def main():
        model = Merging()
        optimizer = torch.optim.SGD([model.adapter], RATE)

        def evaluate():
            return {"loss": mse_loss(model(X), Y).item()}

        for _ in script.rounds(model, examples=8, test_examples=8, evaluate=evaluate, send=send, keep=[optimizer]):
            model.train()
            optimizer.zero_grad()
            mse_loss(model(X), Y).backward()
            optimizer.step()
            model.train(ends_in_training_mode)

    with scripts() as start:
        check_merging(start(replace(make_context(), state_dir=tmp_path), main))


def test_each_layer_returns_to_its_mode():
    model = nn.Sequential(Merging().eval(), Merging())
    model[1].norm = nn.BatchNorm1d(3).eval()
    with training_mode(Structure(model)):
        assert not model[0].merged
    assert [layer.training for layer in model.modules()] == [True, False, True, False]
    assert (model[0].merged, model[1].merged) == (True, False)


def test_a_training_loop_with_the_name_train_is_not_called():
    class WithLoop(nn.Linear):
        def train(self, epochs=1):
            raise AssertionError

    with training_mode(Structure(WithLoop(1, 1))) as needs_copies:
        assert not needs_copies
