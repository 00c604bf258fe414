"""The loss of a batch, from what the model returned."""

import warnings
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from metisfl.faults import Fault
from metisfl_learner.adapters.torch.classification import ClassificationCall, ClassificationCalls, label_accuracy
from metisfl_learner.adapters.torch.default_loss import DefaultLoss
from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.adapters.torch.means import Mean
from metisfl_learner.learner import LearnerContext

type LossFunction = Callable[[Any, Any], Tensor]
"""A function from the model's outputs and the targets of a batch to their mean loss."""


def scores_of(outputs: Any) -> Any:
    """Return the scores in a model's outputs: their `logits` if they have these, as Hugging Face's do, and otherwise
    the outputs themselves.
    """
    scores = _output(outputs, "logits")
    return outputs if scores is None else scores


def _output(outputs: Any, name: str) -> Any:
    """Return the entry or attribute `name` of a model's outputs, or None if they have none."""
    return outputs.get(name) if isinstance(outputs, Mapping) else getattr(outputs, name, None)


@dataclass(frozen=True)
class TorchLoss:
    """The loss of a batch, and the one classification loss that it was computed with, if that is known."""

    value: Tensor
    call: ClassificationCall | None = None
    from_model: bool = False

    @property
    def ignored_label(self) -> int:
        return IGNORED if self.call is None else self.call.ignored_label

    def mean(self) -> Mean:
        return Mean(self.value, None if self.call is None else self.call.denominator())

    def accuracy(self, scores: Any, targets: Any) -> Mean | None:
        """Return the batch's accuracy; None if it is not known how the scores predict the targets."""
        if not isinstance(targets, Tensor):
            return None
        if self.has_own_labels(scores, targets):
            return label_accuracy(scores.argmax(dim=1), targets, self.ignored_label)
        return None if self.whole_call is None else self.whole_call.accuracy()

    @property
    def whole_call(self) -> ClassificationCall | None:
        """The call of a classification loss if its result is the whole loss, and None if the loss has further terms."""
        return self.call if self.call is not None and self.call.result is self.value else None

    def has_own_labels(self, scores: Any, targets: Any) -> bool:
        """Return whether the accuracy can be computed directly from these scores and class labels.

        They are preferred to the arguments of the classification loss, which margins or label smoothing may have
        changed.
        """
        if not (isinstance(scores, Tensor) and isinstance(targets, Tensor)) or targets.is_floating_point():
            return False
        has_labels = scores.ndim == 2 and scores.shape[1] > 1 and targets.shape == scores.shape[:1]
        return has_labels and (self.whole_call is None or self.whole_call.scores.shape == scores.shape)


class BatchLoss:
    """Computes a batch's loss with the given function. Without one, it uses the loss that the model returned, or else
    cross-entropy."""

    def __init__(self, function: LossFunction | None, context: LearnerContext) -> None:
        self._function = function
        self._default = DefaultLoss(context.warn)
        self._stop = context.stop_unless_accepted
        self._shapes_fit = False
        self.ignored_label = IGNORED
        """The label that the loss of the last batch has ignored."""

    @property
    def is_given(self) -> bool:
        return self._function is not None

    @property
    def custom(self) -> LossFunction | None:
        """The user's own loss function.

        It is None if there is none, or if it is one of PyTorch's, which never compare examples.
        """
        module = getattr(self._function, "__module__", None)
        return None if module in ("torch.nn.modules.loss", "torch.nn.functional") else self._function

    def __call__(self, outputs: Any, targets: Any) -> TorchLoss:
        function = self._function
        if function is None:
            if (model_loss := _output(outputs, "loss")) is not None:
                return TorchLoss(model_loss, from_model=True)
            call = self._default(scores_of(outputs), targets)
            return TorchLoss(call.result, call)

        if not self._shapes_fit:
            refuse_broadcasting(function, outputs, targets)
            self._shapes_fit = True
        with ClassificationCalls() as calls:
            value = function(outputs, targets)
        loss = TorchLoss(value, calls.only)
        self.ignored_label = loss.ignored_label
        if _is_sum(function, loss):
            self._stop(
                Fault.LOSS_IS_SUM,
                "the loss has reduction='sum', and the learner expects a mean: the reported loss grows with the batch "
                "size, and micro_batch_size makes the gradients too small. Use reduction='mean'",
            )
        return loss


def _is_sum(function: LossFunction, loss: TorchLoss) -> bool:
    """Return whether a loss is a sum. This is only known for PyTorch's loss modules, and for functions that return one
    of its classification losses."""
    call = loss.whole_call
    reduction = getattr(function, "reduction", None) if call is None else call.options.get("reduction")
    return reduction == "sum"


def refuse_broadcasting(loss: LossFunction, outputs: Any, targets: Any) -> None:
    """Raise ValueError if the loss wrongly broadcasts outputs and targets of different shapes, such as (n, 1) and (n,).

    Most losses broadcast these to (n, n), and so compare each output with the targets of all examples. Others reshape
    them and are correct. A trial with two artificial examples shows which kind this loss is.
    """
    if not (isinstance(outputs, Tensor) and isinstance(targets, Tensor)) or outputs.shape == targets.shape:
        return
    with torch.no_grad(), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            mixes_examples = _mixes_examples(loss, _two_examples(outputs, 0.25, 0.75), _two_examples(targets, 0, 1))
        except Exception:  # noqa: BLE001 - a loss that needs other values
            return
    # PyTorch's own losses warn of all shapes that differ, also of those that mix the outputs of one example only.
    if mixes_examples or any("Using a target size" in str(warning.message) for warning in caught):
        raise ValueError(
            f"targets of shape {tuple(targets.shape)} do not fit outputs of shape {tuple(outputs.shape)}: the loss "
            "would compare outputs with targets that are not theirs. Give both the same shape, for example with "
            "targets.unsqueeze(1)"
        )


def _two_examples(like: Tensor, first: float, second: float) -> Tensor:
    """Return a batch of two examples that are filled with these values, and have the shape, dtype and device of those
    in `like`."""
    values = torch.tensor([first, second]).to(like)
    other_axes = [1] * (like.ndim - 1)
    return values.reshape(2, *other_axes).expand(2, *like.shape[1:]).contiguous()


def _mixes_examples(loss: LossFunction, outputs: Tensor, targets: Tensor) -> bool:
    """Return whether the loss of a batch is neither the mean nor the sum of its examples' losses, but would be if
    outputs had the shape of targets."""
    summed_loss = sum(loss(outputs[i : i + 1], targets[i : i + 1]) for i in range(len(outputs)))

    def is_sum_or_mean(batch_loss: Tensor) -> bool:
        return any(torch.allclose(batch_loss, summed_loss / divisor) for divisor in (1, len(outputs)))

    loss_as_given = loss(outputs, targets)
    if outputs.numel() != targets.numel() or is_sum_or_mean(loss_as_given):
        return False
    return is_sum_or_mean(loss(outputs.reshape(targets.shape), targets))
