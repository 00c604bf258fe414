"""Losses that compare the examples of a batch, such as the Cox loss, ranking and contrastive losses, and batch Dice.

In a weighted mean over examples, the gradient of one example's outputs does not depend on the outputs of the others.
That is tested with random outputs and real targets, so a model that begins with zeros hides nothing.
"""

import copy
import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.batches import parts_of, tensors_in
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.means import Mean, Means
from metisfl_learner.adapters.torch.tensors.buffers import restored_buffers
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
)

type Loss = Callable[[Any, Any], Tensor]
"""A function from outputs and targets to their mean loss."""

type Pair = tuple[Any, Any]
"""The outputs and the targets of some examples."""

_TRIED_ROWS = 16
_TRIED_VALUES = 1 << 22
"""A trial has fewer rows if they have more values than this."""

_TOLERANCE = 1e-3
"""The relative difference up to which two gradients count as equal."""

_LOSS_TOLERANCE = 0.05
"""The relative difference up to which two losses count as equal."""


class Coupling(enum.IntEnum):
    """How the gradient of an example depends on the other examples of its batch."""

    NONE = 0
    FACTOR = 1
    """The gradient depends on the other examples only by a factor that is the same for all, as for the root of a mean.
    """
    COMPARES = 2


def coupling_of(loss: Loss, pairs: Iterable[Pair]) -> Coupling | None:
    """Return how the loss makes the examples of a batch depend on each other.

    `pairs` are read only until they give an answer. The result is None if the loss never had a gradient, like the Cox
    loss without an event. It is `Coupling.NONE` if the loss cannot be computed for random outputs.
    """
    fallback: Coupling | None = Coupling.NONE
    for outputs, targets in _trial_batches(pairs):
        couplings: list[Coupling] = []
        for draw in (_random_probabilities, _random_scores):
            with suppress(Exception), seeded(0):  # a loss can fail in any way for values that it does not expect
                couplings += list(_couplings(loss, outputs, targets, draw))
                fallback = None  # The loss can be computed, so a lack of results means that it had no gradient.
        if couplings:
            return max(couplings)
    return fallback


def _random_probabilities(like: Tensor) -> Tensor:
    """Return values between 0.1 and 0.9, in the shape of `like`."""
    return 0.1 + 0.8 * torch.rand(like.shape)


def _random_scores(like: Tensor) -> Tensor:
    """Return values that are far enough apart for losses with a margin, in the shape of `like`."""
    return 3 * torch.randn(like.shape)


def differs_in_parts(model: nn.Module, batch: Any, loss: Callable[[Any], Mean]) -> bool:
    """Return whether the loss that a model computes itself for a batch differs from the mean of its examples'
    losses."""

    def mean_loss(parts: Iterable[Any], seed: int) -> float:
        means = Means()
        with seeded(seed, model.parameters()):
            for part in parts:
                means.add({"loss": loss(part)})
        return means.result()["loss"]

    modes = [(module, module.training) for module in model.modules()]
    try:
        model.eval()
        with torch.no_grad():
            batch_loss = mean_loss([batch], seed=0)
            if mean_loss([batch], seed=1) != batch_loss:
                return False  # The loss is random, so a difference would show nothing.
            mean_of_examples = mean_loss(parts_of(batch, 1), seed=0)
            return abs(mean_of_examples - batch_loss) > _LOSS_TOLERANCE * abs(batch_loss)
    except Exception:  # noqa: BLE001 - a model may only return a loss in training
        return False
    finally:
        for module, training in modes:
            module.training = training


def whole_batch_losses(
    model: nn.Module, parts: Sequence[Any], forward: Callable[[Any], Pair], loss: Loss
) -> Iterator[Mean]:
    """Yield a loss for each micro-batch, such that accumulating them trains as the whole batch would.

    Each has the value of the whole batch's loss, and the mean of their gradients is its gradient. The model runs twice,
    so that only one part's activations are in memory at a time (Gao et al. 2021, arXiv 2101.06983). Raises ValueError
    if the outputs cannot be joined.
    """
    seeds = torch.randint(1 << 31, (len(parts),)).tolist()

    def run(index: int) -> Pair:
        with seeded(seeds[index], model.parameters()):  # the same dropout in both passes
            return forward(parts[index])

    # The first pass computes the whole batch's loss, and its gradient with respect to the model's outputs.
    with torch.no_grad(), restored_buffers(model):
        pairs = [_detached(run(index)) for index in range(len(parts))]
    leaves = [output.requires_grad_() for outputs, _ in pairs for output in _float_tensors(outputs)]
    batch_loss = loss(*_concatenated(pairs))
    output_gradients = iter(torch.autograd.grad(batch_loss, leaves, retain_graph=True, materialize_grads=True))

    # The second pass continues the chain rule: the gradient of `surrogate` is one part's share of the whole gradient.
    for index in range(len(parts)):
        surrogate: Any = sum((output * next(output_gradients)).sum() for output in _float_tensors(run(index)[0]))
        if index == 0:
            surrogate = surrogate + batch_loss  # for parameters of the loss itself, such as a temperature
        # The difference is zero, and only carries the gradient. The factor undoes the caller's mean over the parts.
        yield Mean(batch_loss.detach() + len(parts) * (surrogate - surrogate.detach()), 1)


def _detached(pair: Pair) -> Any:
    """Return a copy of the pair in which `_as_leaf` has been applied to each tensor."""
    return _with_tensors(pair, map(_as_leaf, tensors_in(pair)))


def _trial_batches(pairs: Iterable[Pair]) -> Iterator[Pair]:
    """Join pairs of equal shapes into trial batches, and yield these.

    A single row that matches no other is repeated, so that its batch has two rows.
    """
    waiting: dict[Any, list[Pair]] = {}
    for pair in pairs:
        if not batch_size(pair[0]):
            return
        row_shapes = tuple(tensor.shape[1:] for tensor in tensors_in(pair))
        group = waiting.setdefault(row_shapes, [])
        group.append(pair)

        group_rows = sum(batch_size(outputs) for outputs, _ in group)
        waiting_values = sum(tensor.numel() for tensor in tensors_in(list(waiting.values())))
        if group_rows >= _TRIED_ROWS or waiting_values >= _TRIED_VALUES:
            yield from _trial_batch(waiting.pop(row_shapes))

    # The incomplete groups come last, the largest first.
    for group in sorted(waiting.values(), key=len, reverse=True):
        yield from _trial_batch(group)


def _trial_batch(group: list[Pair]) -> Iterator[Pair]:
    """Yield the group as one batch, or nothing if its pairs cannot be joined."""
    with suppress(ValueError):
        first_outputs, _ = group[0]
        is_one_row = len(group) == 1 and batch_size(first_outputs) == 1
        yield _concatenated(group * 2 if is_one_row else group)


def _couplings(loss: Loss, outputs: Any, targets: Any, draw: Callable[[Tensor], Tensor]) -> Iterator[Coupling]:
    """Test whether the loss couples the rows of a batch, and yield the result of each trial.

    The outputs are replaced by values from `draw`. A trial changes about half of the rows, and checks how the gradients
    of the other rows react. The halves follow the bits of the row index, so any two rows are in different halves at
    least once.
    """
    rows = batch_size(outputs)
    float_outputs = list(filter(_has_float_rows, tensors_in(outputs)))
    originals = [draw(output).to(_as_leaf(output)) for output in float_outputs]
    replacements = [draw(output).to(_as_leaf(output)) for output in float_outputs]

    original_gradients = _row_gradients(loss, outputs, targets, originals)
    for kept in _halves(rows):
        mixed = [_mixed_rows(kept, *tensors) for tensors in zip(originals, replacements, strict=True)]
        mixed_gradients = _row_gradients(loss, outputs, targets, mixed)
        old = original_gradients[kept].ravel()
        new = mixed_gradients[kept].ravel()
        is_informative = old.any() and old.isfinite().all() and new.isfinite().all()
        if is_informative:
            yield _coupling(old, new)


def _halves(rows: int) -> Iterator[Tensor]:
    """Yield two masks for each bit of the row index: the rows in which the bit is set, and the other rows."""
    for bit in range((rows - 1).bit_length()):
        has_bit = (torch.arange(rows) >> bit) & 1 == 1
        yield has_bit
        yield ~has_bit


def _mixed_rows(kept: Tensor, original: Tensor, replacement: Tensor) -> Tensor:
    """Return the rows of `original` where the mask `kept` is true, and those of `replacement` elsewhere."""
    other_axes = [1] * (original.ndim - 1)
    mask = kept.to(original.device).reshape(-1, *other_axes)
    return original.where(mask, replacement)


def _row_gradients(loss: Loss, outputs: Any, targets: Any, values: Sequence[Tensor]) -> Tensor:
    """Return the gradient of the loss with respect to `values`, which take the place of the floating-point outputs.

    The result has one flat row for each example, in float64 on the CPU.
    """
    rows = batch_size(outputs)
    leaves = [value.clone().requires_grad_() for value in values]
    remaining = iter(leaves)
    with torch.enable_grad(), seeded(0, leaves):
        tensors = (next(remaining) if _has_float_rows(output) else output for output in tensors_in(outputs))
        batch_loss = loss(_with_tensors(outputs, tensors), targets)
        gradients = torch.autograd.grad(batch_loss, leaves, materialize_grads=True)
    return torch.cat([gradient.reshape(rows, -1) for gradient in gradients], dim=1).cpu().double()


def _coupling(old: Tensor, new: Tensor) -> Coupling:
    """Classify the change of some rows' gradients after the other rows changed: none, a common factor, or more."""
    if (new - old).norm() <= _TOLERANCE * old.norm():
        return Coupling.NONE
    factor = (new @ old) / (old @ old)  # the least-squares fit of new = factor * old
    is_multiple = factor > 0 and (new - factor * old).norm() <= _TOLERANCE * new.norm()
    return Coupling.FACTOR if is_multiple else Coupling.COMPARES


def _concatenated(pairs: Sequence[Pair]) -> Any:
    """Join pairs into one batch. A single number, such as a penalty, becomes the mean over the rows. Raises ValueError
    if shapes differ."""
    columns = list(zip(*map(tensors_in, pairs), strict=True))
    if any(tensor.shape[1:] != column[0].shape[1:] for column in columns for tensor in column):
        raise ValueError("the loss compares examples, and their outputs cannot be joined: remove micro_batch_size")
    sizes = [batch_size(outputs) for outputs, _ in pairs]

    def join(column: Sequence[Tensor]) -> Any:
        if column[0].ndim:
            return torch.cat(list(column))
        return sum(size * tensor for size, tensor in zip(sizes, column, strict=True)) / sum(sizes)

    return _with_tensors(pairs[0], map(join, columns))


def _with_tensors(like: Any, tensors: Iterator[Tensor]) -> Any:
    """Put other tensors into containers of the same types as in `like`, because a loss may read `outputs.logits`."""
    if isinstance(like, Tensor):
        return next(tensors)
    if isinstance(like, Mapping):
        result: Any = copy.copy(like)
        for name, value in like.items():
            result[name] = _with_tensors(value, tensors)
        return result
    if isinstance(like, tuple | list):
        create = getattr(like, "_make", type(like))  # A named tuple has `_make`.
        return create([_with_tensors(value, tensors) for value in like])
    return like


def _as_leaf(value: Tensor) -> Tensor:
    """Detach a floating-point tensor, in at least float32, because no loss scale protects its gradient."""
    return value.detach().to(torch.promote_types(value.dtype, torch.float32)) if value.is_floating_point() else value


def _float_tensors(outputs: Any) -> list[Tensor]:
    return [tensor for tensor in tensors_in(outputs) if tensor.is_floating_point()]


def _has_float_rows(tensor: Tensor) -> bool:
    return tensor.is_floating_point() and tensor.ndim > 0
