"""What `metisfl check` says about a learner on the device of tests/support/simulated_gpu.py."""

import itertools
import re

import numpy as np
import pytest
import torch
from click.testing import CliRunner

from metisfl_cli.main import main
from metisfl_learner import TrainingResult
from metisfl_learner.adapters.torch import TorchLearner

pytestmark = pytest.mark.extended


class Network(torch.nn.Linear):
    factor_on_device = 1.0

    def forward(self, x):
        return super().forward(x) * (1.0 if x.is_cpu else self.factor_on_device)


class Site(TorchLearner):
    def __init__(self, context):
        torch.manual_seed(0)
        data, model = (torch.randn(16, 4), torch.randint(0, 2, (16,))), Network(4, 2)
        model.factor_on_device = context.number("factor", 1.0)
        model.to(context.parameters.get("fixed", "cpu"))
        precision = torch.bfloat16 if "mixed" in context.parameters else None
        super().__init__(context, model, data, (-data[0], data[1]), mixed_precision=precision)


class Frozen(Site):
    def train(self, weights, task):
        return TrainingResult(weights, self.train_examples)


class Rounding(torch.nn.Linear):
    """The device adds new errors to the gradient in each pass. They flip the signs of a few values near 0."""

    def forward(self, x):
        weight = 1 * self.weight
        if weight.requires_grad and not x.is_cpu:
            errors = torch.tensor(np.random.default_rng().normal(0, 0.01, weight.shape), dtype=torch.float32)
            weight.register_hook(lambda gradient: gradient + gradient.std() * errors.to(x.device))
        return torch.nn.functional.linear(x, weight, self.bias)


class WithAdam(TorchLearner):
    def __init__(self, context):
        torch.manual_seed(0)
        data = torch.randn(16, 64), torch.randint(0, 2, (16,))
        dropout = torch.nn.Dropout(context.number("dropout", 0))
        model = torch.nn.Sequential(Rounding(64, 128), torch.nn.Tanh(), dropout, Network(128, 2))
        model[3].factor_on_device = context.number("factor", 1.0)
        super().__init__(context, model, data, (-data[0], data[1]), optimizer=torch.optim.Adam)


class Overflowing(TorchLearner):
    def __init__(self, context):
        data = torch.ones(4, 4), torch.full((4, 1), 100.0)
        super().__init__(context, torch.nn.Linear(4, 1), data, data, torch.nn.MSELoss(), mixed_precision=torch.float16)


def check(*parameters, learner="Site"):
    result = CliRunner().invoke(main, ["check", f"{__name__}:{learner}", *(f"-p{each}" for each in parameters)])
    assert result.exit_code == 0, result.output
    return result.output


def test_a_device_that_agrees_with_the_cpu(second_device):
    output = second_device(check, "device=sim", "mixed=true")
    assert "  device      sim\n  precision   float32, mixed with bfloat16\n  memory" in output
    assert float(re.search(r"the step differs by (\S+) %", output)[1]) < 1
    assert "warning" not in output


def test_a_device_that_computes_something_else(second_device):
    output = second_device(check, "device=sim", "factor=3")
    assert "warning: sim and the CPU give other metrics" in output
    assert "warning: sim and the CPU take different steps" in output


@pytest.mark.parametrize("dropout", [0, 0.1, 0.5])
def test_rounding_adam_and_dropout_get_no_warning(second_device, dropout):
    output = second_device(check, "device=sim", f"dropout={dropout}", learner="WithAdam")
    assert "repeatable  yes, except for rounding on sim" in output
    assert ("other random numbers" in output) == bool(dropout)
    assert "warning" not in output


def test_dropout_does_not_hide_a_wrong_step(second_device):
    output = second_device(check, "device=sim", "dropout=0.1", "factor=-1", learner="WithAdam")
    assert "warning: sim and the CPU take different steps" in output


def test_a_learner_that_ignores_the_parameter_is_not_compared_with_itself(second_device):
    assert "not compared: the learner's code chooses the device itself" in second_device(check, "fixed=sim")


def test_training_without_a_step_is_not_said_to_agree(second_device):
    assert "no step was taken, so training is not compared" in second_device(check_without_step)


def check_without_step():
    return check("device=sim", learner="Frozen")


def test_a_step_that_the_loss_scale_skips_is_not_blamed_on_the_code():
    output = check(learner="Overflowing")
    assert "check again without float16" in output
    assert "returned the weights" not in output


def test_the_cpu_is_not_compared(second_device):
    output = second_device(check)
    assert "  device      cpu\n  precision   float32\n" in output
    assert "on the CPU" not in output


def test_the_gpu_of_a_learner_without_an_adapter_for_pytorch_is_found(monkeypatch):
    allocations = itertools.count(1)
    for name, value in {
        "is_initialized": True,
        "current_device": 0,
        "get_device_name": "L4",
        "max_memory_allocated": 2048,
    }.items():
        monkeypatch.setattr(torch.cuda, name, lambda value=value: value)
    monkeypatch.setattr(torch.cuda, "memory_stats", lambda: {"allocation.all.allocated": next(allocations)})
    output = CliRunner().invoke(main, ["check", "tests.support.last_value:OwnLoop"]).output
    assert "  device      cuda:0 (L4)\n" in output
    assert "KiB on cuda:0" in output
    assert "not compared: the learner's code chooses the device itself" in output
