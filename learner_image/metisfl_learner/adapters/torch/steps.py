"""The steps of a local optimiser in one task."""

from collections.abc import Iterable, Sequence
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.gradients import TorchStepTerms
from metisfl_learner.adapters.torch.means import Mean, Means


class TorchSteps:
    """Takes the optimiser steps of one task, and counts them.

    Before each step, `terms` change the gradients of `parameters`, and their norm is then clipped to `max_grad_norm`.
    `scaler` scales a float16 loss, whose gradients would otherwise be rounded to zero.
    """

    def __init__(
        self,
        optimizer: Any,
        parameters: Sequence[nn.Parameter],
        terms: TorchStepTerms,
        scaler: torch.amp.GradScaler | None,
        max_grad_norm: float | None,
    ) -> None:
        self._optimizer = optimizer
        self._parameters = parameters
        self._terms = terms
        self._scaler = scaler
        self._max_grad_norm = max_grad_norm
        self.taken = 0
        self.means = Means()

    def take(self, losses: Iterable[Mean]) -> None:
        """Take a step for the weighted mean of the losses of a batch's parts."""
        self._optimizer.zero_grad()
        self._accumulate(losses)
        if self._scaler is None:
            self._change_gradients()
            self._optimizer.step()
        else:
            self._scaler.unscale_(self._optimizer)
            self._change_gradients()
            self._scaler.step(self._optimizer)
            self._scaler.update()
        self._finish_step()

    def take_with(self, gradients: Iterable[Tensor]) -> None:
        """Take a step with these gradients of the parameters."""
        for parameter, gradient in zip(self._parameters, gradients, strict=True):
            parameter.grad = gradient
        self._change_gradients()
        self._optimizer.step()
        self._finish_step()

    def _finish_step(self) -> None:
        """Apply SCAFFOLD's correction and count the step.

        A step that the scaler has skipped is corrected too, because the next control variate counts it.
        """
        self._terms.after_step(self._optimizer)
        self.taken += 1

    def _accumulate(self, losses: Iterable[Mean]) -> None:
        """Compute the gradients of the weighted mean of the losses. Only one part is in memory at a time, and its
        weight is known only after its forward pass. The gradients are therefore a running mean."""
        total_weight: Any = 0
        for index, loss in enumerate(losses):
            value: Tensor = loss.value
            if index == 0:
                total_weight = loss.weight
            else:
                total_weight = total_weight + loss.weight
                # While all labels so far were ignored, the total is 0. Dividing by 1 instead gives a share of 0.
                divisor = total_weight + (total_weight == 0)
                share = loss.weight / divisor
                self._scale_gradients(1 - share)
                value = value * share
            if self._scaler is not None:
                value = self._scaler.scale(value)
            value.backward()
            self.means.add({"train_loss": loss})

    def _scale_gradients(self, factor: Any) -> None:
        for parameter in self._parameters:
            if parameter.grad is not None:
                parameter.grad.mul_(factor.to(parameter.device) if isinstance(factor, Tensor) else factor)

    def _change_gradients(self) -> None:
        """Add FedProx's term to the gradients, and then clip their norm."""
        self._terms.before_step()
        if self._max_grad_norm is not None:
            nn.utils.clip_grad_norm_(self._parameters, self._max_grad_norm)
