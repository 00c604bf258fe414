"""Adds FedProx's proximal term to the gradients of each step, and SCAFFOLD's correction to the weights."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn

from metisfl_learner.adapters.torch.optimizers import full_rate
from metisfl_learner.learner import Array


class ProximalTerm:
    """Adds the gradient of FedProx's proximal term, mu / 2 · |w − w_received|², to the parameters' gradients.

    Create a ProximalTerm after you load the global model, and before you train. The constructor saves a copy of
    `parameters` (w_received in the formula), so it needs memory for one more copy of the model.
    """

    def __init__(self, parameters: Iterable[nn.Parameter], mu: float) -> None:
        self._anchored = [(parameter, parameter.detach().clone()) for parameter in parameters]
        self._mu = mu

    def add_to_gradients(self, scale: float = 1.0) -> None:
        """Add the proximal term's gradient to each parameter's `grad`. Call this method after each backward pass. It
        skips parameters that have no gradient.

        If you use loss scaling and have not unscaled the gradients yet, pass the scaling factor as `scale`.
        """
        with torch.no_grad():
            for parameter, anchor in self._anchored:
                if parameter.grad is not None:
                    parameter.grad.add_(parameter - anchor, alpha=scale * self._mu)


class Correction:
    """Applies SCAFFOLD's correction c − c_i (see `TrainingTask.correction`) to a module's parameters. Each array in
    `correction` is applied to the parameter of the same name.

    If the parameters have different names in the global model than in your module, pass a dictionary as `module` that
    maps each name in the global model to your parameter, such as `{"head.weight": net.fc.weight}`.
    """

    def __init__(self, module: nn.Module | Mapping[str, nn.Parameter], correction: Mapping[str, Array]) -> None:
        parameters = module if isinstance(module, Mapping) else dict(module.named_parameters())
        self._corrections = [
            (parameter, torch.tensor(correction[name]).to(parameter.dtype).to(parameter.device))
            for name, parameter in parameters.items()
            if name in correction
        ]

    def add_to_weights(self, learning_rate: float, optimizers: Iterable[Any] = ()) -> None:
        """Subtract `learning_rate` times the correction from the parameters. Call this method after each step of the
        optimiser.

        - `learning_rate`: pass `task.learning_rate`, even if the optimiser uses a different rate.
        - `optimizers`: the optimisers that train the parameters. If a scheduler has lowered their learning rates, the
          correction is lowered by the same factor.
        """
        factors = _schedule_factors(optimizers)
        with torch.no_grad():
            for parameter, correction in self._corrections:
                parameter.sub_(correction, alpha=learning_rate * factors.get(id(parameter), 1.0))


@dataclass
class TorchStepTerms:
    """Applies a task's FedProx term and SCAFFOLD correction around each optimiser step.

    `learning_rate` is the task's.
    """

    learning_rate: float
    proximal: ProximalTerm | None = None
    correction: Correction | None = None

    def before_step(self, scale: float = 1.0) -> None:
        """Add the proximal term to the gradients. `scale` is the factor of a loss scale that they still have."""
        if self.proximal is not None:
            self.proximal.add_to_gradients(scale)

    def after_step(self, *optimizers: Any) -> None:
        if self.correction is not None:
            self.correction.add_to_weights(self.learning_rate, optimizers)


def _schedule_factors(optimizers: Iterable[Any]) -> dict[int, float]:
    """Return the current learning rate as a fraction of the full one, by parameter id.

    Parameters at their full rate are left out.
    """
    factors: dict[int, float] = {}
    for optimizer in optimizers:
        for group in getattr(optimizer, "param_groups", ()):
            rate = full_rate(group)
            if rate and group["lr"] < rate:
                factors |= dict.fromkeys(map(id, group["params"]), float(group["lr"] / rate))
    return factors
