"""Losses that compare the examples of a batch, such as the Cox loss, ranking and contrastive losses, and batch Dice.

In a weighted mean over examples, the gradient of one example's outputs does not depend on the outputs of the others.
That is tested with random outputs and real targets, so a model that begins with zeros hides nothing.
"""

from __future__ import annotations

import copy
import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.batches import batch_size, parts_of, tensors_in
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.means import Mean, Means
from metisfl_learner.adapters.torch.tensors.buffers import restored_buffers

Loss: TypeAlias = Callable[[Any, Any], Tensor]
"""A function from outputs and targets to their mean loss."""

Pair: TypeAlias = tuple[Any, Any]
"""The outputs and the targets of some examples."""

_TRIED_ROWS = 16
_TRIED_VALUES = 1 << 22
"""A trial has fewer rows if they have more values than this."""

_TOLERANCE = 1e-3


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
    result: Coupling | None = Coupling.NONE
    for outputs, targets in _trials(pairs):
        found: list[Coupling] = []
        # Probabilities first, and then values that are far enough apart for margins.
        for draw in (lambda like: 0.1 + 0.8 * torch.rand(like.shape), lambda like: 3 * torch.randn(like.shape)):
            with suppress(Exception), seeded(0):  # a loss can fail in any way for values that it does not expect
                found += list(_couplings(loss, outputs, targets, draw))
                result = None
        if found:
            return max(found)
    return result


def differs_in_parts(model: nn.Module, batch: Any, loss: Callable[[Any], Mean]) -> bool:
    """Return whether the loss that a model computes itself for a batch differs from the mean of its examples'
    losses."""

    def mean(parts: Iterable[Any], seed: int) -> float:
        means = Means()
        with seeded(seed, model.parameters()):
            for part in parts:
                means.add({"loss": loss(part)})
        return means.result()["loss"]

    modes = [(module, module.training) for module in model.modules()]
    try:
        model.eval()
        with torch.no_grad():
            whole = mean([batch], 0)
            if mean([batch], 1) != whole:
                return False  # The loss is random, so a difference would show nothing.
            return abs(mean(parts_of(batch, 1), 0) - whole) > 0.05 * abs(whole)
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

    with torch.no_grad(), restored_buffers(model):
        pairs = [_with_tensors(pair, map(_as_leaf, tensors_in(pair))) for pair in map(run, range(len(parts)))]
    leaves = [each.requires_grad_() for outputs, _ in pairs for each in _floats(outputs)]
    value = loss(*_concatenated(pairs))
    gradients = iter(torch.autograd.grad(value, leaves, retain_graph=True, materialize_grads=True))
    for index in range(len(parts)):
        term: Any = sum((each * next(gradients)).sum() for each in _floats(run(index)[0]))
        if index == 0:
            term = term + value  # for parameters of the loss itself, such as a temperature
        yield Mean(value.detach() + len(parts) * (term - term.detach()), 1)


def _trials(pairs: Iterable[Pair]) -> Iterator[Pair]:
    """Join pairs of equal shapes into trial batches, and yield these.

    A single row that matches no other is repeated, so that its batch has two rows.
    """
    waiting: dict[Any, list[Pair]] = {}
    for pair in pairs:
        if not batch_size(pair[0]):
            return
        form = tuple(each.shape[1:] for each in tensors_in(pair))
        group = waiting.setdefault(form, [])
        group.append(pair)
        rows = sum(batch_size(outputs) for outputs, _ in group)
        values = sum(each.numel() for each in tensors_in(list(waiting.values())))
        if rows >= _TRIED_ROWS or values >= _TRIED_VALUES:
            yield from _trial(waiting.pop(form))
    for group in sorted(waiting.values(), key=len, reverse=True):
        yield from _trial(group)


def _trial(group: list[Pair]) -> Iterator[Pair]:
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
    like = list(filter(_has_float_rows, tensors_in(outputs)))
    first = [draw(each).to(_as_leaf(each)) for each in like]
    second = [draw(each).to(_as_leaf(each)) for each in like]

    def gradient(values: Sequence[Tensor]) -> Tensor:
        leaves = [each.clone().requires_grad_() for each in values]
        remaining = iter(leaves)
        with torch.enable_grad(), seeded(0, leaves):
            tensors = (next(remaining) if _has_float_rows(each) else each for each in tensors_in(outputs))
            value = loss(_with_tensors(outputs, tensors), targets)
            found = torch.autograd.grad(value, leaves, materialize_grads=True)
        return torch.cat([each.reshape(rows, -1) for each in found], dim=1).cpu().double()

    before = gradient(first)
    for bit in range((rows - 1).bit_length()):
        half = (torch.arange(rows) >> bit) & 1 == 1
        for kept in (half, ~half):
            masks = (kept.to(each.device).reshape(-1, *[1] * (each.ndim - 1)) for each in first)
            after = gradient([a.where(mask, b) for a, b, mask in zip(first, second, masks, strict=True)])
            old = before[kept].ravel()
            new = after[kept].ravel()
            if old.any() and old.isfinite().all() and new.isfinite().all():
                yield _coupling(old, new)


def _coupling(old: Tensor, new: Tensor) -> Coupling:
    """Classify the change of some rows' gradients after the other rows changed: none, a common factor, or more."""
    if (new - old).norm() <= _TOLERANCE * old.norm():
        return Coupling.NONE
    factor = (new @ old) / (old @ old)
    is_multiple = factor > 0 and (new - factor * old).norm() <= _TOLERANCE * new.norm()
    return Coupling.FACTOR if is_multiple else Coupling.COMPARES


def _concatenated(pairs: Sequence[Pair]) -> Any:
    """Join pairs into one batch. A single number, such as a penalty, becomes the mean over the rows. Raises ValueError
    if shapes differ."""
    columns = list(zip(*map(tensors_in, pairs), strict=True))
    if any(each.shape[1:] != column[0].shape[1:] for column in columns for each in column):
        raise ValueError("the loss compares examples, and their outputs cannot be joined: remove micro_batch_size")
    sizes = [batch_size(outputs) for outputs, _ in pairs]

    def join(column: Sequence[Tensor]) -> Any:
        if column[0].ndim:
            return torch.cat(list(column))
        return sum(size * each for size, each in zip(sizes, column, strict=True)) / sum(sizes)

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


def _floats(outputs: Any) -> list[Tensor]:
    return [each for each in tensors_in(outputs) if each.is_floating_point()]


def _has_float_rows(tensor: Tensor) -> bool:
    return tensor.is_floating_point() and tensor.ndim > 0
