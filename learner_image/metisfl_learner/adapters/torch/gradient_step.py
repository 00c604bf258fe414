"""A learner's part of a gradient step (`training.gradientSteps`): the gradient of all its examples, with noise.

The bare gradient would show examples. If one example dominates a hidden unit, that unit's gradient of the weights,
divided by that of its bias, is the example. So each tensor gets Gaussian noise that is as large as the sampling error
that its gradient has anyway. That error is estimated from the difference between two halves of the examples. The noise
hardly changes the model, and it is not differential privacy.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.batches import parts_of
from metisfl_learner.adapters.torch.noise_seed import NoiseSeed
from metisfl_learner.checks.example_sets.forms import batch_size

_STEP_SIZE = 0.1
"""The factor of the gradient in the update. The controller's step does not depend on it. It keeps small gradients above
the rounding of the weights, and large ones within the range of masks."""

_ENOUGH_BATCHES = 16
_SMALLEST_DIVIDED_BATCH = 4


def in_halves(batches: Iterable[Any], count: int) -> Iterator[Any]:
    """Yield an epoch's `count` batches so that every second one makes up about half of the examples."""
    for batch in batches:
        size = batch_size(batch)
        if count < _ENOUGH_BATCHES and size >= _SMALLEST_DIVIDED_BATCH:
            yield from parts_of(batch, math.ceil(size / 2))
        else:
            yield batch


class NoisyGradient:
    """Takes the place of the optimiser in `TorchSteps`, and adds up the batches' gradients instead of applying them.

    `optimizer` is the learner's own. It decides which parameters are trained, and their weight decay.
    """

    def __init__(self, optimizer: Any, parameters: Sequence[nn.Parameter]) -> None:
        self._parameters = parameters
        groups = getattr(optimizer, "param_groups", [{"params": parameters}])
        self._decays = {parameter: _decay_of(optimizer, group) for group in groups for parameter in group["params"]}
        self._sums: tuple[dict[nn.Parameter, Tensor], ...] = ({}, {})
        self._examples = [0, 0]
        self._half = 1
        self._batch_examples = 0

    def begin(self, batch: Any) -> None:
        """Assign the next batch to the half that the last one was not in."""
        self._half = 1 - self._half
        self._batch_examples = batch_size(batch) or 1
        self._examples[self._half] += self._batch_examples

    def zero_grad(self) -> None:
        for parameter in self._parameters:
            parameter.grad = None

    def step(self) -> None:
        sums = self._sums[self._half]
        for parameter in self._decays:
            if parameter.grad is not None:
                if parameter not in sums:
                    sums[parameter] = torch.zeros_like(parameter)
                sums[parameter].add_(parameter.grad, alpha=self._batch_examples)

    @torch.no_grad()
    def apply(self, seed: NoiseSeed) -> None:
        """Move the parameters against the mean gradient, with its noise and their weight decay."""
        trained = [parameter for parameter in self._decays if any(parameter in sums for sums in self._sums)]
        # PyTorch's generator would keep only 32 bits of the seed.
        random = np.random.default_rng(seed.of([sums.values() for sums in self._sums]))
        for parameter in trained:
            first, second = (sums.get(parameter, torch.zeros_like(parameter)) for sums in self._sums)
            noise = torch.from_numpy(random.standard_normal(tuple(parameter.shape), np.float32)).to(parameter)
            gradient = (first + second) / sum(self._examples) + self._sampling_error(first, second) * noise
            parameter.sub_(gradient + self._decays[parameter] * parameter, alpha=_STEP_SIZE)

    def _sampling_error(self, first: Tensor, second: Tensor) -> Tensor:
        """Return the standard error of the mean gradient's elements, from the halves' sums. With only one half, it is
        the size of the gradient itself."""
        in_first, in_second = self._examples
        if not in_second:
            return (first / in_first).square().mean().sqrt()
        difference = first / in_first - second / in_second
        return difference.square().mean().sqrt() * math.sqrt(in_first * in_second) / (in_first + in_second)


def _decay_of(optimizer: Any, group: dict[str, Any]) -> float:
    """Return the factor of the weights that the optimiser adds to a group's gradients. AdamW's is not part of them."""
    is_decoupled = isinstance(optimizer, torch.optim.AdamW) or group.get("decoupled_weight_decay")
    return 0.0 if is_decoupled else float(group.get("weight_decay", 0))
