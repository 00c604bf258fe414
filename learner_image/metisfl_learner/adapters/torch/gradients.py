"""What FedProx and SCAFFOLD add to the gradients of each step."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

import torch
from torch import nn

from metisfl_learner.learner import Array


class GradientTerm(Protocol):
    """Something that changes the gradients after each backward pass."""

    def add_to_gradients(self, scale: float = 1.0) -> None:
        """`scale`: the factor of a loss scale that the gradients still have."""


class ProximalTerm:
    """The gradient of FedProx's term, mu / 2 · |w − w_received|², for parameters that hold the received model now.

    The anchor is a copy of their values at construction, one more model in memory.
    """

    def __init__(self, parameters: Iterable[nn.Parameter], mu: float) -> None:
        self._anchored = [(parameter, parameter.detach().clone()) for parameter in parameters]
        self._mu = mu

    def add_to_gradients(self, scale: float = 1.0) -> None:
        """To be called after each backward pass. A parameter without a gradient has not left its anchor."""
        with torch.no_grad():
            for parameter, anchor in self._anchored:
                if parameter.grad is not None:
                    parameter.grad.add_(parameter - anchor, alpha=scale * self._mu)


class Correction:
    """SCAFFOLD's correction of the gradients, c − c_i, for a module's parameters by name.

    `module` may also be a mapping of the parameters, if the global model has other names for them.
    """

    def __init__(self, module: nn.Module | Mapping[str, nn.Parameter], correction: Mapping[str, Array]) -> None:
        parameters = module if isinstance(module, Mapping) else dict(module.named_parameters())
        self._corrections = [
            (parameter, torch.tensor(correction[name]).to(parameter.dtype).to(parameter.device))
            for name, parameter in parameters.items()
            if name in correction
        ]

    def add_to_gradients(self, scale: float = 1.0) -> None:
        """To be called after each backward pass."""
        for parameter, correction in self._corrections:
            # Without a gradient of its own it is moved as well: its mean over all learners is not zero.
            if parameter.grad is None:
                parameter.grad = scale * correction
            else:
                parameter.grad.add_(correction, alpha=scale)
