"""Which tensors of a module are sent, are frozen or stay with the learner."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
import torch
from torch import nn

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.tensors.sending import Send, roles
from tests.support.torch_samples import INPUTS, LABELS, task


def model() -> nn.Module:
    """A frozen first layer, BatchNorm, and an output layer that is there twice."""
    module = nn.ModuleDict({"base": nn.Linear(4, 3), "norm": nn.BatchNorm1d(3), "out": nn.Linear(3, 3, bias=False)})
    module["again"] = nn.Linear(3, 3, bias=False)
    module["again"].weight = module["out"].weight
    module["base"].requires_grad_(False)
    return module


BASE = ("base.weight", "base.bias")
NORM = ("norm.weight", "norm.bias", "norm.running_mean", "norm.running_var", "norm.num_batches_tracked")
OUT = ("out.weight", "again.weight")


@pytest.mark.parametrize(
    ("send", "sent", "frozen", "personal"),
    [
        ("all", BASE + NORM + OUT, (), ()),
        ("trainable", NORM + OUT, BASE, ()),
        (["norm.*", "out.*"], NORM + OUT, BASE, ()),
        (["again.weight"], OUT, BASE, NORM),
        (["base.weight", "norm.*"], ("base.weight", *NORM), ("base.bias",), OUT),
    ],
)
def test_roles(send: Send, sent: tuple[str, ...], frozen: tuple[str, ...], personal: tuple[str, ...]) -> None:
    found = roles(model(), send)
    assert (found.sent, found.frozen, found.personal) == (sent, frozen, personal)
    assert found.ties == ({} if "out.weight" in personal else {"again.weight": "out.weight"})


@pytest.mark.parametrize(
    ("send", "message"),
    [
        ("some", "send is 'some'; it must be 'all', 'trainable' or a list of names"),
        (["norm.*", "haed.*"], "send has 'haed.*', which fits no tensor of the model; the first is 'base.weight'"),
        ([], "send names no tensor"),
    ],
)
def test_names_that_fit_nothing_are_refused(send: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message.replace("*", r"\*")):
        roles(model(), send)


def test_nothing_to_train_is_refused() -> None:
    with pytest.raises(ValueError, match="no parameter of the model needs a gradient"):
        roles(nn.Linear(2, 2).requires_grad_(False), "trainable")


def test_evaluators_have_no_personal_tensors(make_context: Callable[..., LearnerContext]) -> None:
    data = (INPUTS, LABELS)
    with pytest.raises(ValueError, match="'bias' is trained and not sent, so an evaluator has no values for it"):
        TorchLearner(replace(make_context(), evaluator=True), nn.Linear(4, 3), data, data, send=["weight"])


def test_what_diverged_does_not_stay(make_context: Callable[..., LearnerContext]) -> None:
    """The personal tensors of a task with NaN are those of before in the next one."""

    layer = nn.Linear(4, 3)
    learner = TorchLearner(make_context(), layer, (INPUTS, LABELS), (INPUTS, LABELS), send=["weight"])
    weights = learner.initial_weights()
    assert list(weights) == ["weight"]
    learner.train(weights, task())
    trained = layer.bias.detach().clone()
    learner.train({"weight": weights["weight"] * float("nan")}, task())
    learner.evaluate(weights)
    assert torch.equal(layer.bias, trained)
