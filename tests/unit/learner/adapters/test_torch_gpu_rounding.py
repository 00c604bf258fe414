"""A GPU's rounding weakens no protection: TF32, and sums in a varying order, on tests/support/simulated_gpu.py."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset, default_collate

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.full_precision import full_precision
from metisfl_learner.adapters.torch.privacy.clipping import add_clipped
from tests.support.private_training import step
from tests.support.seeded_runs import context_with
from tests.support.torch_samples import task

pytestmark = pytest.mark.extended

_generator = torch.Generator().manual_seed(0)
X, Y = torch.randn(24, 64, generator=_generator), torch.randint(0, 3, (24,), generator=_generator)

SWITCHES = {
    "default": lambda: None,
    "for all products": lambda: torch.set_float32_matmul_precision("medium"),
    "allow_tf32": lambda: setattr(torch.backends.cuda.matmul, "allow_tf32", True),
    "fp32_precision": lambda: setattr(torch.backends.cuda.matmul, "fp32_precision", "tf32"),
}


def with_switch(name, function, *arguments):
    from tests.support.simulated_gpu import with_tf32

    SWITCHES[name]()
    try:
        with with_tf32():
            return function(*arguments)
    finally:
        torch.set_float32_matmul_precision("highest")
        torch.backends.cuda.matmul.fp32_precision = torch.backends.mkldnn.matmul.fp32_precision = "none"


def largest_clipped_norm(device):
    norms = []
    for value in np.linspace(1, 2, 50):
        total = torch.zeros(4096, device=device)
        gradients = torch.zeros(32, 4096)
        gradients[0] = value
        add_clipped([total], [gradients.to(device)], 1)
        norms.append(np.linalg.norm(total.cpu().double()))
    return max(norms)


@pytest.mark.parametrize("device", ["sim", "cpu"])
def test_a_clipped_gradient_keeps_its_limit_with_rounded_products(second_device, device):
    assert second_device(with_switch, "for all products", largest_clipped_norm, device) == pytest.approx(1, abs=1e-5)


def switches():
    backends = torch.backends
    operations = backends.cuda.matmul, backends.mkldnn.matmul, backends.cudnn.conv
    try:
        older = torch.get_float32_matmul_precision()
    except RuntimeError:
        older = None
    return older, backends.cudnn.enabled, [operation.fp32_precision for operation in operations]


def product_between_switches():
    before = switches()
    with full_precision():
        product = (X.to("sim") @ X.T.to("sim")).cpu().numpy()
    return before, product, switches()


@pytest.mark.parametrize("switch", SWITCHES)
def test_full_precision_overrides_the_users_switches_and_restores_them(second_device, switch):
    before, product, after = second_device(with_switch, switch, product_between_switches)
    np.testing.assert_allclose(product, X.double() @ X.T.double(), atol=1e-4)
    assert after == before


class FrozenRecurrence(nn.Linear):
    """Stands for a frozen LSTM, for which cuDNN has no backward pass in evaluation mode."""

    def forward(self, x):
        if torch.backends.cudnn.enabled and not self.training and x.requires_grad:
            raise RuntimeError("cudnn RNN backward can only be called in training mode")
        return super().forward(x)


def is_trained_in_batches(kind):
    torch.manual_seed(0)
    if kind == "convolutions":
        hidden = [layer for _ in range(6) for layer in (nn.Conv2d(4, 4, 3, padding=1), nn.GroupNorm(2, 4), nn.Tanh())]
        model = nn.Sequential(nn.Unflatten(1, (4, 4, 4)), *hidden, nn.Flatten(), nn.Linear(64, 3))
    else:
        model = nn.Sequential(nn.Linear(64, 8), FrozenRecurrence(8, 3).requires_grad_(False))
    context = replace(context_with(1), private_training=True, parameters={"device": "sim"})
    learner = TorchLearner(context, model, (X, Y))
    step(learner)
    return learner._private_gradients.is_batched


@pytest.mark.parametrize("kind", ["convolutions", "frozen recurrence"])
def test_private_training_takes_whole_batches_with_cudnn(second_device, kind):
    assert second_device(with_switch, "default", is_trained_in_batches, kind)


class Unboxing(nn.Linear):
    def forward(self, x):
        return super().forward(x.values.to(self.weight.device) if isinstance(x, SimpleNamespace) else x)


def boxed(rows):
    x, y = default_collate(rows)
    return SimpleNamespace(values=x), y


def noisy_gradient(row=0.0, weight=0.0, dropout=0.0, backward=1.0, fixed_seeds=True, collate=None, parameters=None):
    """Return the first layer's update in a gradient step whose backward pass has new rounding errors in each call."""
    torch.manual_seed(0)
    model = nn.Sequential(Unboxing(64, 32), nn.Tanh(), nn.Dropout(dropout), nn.Linear(32, 3))
    x = X.clone()
    x[0, 0] += row
    data = (x, Y) if collate is None else DataLoader(TensorDataset(x, Y), 2, collate_fn=collate)
    context = replace(context_with(1, fixed_seeds=fixed_seeds), parameters={"device": "sim", **(parameters or {})})
    learner = TorchLearner(context, model, data)

    def rounded(gradient):
        errors = np.random.default_rng().integers(-1, 2, gradient.shape) * 2.0**-23
        return backward * gradient * torch.tensor(1 + errors, dtype=torch.float32).to(gradient.device)

    model[0].weight.register_hook(rounded)
    weights = {name: array.copy() for name, array in learner.initial_weights().items()}
    weights["0.weight"][0, 0] += weight
    trained = learner.train(weights, task(gradient_step=True, batch_size=2)).weights
    return (weights["0.weight"] - trained["0.weight"]).ravel()


def change_between(first, second):
    """Return how much two updates differ, as a share of the first one. New noise makes that about 1."""
    one, other = noisy_gradient(**first), noisy_gradient(**second)
    return np.linalg.norm(one - other) / np.linalg.norm(one)


@pytest.mark.parametrize("options", [{}, {"fixed_seeds": False}, {"dropout": 0.1}], ids=str)
def test_a_repeated_step_gets_the_same_noise_although_its_last_bits_differ(second_device, options):
    assert second_device(change_between, options, options) < 1e-4


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({}, {"row": 1e-6}),
        ({}, {"weight": 1e-7}),
        ({}, {"backward": 1.05}),
        ({}, {"parameters": {"reversal": "1.0001"}}),
        ({"dropout": 0.02, "fixed_seeds": False},) * 2,
        ({"collate": boxed}, {"collate": boxed, "row": 1e-6}),
    ],
    ids=["row", "weight", "backward pass", "parameter", "dropout", "row within an object"],
)
def test_a_really_different_gradient_gets_new_noise(second_device, first, second):
    assert second_device(change_between, first, second) > 0.5
