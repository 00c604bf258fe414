"""Means over batches that differ in their number of examples, tokens or class weights."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor


@dataclass(frozen=True)
class Mean:
    """A mean and its denominator. Both may be tensors, which stay on their device so that no batch waits for a GPU."""

    value: Any
    weight: Any
    """The denominator; None if it is not known yet."""
    labels: Any = None
    """The number of class labels, if this is a mean over them. Unlike `weight`, it does not depend on their classes."""

    def __float__(self) -> float:
        return float(self.value)

    def or_weight(self, default: int, labels: int | None = None) -> Mean:
        """Return this mean, with the weight `default` and this number of `labels` if it has no weight yet."""
        return Mean(self.value, default, labels) if self.weight is None else self

    @property
    def total(self) -> Any:
        """The numerator. It is 0 for a mean of no terms, whose value is NaN."""
        weight = _precise(self.weight)
        total = _precise(self.value) * weight
        if isinstance(weight, Tensor):
            return total.where(weight > 0, 0.0)
        return total if weight > 0 else 0.0


class WeightedFloat(float):
    """A mean as an ordinary number for users' code. It keeps its weight if that code returns it unchanged."""

    def __init__(self, mean: Mean) -> None:
        self.source = mean


def mean_of(value: Any, examples: int) -> Mean:
    """Return the Mean for a metric that users' code has returned for a batch with this number of examples."""
    return value.source if isinstance(value, WeightedFloat) else Mean(value, examples)


class Means:
    """Combines the means of batches, by name."""

    def __init__(self) -> None:
        self._sums: dict[str, tuple[Any, Any]] = {}
        self._labels: dict[str, Any] = {}

    def add(self, means: Mapping[str, Mean]) -> None:
        for name, mean in means.items():
            total, weight = self._sums.get(name, (0.0, 0.0))
            self._sums[name] = total + mean.total, weight + _precise(mean.weight)
            if mean.labels is not None:
                self._labels[name] = self._labels.get(name, 0) + mean.labels

    def labels(self) -> dict[str, int]:
        """Return the number of class labels behind each mean over them."""
        return {name: int(count) for name, count in self._labels.items()}

    def result(self) -> dict[str, float]:
        """Return the mean of each name; NaN for a mean of no terms."""
        means = {}
        for name, (total, weight) in self._sums.items():
            means[name] = float(total / weight) if weight else torch.nan
        return means


def _precise(value: Any) -> Any:
    """Convert a tensor to a type in which a long sum stays accurate.

    A scalar on the CPU becomes a Python number. Other tensors become float64, or float32 on devices that may lack it.
    """
    if not isinstance(value, Tensor):
        return value
    if value.is_cpu and value.numel() == 1:
        return value.item()  # much faster to compute with, and there is no device to wait for
    return value.detach().to(torch.float64 if value.device.type in ("cpu", "cuda") else torch.float32)
