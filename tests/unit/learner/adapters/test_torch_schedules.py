"""A late round gets the learning rates of an uninterrupted schedule, without taking all earlier steps."""

import pytest
import torch
from torch.optim import lr_scheduler

from metisfl_learner.adapters.torch.schedules import Schedule

SCHEDULERS = {
    "function": lambda optimizer: lr_scheduler.LambdaLR(optimizer, lambda epoch: max(0.98**epoch, 0.1)),
    "one cycle": lambda optimizer: lr_scheduler.OneCycleLR(optimizer, 1.0, total_steps=60),
    "cyclic": lambda optimizer: lr_scheduler.CyclicLR(optimizer, 0.01, 1.0, step_size_up=7, mode="triangular2"),
    "step": lambda optimizer: lr_scheduler.StepLR(optimizer, 7, 0.5),
    "steps": lambda optimizer: lr_scheduler.MultiStepLR(optimizer, [1, 7, 7, 20], 0.5),
    "constant": lambda optimizer: lr_scheduler.ConstantLR(optimizer, 0.5, 7),
    "linear": lambda optimizer: lr_scheduler.LinearLR(optimizer, 1, 0, total_iters=20),
    "exponential": lambda optimizer: lr_scheduler.ExponentialLR(optimizer, 0.9),
    "polynomial": lambda optimizer: lr_scheduler.PolynomialLR(optimizer, 20, power=2),
    "cosine": lambda optimizer: lr_scheduler.CosineAnnealingLR(optimizer, 20, eta_min=0.001),
}


class Counting(lr_scheduler.ExponentialLR):
    """Its rate does not follow the formula that it inherits."""

    def get_lr(self):
        return [group["lr"] + 1 for group in self.optimizer.param_groups]


STEPPED = {
    "own": lambda optimizer: Counting(optimizer, 0.9),
    "restarts": lambda optimizer: lr_scheduler.CosineAnnealingWarmRestarts(optimizer, 5, 2),
    "chain": lambda optimizer: lr_scheduler.ChainedScheduler(
        [SCHEDULERS[name](optimizer) for name in ("step", "steps")]
    ),
}


def new_optimizer():
    groups = [{"params": [torch.zeros(1, requires_grad=True)], "lr": rate} for rate in (0.1, 0.3)]
    return torch.optim.SGD(groups, momentum=0.9)


def following_settings(scheduler, steps):
    settings = []
    for _ in range(steps):
        settings += [group[name] for group in scheduler.optimizer.param_groups for name in ("lr", "momentum")]
        scheduler.optimizer.step()
        scheduler.step()
    return settings


@pytest.mark.parametrize("name", [*SCHEDULERS, *STEPPED])
def test_a_schedule_goes_on_as_if_it_had_taken_every_step(name):
    factory = (SCHEDULERS | STEPPED)[name]
    uninterrupted = following_settings(factory(new_optimizer()), 55)
    for steps in range(50):
        scheduler = Schedule(factory, "step").scheduler_after(steps, new_optimizer())
        assert following_settings(scheduler, 5) == pytest.approx(uninterrupted[4 * steps :][:20], rel=1e-9, abs=1e-12)


@pytest.mark.parametrize("name", SCHEDULERS)
def test_a_late_round_takes_as_many_steps_as_an_early_one(monkeypatch, name):
    calls, step = [], lr_scheduler.LRScheduler.step
    monkeypatch.setattr(lr_scheduler.LRScheduler, "step", lambda self: (calls.append(self), step(self)))
    early, late = (Schedule(SCHEDULERS[name], "step").scheduler_after(steps, new_optimizer()) for steps in (5, 50))
    assert 0 < calls.count(late) == calls.count(early)
