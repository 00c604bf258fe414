"""The gradient of each example's own loss, for differential privacy.

The reference is to give the model one example at a time, which is right for every model and loss. Opacus computes a
whole batch at once, but only for models that keep their examples apart along the first axis. It is used if it gives the
reference's gradients for a few examples.
"""

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.batches import mapped
from metisfl_learner.adapters.torch.full_precision import full_precision
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.losses import scores_of

type Gradients = list[Tensor]
"""For each parameter, a tensor of shape (examples, *its shape)."""

type Loss = Callable[[Any, Any], Tensor]
"""A function from outputs and targets to their mean loss."""

type Losses = Callable[[Loss, Any, Any], Tensor]
"""A function from a loss, and the outputs and targets of a batch, to the loss of each example."""

_TOLERANCE = 1e-3
_TOLERANCE_16_BITS = 0.05

_NORM_FLOOR = 0.01
"""In a comparison, each gradient's norm counts as at least this share of the largest norm. Some gradients are zero
except for rounding, such as that of the bias of attention's keys."""


def _losses_with_vmap(loss: Loss, outputs: Any, targets: Any) -> Tensor:
    """Return each example's loss, computed for all examples at once with `torch.vmap`."""
    return torch.vmap(lambda scores, target: loss(scores[None], target[None]))(scores_of(outputs), targets)


def _next_token_losses(loss: Loss, outputs: Any, targets: Any) -> Tensor:
    """Return each example's loss for a causal language model, whose own loss is a mean over the tokens of the whole
    batch."""
    return _losses_row_by_row(loss, scores_of(outputs)[:, :-1], targets[:, 1:])


def _losses_row_by_row(loss: Loss, outputs: Any, targets: Any) -> Tensor:
    """Return each example's loss, by calling `loss` with one example at a time."""

    def row(values: Any, index: int) -> Any:
        return mapped(lambda value: value[index : index + 1], values)

    scores = scores_of(outputs)
    return torch.stack([loss(row(scores, index), row(targets, index)) for index in range(len(targets))])


@dataclass(frozen=True)
class ExampleGradients:
    """Computes the gradients of single examples. `forward` maps a batch to the outputs and the targets. `autocast`
    gives the context for it and for `loss`."""

    model: nn.Module
    parameters: Sequence[nn.Parameter]
    forward: Callable[[Any], tuple[Any, Any]]
    loss: Loss
    autocast: Callable[[], AbstractContextManager[Any]]
    _observers: list[Any] = field(default_factory=list, init=False)
    """The observer of Opacus while `hooks` is active."""

    def of_one(self, batch: Any) -> Gradients:
        """Return the gradients for a batch of one example."""
        with self._hooks_disabled():
            with self.autocast():
                loss = self.loss(*self.forward(batch))
            self._backward(loss)
        gradients = []
        for parameter in self.parameters:
            gradient = torch.zeros_like(parameter) if parameter.grad is None else parameter.grad.to_dense()
            gradients.append(gradient[None])
        return gradients

    def of_batch(self, batch: Any, examples: int, losses: Losses) -> Gradients:
        """Return the gradients of all examples of a batch at once. Call this only within `hooks`."""
        for parameter in self.parameters:
            parameter.grad_sample = None
        with self.autocast():
            example_losses = losses(self.loss, *self.forward(batch))
        self._backward(example_losses.sum())

        gradients = []
        for parameter in self.parameters:
            if parameter.grad_sample is None:
                gradients.append(parameter.new_zeros(examples, *parameter.shape))
            else:
                gradients.append(parameter.grad_sample)
        if any(len(gradient) != examples for gradient in gradients):
            raise ValueError("the first axis of a layer's input is not that of the examples")
        return gradients

    @contextmanager
    def hooks(self) -> Iterator[None]:
        """Attach Opacus's hooks for per-example gradients during the block. The model's tensors keep their names."""
        from opacus.grad_sample import GradSampleHooks

        # The hooks do not allow changing a layer's output in place.
        in_place_layers = [module for module in self.model.modules() if getattr(module, "inplace", False) is True]
        original_attributes = [(module, set(vars(module))) for module in self.model.modules()]

        # Create the observer before initialising it, so that it can be cleaned up even if the constructor fails at some
        # layer, which leaves hooks in the layers before it.
        observer = GradSampleHooks.__new__(GradSampleHooks)
        try:
            observer.__init__(self.model, loss_reduction="sum", strict=False)
            self._observers.append(observer)
            for module in in_place_layers:
                module.inplace = False
            with warnings.catch_warnings():
                warnings.filterwarnings("ignore", "Full backward hook is firing")
                yield
        finally:
            self._observers.clear()
            observer.cleanup()
            for module in in_place_layers:
                module.inplace = True
            # Opacus leaves these attributes behind if a pass fails.
            for module, original_names in original_attributes:
                for name in {"activations", "max_batch_len"} - original_names:
                    vars(module).pop(name, None)

    @contextmanager
    def _hooks_disabled(self) -> Iterator[None]:
        for observer in self._observers:
            observer.disable_hooks()
        try:
            yield
        finally:
            for observer in self._observers:
                observer.enable_hooks()

    def needs_several(self, batch: Any, singles: Sequence[Any]) -> bool:
        """Return whether `batch` has a gradient although none of its examples has one alone.

        `singles` has each of these examples as a batch of one.
        """

        def has_gradient(examples: Any) -> bool:
            gradients = self.of_one(examples)
            is_nonzero = any(gradient.any() for gradient in gradients)
            return is_nonzero and all(gradient.isfinite().all() for gradient in gradients)

        with _perturbed(self.parameters):
            return not any(map(has_gradient, singles)) and has_gradient(batch)

    def batched_losses(self, batch: Any, singles: Sequence[Any]) -> Losses | None:
        """Find a way to compute per-example losses with which `of_batch` gives the correct gradients.

        Returns the `losses` argument for `of_batch`, or None if no way works. `singles` has each example of `batch` as
        a batch of one. The model must be in training mode, and is left unchanged.
        """
        with _perturbed(self.parameters):
            with _comparable(self.model):
                expected = [torch.cat(parts) for parts in zip(*map(self.of_one, singles), strict=True)]
            for losses in (_losses_with_vmap, _next_token_losses, _losses_row_by_row):
                try:
                    if self._gives_expected(batch, len(singles), losses, expected):
                        return losses
                except Exception:  # noqa: BLE001 - models and losses can fail in any way with hooks or vmap
                    continue
        return None

    def _gives_expected(self, batch: Any, examples: int, losses: Losses, expected: Gradients) -> bool:
        """Return whether `of_batch` gives the expected gradients with `losses`, and keeps the examples apart."""
        with self.hooks():
            with _comparable(self.model):
                actual = self.of_batch(batch, examples, losses)
            return self._agree(actual, expected) and self._keeps_apart(batch, examples, losses)

    def _keeps_apart(self, batch: Any, examples: int, losses: Losses) -> bool:
        """Return whether the first example's gradient is independent of the others in the mode for training, too."""
        first_row_repeated = [0] * examples
        copies = mapped(lambda value: value[first_row_repeated] if isinstance(value, Tensor) else value, batch)

        def gradients_of_first(trial: Any) -> Gradients:
            with seeded(0, self.parameters):
                return [gradient[:1] for gradient in self.of_batch(trial, examples, losses)]

        return self._agree(gradients_of_first(batch), gradients_of_first(copies))

    def _agree(self, actual: Gradients, expected: Gradients) -> bool:
        """Return whether the gradients are equal except for rounding, and the expected ones are not all zero."""
        with self.autocast():
            uses_16_bits = torch.is_autocast_enabled(expected[0].device.type)
        uses_16_bits |= any(parameter.element_size() < 4 for parameter in self.model.parameters())
        tolerance = _TOLERANCE_16_BITS if uses_16_bits else _TOLERANCE

        norms = [float(gradient.float().norm()) for gradient in expected]
        largest_norm = max(norms)
        limits = (tolerance * max(norm, _NORM_FLOOR * largest_norm) for norm in norms)
        errors = (float((a.float() - b.float()).norm()) for a, b in zip(actual, expected, strict=True))
        return largest_norm > 0 and all(error <= limit for error, limit in zip(errors, limits, strict=True))

    def _backward(self, loss: Tensor) -> None:
        for parameter in self.parameters:
            parameter.grad = None
        if loss.requires_grad:  # some losses return a constant for examples without a label
            loss.backward()


@contextmanager
def _perturbed(parameters: Iterable[nn.Parameter]) -> Iterator[None]:
    """Add noise to the parameters temporarily. Layers that begin at zero, as LoRA's do, would hide the gradients of the
    layers before them."""
    before = [(parameter, parameter.data) for parameter in parameters]
    try:
        for parameter, value in before:
            parameter.data = value + 0.02 * torch.randn_like(value)
        yield
    finally:
        for parameter, value in before:
            parameter.data = value
            parameter.grad = None


@contextmanager
def _comparable(model: nn.Module) -> Iterator[None]:
    """Compute without dropout and TF32 during the block, so that two ways to get a gradient agree closely.

    Layers switch to evaluation mode, except those with trainable parameters: Opacus ignores them in that mode. A frozen
    recurrent layer then only has a backward pass because `full_precision` turns cuDNN off.
    """
    before = [(module, module.training) for module in model.modules()]
    try:
        for module, training in before:
            module.training = training and any(p.requires_grad for p in module.parameters(recurse=False))
        with full_precision():
            yield
    finally:
        for module, training in before:
            module.training = training
