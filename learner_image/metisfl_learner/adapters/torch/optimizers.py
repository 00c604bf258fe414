"""Local optimisers."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

import torch
from torch import nn


class Optimizer(Protocol):
    """The methods that the training loop calls on an optimiser. The optimisers of torch.optim provide them."""

    def zero_grad(self) -> None: ...

    def step(self) -> object: ...


type OptimizerFactory = Callable[[Iterable[nn.Parameter], float], Optimizer]
"""A function from parameters and a learning rate to an optimiser."""


def require_factory(name: str, value: object, example: str) -> None:
    """Raise TypeError unless `value` is a function that makes an optimiser or a scheduler.

    Each task needs a new one.
    """
    if not callable(value):
        raise TypeError(
            f"{name} is a {type(value).__name__}; it must be a function that makes one, as each task needs a new one: "
            f"{name}={example}"
        )


def full_rate(group: Mapping[str, Any]) -> Any:
    """Return a parameter group's learning rate before any schedule: a number, a tensor, or None if it has none."""
    # OneCycleLR derives its initial_lr from max_lr, which is the rate that the user has chosen.
    for key in ("max_lr", "initial_lr", "lr"):
        if key in group:
            return group[key]
    return None


def learning_rates(optimizer: Any) -> list[float]:
    """Return the rate of each parameter group before any schedule; empty if the optimiser does not show them."""
    rates = []
    for group in getattr(optimizer, "param_groups", ()):
        rate = full_rate(group)
        if rate is not None:
            rates.append(float(rate))
    return rates


def ignores_rate(factory: OptimizerFactory, made: Optimizer, parameters: list[nn.Parameter], rate: float) -> bool:
    """Return whether `factory` ignores its learning rate argument.

    `made` is the optimiser that it returned for `rate`.
    """
    rates = learning_rates(made)
    if not rates or rate in rates:
        return False
    return learning_rates(factory(parameters, rate / 2)) == rates


class GradientDescent:
    """Plain stochastic gradient descent, the local optimiser of FedAvg (McMahan et al. 2017, arXiv 1602.05629).

    This class updates the parameters exactly as torch.optim.SGD does with its default settings. It exists because the
    optimisers of torch.optim import PyTorch's compiler when first used, which costs each learner several seconds and
    about 80 MB of memory.
    """

    def __init__(self, parameters: Iterable[nn.Parameter], learning_rate: float) -> None:
        self._parameters = list(parameters)
        self._learning_rate = learning_rate

    def zero_grad(self) -> None:
        for parameter in self._parameters:
            parameter.grad = None

    def step(self) -> None:
        with torch.no_grad():
            for parameter in self._parameters:
                if (gradient := parameter.grad) is not None:
                    parameter.add_(gradient, alpha=-self._learning_rate)
