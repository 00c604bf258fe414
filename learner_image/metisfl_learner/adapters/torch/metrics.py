"""Metrics of all held-out examples at once, which means over batches cannot give."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import pad

from metisfl.logs import ContextLogger
from metisfl_learner.adapters.common import is_undefined
from metisfl_learner.adapters.torch.batches import mapped, parts_of, tensors_in
from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.adapters.torch.losses import scores_of
from metisfl_learner.adapters.torch.means import Mean
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
)

type Metric = Callable[[Any, Any], Any]
"""From the model's outputs for all held-out examples, and their targets, to a number. Both are tensors on the CPU, or
dictionaries or tuples of them, as the model and the data have them."""

type Pair = tuple[Any, Any]
"""The outputs and the targets of some examples."""


class Collected:
    """The outputs and targets of one evaluation; nothing is kept if no metric needs them.

    Batches of different shapes can only be joined with padding. A metric's value for them is used only if more padding
    does not change it. Otherwise, the metric is computed for each example in its own shape, and averaged.
    """

    def __init__(self, metrics: Mapping[str, Metric], log: ContextLogger) -> None:
        self._metrics = metrics
        self._log = log
        self._batches: list[Pair] = []
        self._ignored_label = IGNORED
        self._are_lists = False

    def add(self, outputs: Any, targets: Any, ignored_label: int, *, are_lists: bool) -> None:
        """Keep a batch. `are_lists` says that its lists have an entry for each example, as those of a detector do."""
        self._ignored_label = ignored_label
        self._are_lists |= are_lists and isinstance(targets, tuple | list)
        if self._metrics:
            self._batches.append(mapped(_on_cpu, (scores_of(outputs), targets)))

    def result(self) -> dict[str, Mean]:
        """Return the metrics by name; NaN for those that are not defined for these examples. A metric's weight is the
        number of examples that it covers, or None for all."""
        return {name: self._compute(name, metric) for name, metric in self._metrics.items()}

    def _compute(self, name: str, metric: Metric) -> Mean:
        shapes = {tuple(tensor.shape[1:] for tensor in tensors_in(batch)) for batch in self._batches}
        if len(shapes) > 1 and not self._are_lists:
            value = self._despite_padding(metric)
            return self._mean_over_examples(name, metric) if value is None else Mean(value, None)
        try:
            value = _call(metric, self._join())
        except ValueError as error:
            # scikit-learn raises this if a metric is not defined, for example an AUC for examples of one class.
            self._log.warning("metric '%s' is left out: %s", name, error)
            return Mean(math.nan, None)
        if are_masks(self._batches[0][1]) and is_undefined(name, value):
            return self._mean_over_examples(name, metric)
        return Mean(value, None)

    def _despite_padding(self, metric: Metric) -> Any:
        """Return the metric of all padded batches if it leaves the padding out, and otherwise None."""
        with suppress(Exception):  # A metric that does not expect padding can raise anything.
            padded = self._join(margin=1)
            first = self._batches[0]
            first_padded = parts_of(padded, batch_size(first))[0]
            if np.isclose(float(_call(metric, first)), float(_call(metric, first_padded)), equal_nan=True):
                value = _call(metric, self._join())
                if np.isclose(float(value), float(_call(metric, padded))):
                    return value
        return None

    def _mean_over_examples(self, name: str, metric: Metric) -> Mean:
        self._log.info("metric '%s' is the mean of its values for single examples", name)
        return mean_over_examples(name, partial(_call, metric), self._batches)

    def _join(self, margin: int = 0) -> Pair:
        outputs, targets = zip(*self._batches, strict=True)

        def join(parts: Sequence[Any], integer_fill: int, float_fill: float) -> Any:
            if self._are_lists and isinstance(parts[0], tuple) and list(map(len, parts)) == list(map(len, targets)):
                return [example for part in parts for example in part]
            return _joined(parts, integer_fill, float_fill, margin)

        return join(outputs, 0, 0.0), join(targets, self._ignored_label, math.nan)


def are_masks(targets: Any) -> bool:
    """Return whether each example has an image of targets, so that a metric can be defined for a single one."""
    return isinstance(targets, Tensor) and targets.ndim > 2


def mean_over_examples(name: str, metric: Callable[[Pair], Any], batches: Iterable[Pair]) -> Mean:
    """Return the mean of a metric over the single examples for which it is defined, weighted by their number."""
    values = []
    for batch in batches:
        for example in parts_of(batch, 1):
            with suppress(ValueError):
                values.append(float(metric(example)))
    defined = [value for value in values if not is_undefined(name, value)]
    return Mean(sum(defined) / len(defined) if defined else math.nan, len(defined))


def _call(metric: Metric, pair: Pair) -> Any:
    try:
        return metric(*pair)
    finally:
        if hasattr(metric, "reset"):
            metric.reset()  # those of torchmetrics add up what they have seen


def _on_cpu(value: Any) -> Any:
    """Move a tensor to the CPU, with floats as float32: NumPy and scikit-learn do not know all half-precision types."""
    if not isinstance(value, Tensor):
        return value
    return value.to("cpu", torch.float32 if value.is_floating_point() else value.dtype)


def _joined(batches: Sequence[Any], integer_fill: int, float_fill: float, margin: int) -> Any:
    """Concatenate batches, which are padded to one shape. Axes that need padding get `margin` more."""
    first = batches[0]
    if isinstance(first, Mapping):
        joined = {}
        for name in first:
            joined[name] = _joined([batch[name] for batch in batches], integer_fill, float_fill, margin)
        return joined
    if isinstance(first, tuple):
        return tuple(_joined(column, integer_fill, float_fill, margin) for column in zip(*batches, strict=True))
    if not isinstance(first, Tensor):
        return first

    shapes = [batch.shape[1:] for batch in batches]
    largest_shape = [max(sizes) + margin * (min(sizes) < max(sizes)) for sizes in zip(*shapes, strict=True)]
    if first.is_floating_point():
        fill = float_fill
    elif first.dtype == torch.bool:
        fill = False
    else:
        fill = integer_fill
    return torch.cat([_padded(batch, largest_shape, fill) for batch in batches])


def _padded(batch: Tensor, shape: Sequence[int], fill: float) -> Tensor:
    """Pad the end of each axis but the first with `fill`, so that each example has this `shape`."""
    missing = [size - own for size, own in zip(shape, batch.shape[1:], strict=True)]
    if not any(missing):
        return batch
    # pad() takes the numbers to add before and after each axis, beginning with the last axis.
    sides = [side for end in reversed(missing) for side in (0, end)]
    return pad(batch, sides, value=fill)
