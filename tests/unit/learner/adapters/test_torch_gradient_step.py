"""TorchLearner's part of a gradient step, and which examples its update shows."""

from functools import partial

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.functional import cross_entropy, mse_loss
from torch.utils.data import DataLoader, TensorDataset

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.gradient_step import NoisyGradient
from tests.support.seeded_runs import context_with
from tests.support.torch_samples import INPUTS, LABELS, arrays, network, task

STEP_SIZE = 0.1


@pytest.fixture
def without_noise(monkeypatch):
    monkeypatch.setattr(NoisyGradient, "_sampling_error", lambda *_: 0.0)


def gradient_of(learner, weights, **changes):
    result = learner.train(weights, task(gradient_step=True, **changes))
    return {name: (weights[name] - result.weights[name]) / STEP_SIZE for name in weights}


@pytest.mark.parametrize(
    ("options", "batch_size", "decay"),
    [
        ({}, 1, 0),
        ({}, 5, 0),
        ({}, 100, 0),
        ({"micro_batch_size": 2}, 10, 0),
        ({"train": DataLoader(TensorDataset(INPUTS, LABELS), batch_size=7)}, 32, 0),
        ({"optimizer": partial(torch.optim.Adam, weight_decay=0.3)}, 5, 0.3),
        ({"optimizer": partial(torch.optim.AdamW, weight_decay=0.3)}, 5, 0),
    ],
)
def test_the_update_is_the_gradient_of_all_examples(options, batch_size, decay, without_noise):
    model = network()
    cross_entropy(model(INPUTS), LABELS).backward()
    learner = TorchLearner(context_with(None), network(), **{"train": (INPUTS, LABELS), **options})
    found = gradient_of(learner, arrays(model), batch_size=batch_size)
    for name, parameter in model.named_parameters():
        np.testing.assert_allclose(found[name], (parameter.grad + decay * parameter).detach(), atol=2e-6)


def test_a_parameter_that_the_optimiser_leaves_out_is_not_changed():
    model = network()
    learner = TorchLearner(
        context_with(None),
        model,
        (INPUTS, LABELS),
        optimizer=lambda _, rate: torch.optim.SGD(model[2].parameters(), rate),
    )
    found = gradient_of(learner, arrays(network()))
    assert [name for name, gradient in found.items() if gradient.any()] == ["2.weight", "2.bias"]


@pytest.mark.parametrize(("rows", "batch_size"), [(65, 64), (1000, 32)])
def test_the_noise_is_as_large_as_the_sampling_error(rows, batch_size):
    random = np.random.default_rng(0)
    x, y = np.float32(random.normal(size=(rows, 2000))), np.float32(random.normal(size=(rows, 1)))
    of_rows = -2 * y * x
    learner = TorchLearner(
        context_with(None), nn.Linear(2000, 1, bias=False), (torch.tensor(x), torch.tensor(y)), loss=mse_loss
    )
    found = gradient_of(learner, {"weight": np.zeros((1, 2000), np.float32)}, batch_size=batch_size)["weight"]
    assert (found - of_rows.mean(axis=0)).std() == pytest.approx(of_rows.std() / np.sqrt(rows), rel=0.1)


def test_the_noise_is_repeatable_and_depends_on_every_row(monkeypatch):
    def noise(inputs):
        learner = TorchLearner(context_with(1), network(), (inputs, LABELS))
        noisy = gradient_of(learner, arrays(network()))["0.weight"]
        with monkeypatch.context() as patched:
            patched.setattr(NoisyGradient, "_sampling_error", lambda *_: 0.0)
            return (noisy - gradient_of(learner, arrays(network()))["0.weight"]).ravel()

    first = noise(INPUTS)
    np.testing.assert_array_equal(noise(INPUTS), first)
    for row in range(4):
        edited = INPUTS.clone()
        edited[row, 0] += 0.001
        assert np.corrcoef(noise(edited), first)[0, 1] < 0.9


class OwnLoop(TorchLearner):
    def train(self, weights, task):
        return super().train(weights, task)


@pytest.mark.parametrize(
    ("create", "is_able"),
    [
        (lambda *given: TorchLearner(*given), True),
        (lambda *given: OwnLoop(*given), False),
        (lambda *given: TorchLearner(*given, send=["0.*"]), False),
        (lambda context, model, data: TorchLearner(context, model.bfloat16(), data, keep_bfloat16=True), False),
    ],
)
def test_a_learner_says_whether_it_can_take_steps(create, is_able):
    assert create(context_with(None), network(), (INPUTS, LABELS))._takes_gradient_steps == is_able


def site_rows(case):
    """Rows with eight numbers and a category, and their targets."""
    random = np.random.default_rng(1)
    count = 30 if case == "30 rows" else 400
    x = np.float32(np.c_[random.normal(size=(count, 8)), np.zeros(count)])
    y = np.float32(np.sin(x[:, :1]) + x[:, 1:2] * x[:, 2:3])
    if case == "outlier":
        x[0, :8] *= 5
        y[0] = 30
    if case == "category with one row":
        x[0, 8] = 1
    return torch.tensor(x), torch.tensor(y)


def shown_rows(case):
    """Count the rows that equal, to 0.01 deviations, a hidden unit's gradient of the weights over that of its bias.

    With "absence", that is tried on the difference between a sum with the site and one without it.
    """
    x, y = site_rows(case)
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(9, 128), nn.ReLU(), nn.Linear(128, 1))
    # Training leaves some units that few rows activate.
    nn.init.uniform_(model[0].bias, -2.5, 0)
    weights = arrays(model)
    site, other = (TorchLearner(context_with(1), model, rows, loss=mse_loss) for rows in ((x, y), (-x, y)))
    shown = set()
    for round_number in range(10):
        gradient = gradient_of(site, weights, batch_size=64, seed=round_number)
        if case == "absence":
            before, after = (gradient_of(other, weights, batch_size=64, seed=round_number + step) for step in (0, 1))
            gradient = {name: gradient[name] + before[name] - after[name] for name in gradient}
        active = gradient["0.bias"] != 0
        guesses = torch.tensor(gradient["0.weight"][active] / gradient["0.bias"][active, None])
        distances, nearest = torch.cdist(guesses, x, p=np.inf).min(dim=1)
        shown.update(nearest[distances < 0.01].tolist())
    return len(shown)


CASES = ["ordinary", "30 rows", "outlier", "category with one row", "absence"]


@pytest.mark.extended
@pytest.mark.parametrize("case", CASES)
def test_one_division_recovers_no_row(case):
    assert shown_rows(case) == 0


@pytest.mark.extended
@pytest.mark.parametrize("case", CASES)
def test_it_recovers_rows_without_the_noise(case, without_noise):
    assert shown_rows(case) >= 3
