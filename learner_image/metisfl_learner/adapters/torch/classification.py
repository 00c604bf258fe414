"""Finds out how a loss function classifies: which labels it ignores, how it weights the others, and the accuracy.

Shapes do not tell that. A function may transpose or shift its arguments, and one output may be a logit, a probability
or the value of a regression. The arguments of its call to one of PyTorch's classification losses are unambiguous.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor
from torch.nn import functional
from torch.overrides import TorchFunctionMode

from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.adapters.torch.means import Mean

_FEW_LABELS = 256
_CATEGORICAL = (functional.cross_entropy, functional.nll_loss)
THRESHOLDS = {functional.binary_cross_entropy_with_logits: 0.0, functional.binary_cross_entropy: 0.5}


@dataclass(frozen=True)
class ClassificationCall:
    """A call of a classification loss of torch.nn.functional. Categorical losses have the classes on axis 1."""

    function: Callable[..., Tensor]
    scores: Tensor
    targets: Tensor
    options: Mapping[str, Any]
    result: Tensor

    @property
    def ignored_label(self) -> int:
        return self.options.get("ignore_index", IGNORED)

    def denominator(self) -> Tensor | int | None:
        """Return what PyTorch divided the sum of the targets' losses by; None if the result is not a mean."""
        if self.options.get("reduction", "mean") != "mean":
            return None
        if self.function in THRESHOLDS:
            return self.targets.numel()
        if self.targets.is_floating_point():
            # The targets are probabilities, with the classes on axis 1, or on axis 0 for a single example.
            classes = self.targets.shape[min(1, self.targets.ndim - 1)]
            return self.targets.numel() // classes

        class_weights = self.options.get("weight")
        if class_weights is None and _are_few_on_cpu(self.targets):
            listed = self.targets.tolist()
            return len(listed) - listed.count(self.ignored_label)

        counted = self.targets != self.ignored_label
        if class_weights is None:
            return counted.sum()
        labels = self.targets.long() * counted  # Ignored labels become 0, which is a valid index.
        return (class_weights[labels] * counted).sum(dtype=torch.float32)

    def labels(self) -> Tensor | None:
        """Return the number of class labels that are not ignored; None if the result is not a mean over them."""
        is_mean = self.options.get("reduction", "mean") == "mean"
        if not is_mean or self.function in THRESHOLDS or self.targets.is_floating_point():
            return None
        return (self.targets != self.ignored_label).sum()

    def accuracy(self) -> Mean | None:
        """Return the batch's accuracy: NaN for soft targets, and None where weights may mask some of the targets."""
        if self.function in THRESHOLDS:
            weighted = self.options.get("weight") is not None
            return None if weighted else binary_accuracy(self.scores > THRESHOLDS[self.function], self.targets)
        if self.scores.ndim < 2:
            return None
        predicted = self.scores.argmax(dim=1)
        if not self.targets.is_floating_point():
            return label_accuracy(predicted, self.targets, self.ignored_label)

        # The targets are probabilities. Only one-hot targets have a correct class.
        probability, labels = self.targets.max(dim=1)
        correct = (predicted == labels).float().where(probability == 1, torch.nan)
        return Mean(correct.mean(), labels.numel())


def _are_few_on_cpu(labels: Tensor) -> bool:
    """Return whether Python counts these labels faster than PyTorch, whose calls take several microseconds each."""
    return labels.is_cpu and labels.ndim == 1 and labels.numel() <= _FEW_LABELS


class ClassificationCalls(TorchFunctionMode):
    """A context manager that records the calls of classification losses."""

    def __init__(self) -> None:
        super().__init__()
        self._calls: list[ClassificationCall] = []

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = function(*args, **(kwargs or {}))
        if function in _CATEGORICAL or function in THRESHOLDS:
            self._calls.append(ClassificationCall(function, args[0], args[1], kwargs or {}, result))
        return result

    @property
    def only(self) -> ClassificationCall | None:
        """The call, if there was exactly one."""
        return self._calls[0] if len(self._calls) == 1 else None


def label_accuracy(predicted: Tensor, labels: Tensor, ignored: int = IGNORED) -> Mean:
    """Return the fraction of correct classes, among the labels that are neither negative nor `ignored`."""
    counted = (labels >= 0) & (labels.long() != ignored)
    count = counted.sum()
    return Mean(((predicted == labels) & counted).sum() / count, count, labels=count)


def binary_accuracy(predicted: Tensor, targets: Tensor) -> Mean:
    """Return the fraction of correct decisions, over all labels of all examples; NaN unless all targets are 0 or 1."""
    correct = (predicted == targets).float().where((targets == 0) | (targets == 1), torch.nan)
    return Mean(correct.mean(), targets.numel())
