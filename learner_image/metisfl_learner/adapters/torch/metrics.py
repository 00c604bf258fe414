"""Metrics of all held-out examples at once, which means over batches cannot give."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

import torch
from torch import Tensor
from torch.nn.functional import pad

from metisfl.logs import ContextLogger
from metisfl_learner.adapters.torch.batches import mapped
from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.adapters.torch.losses import scores_of

Metric: TypeAlias = Callable[[Any, Any], Any]
"""From the model's outputs for all held-out examples, and their targets, to a number. Both are tensors on the CPU, or
dictionaries or tuples of them, as the model and the data have them. Batches of different lengths are padded: outputs
with 0, labels with the one that the loss ignores, and float targets with NaN."""


class Collected:
    """The outputs and targets of one evaluation; nothing is kept if no metric needs them."""

    def __init__(self, metrics: Mapping[str, Metric], log: ContextLogger) -> None:
        self._metrics = metrics
        self._log = log
        self._outputs: list[Any] = []
        self._targets: list[Any] = []
        self._ignored_label = IGNORED

    def add(self, outputs: Any, targets: Any, ignored_label: int) -> None:
        self._ignored_label = ignored_label
        if self._metrics:
            self._outputs.append(mapped(_on_cpu, scores_of(outputs)))
            self._targets.append(mapped(_on_cpu, targets))

    def result(self) -> dict[str, Any]:
        """Return the metrics by name; NaN for those that are not defined for these examples."""
        if not self._metrics:
            return {}
        outputs = _joined(self._outputs, integer_fill=0, float_fill=0.0)
        targets = _joined(self._targets, integer_fill=self._ignored_label, float_fill=torch.nan)
        return {name: self._compute(name, metric, outputs, targets) for name, metric in self._metrics.items()}

    def _compute(self, name: str, metric: Metric, outputs: Tensor, targets: Tensor) -> Any:
        try:
            value = metric(outputs, targets)
        except ValueError as error:
            # scikit-learn raises this if a metric is not defined, for example an AUC for examples of one class.
            self._log.warning("metric '%s' is left out: %s", name, error)
            return float("nan")
        if hasattr(metric, "reset"):
            metric.reset()  # those of torchmetrics add up what they have seen
        return value


def _on_cpu(value: Any) -> Any:
    """Move a tensor to the CPU, with floats as float32: NumPy and scikit-learn do not know all half-precision types."""
    if not isinstance(value, Tensor):
        return value
    return value.to("cpu", torch.float32 if value.is_floating_point() else value.dtype)


def _joined(batches: Sequence[Any], integer_fill: int, float_fill: float) -> Any:
    """Concatenate batches, which are padded to one shape."""
    first = batches[0]
    if isinstance(first, Mapping):
        joined = {}
        for name in first:
            joined[name] = _joined([batch[name] for batch in batches], integer_fill, float_fill)
        return joined
    if isinstance(first, tuple):
        return tuple(_joined(column, integer_fill, float_fill) for column in zip(*batches, strict=True))
    if not isinstance(first, Tensor):
        return first

    shapes = [batch.shape[1:] for batch in batches]
    largest_shape = [max(sizes) for sizes in zip(*shapes, strict=True)]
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
