"""Adds the predictions of a batch to the sums of pooled metrics."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import cross_entropy, nll_loss
from torch.overrides import TorchFunctionMode

from metisfl_learner.adapters.segmentation import add_segmentation_scores
from metisfl_learner.adapters.torch.classification import THRESHOLDS
from metisfl_learner.adapters.torch.losses import BatchLoss, TorchLoss, scores_of
from metisfl_learner.pooling import PooledMetrics


def add_predicted_classes(pooled: PooledMetrics, loss: TorchLoss, scores: Any, targets: Any) -> None:
    """Add a batch's predicted classes to the pooled metrics, decided in the same way as for the accuracy.

    Nothing is added if the loss does not show how scores become classes.
    """
    call = loss.whole_call
    if loss.has_own_labels(scores, targets):
        if (
            call is not None
            and call.function is nll_loss
            and torch.allclose(call.scores.exp().to(scores), scores, atol=1e-4)
        ):
            scores = call.scores  # The model returns probabilities, which must not be taken for logits.
        add_labels(pooled, scores, targets, loss.ignored_label)
    elif call is None:
        return
    elif call.function in THRESHOLDS:
        if call.options.get("weight") is None:  # weights may mask some of the targets
            are_logits = THRESHOLDS[call.function] == 0
            logits = call.scores if are_logits else call.scores.cpu().double().logit()
            add_decisions(pooled, logits, call.targets)
    elif not call.targets.is_floating_point():
        add_labels(pooled, call.scores.movedim(1, -1), call.targets, call.ignored_label)
    elif (call.targets.amax(dim=1) == 1).all():  # The targets are one-hot.
        add_labels(pooled, call.scores.movedim(1, -1), call.targets.argmax(dim=1), call.ignored_label)
    else:
        raise ValueError("pooled metrics of classes need one class for each example, and these targets are soft")


def add_labels(pooled: PooledMetrics, scores: Tensor, labels: Tensor, ignored: int) -> None:
    """Add predictions of one class for each example. `scores` has the classes on the last axis."""
    counted = (labels >= 0) & (labels.long() != ignored)
    pooled.add_classes(_array(labels[counted]), _array(scores.argmax(dim=-1)[counted]), scores.shape[-1])
    if pooled.needs_scores:
        pooled.add_class_logits(_array(labels[counted]), _array(scores[counted]))


def add_decisions(pooled: PooledMetrics, logits: Tensor, targets: Tensor) -> None:
    """Add binary decisions, whose labels are on axis 1. Further axes, such as those of pixels, count as examples."""
    if targets.ndim > 2:
        logits = logits.movedim(1, -1).flatten(0, -2)
        targets = targets.movedim(1, -1).flatten(0, -2)
    pooled.add_decisions(_array(targets), _array(logits > 0))
    pooled.add_logits(_array(targets), _array(logits))


def add_segmentation(pooled: PooledMetrics, loss: BatchLoss, outputs: Any, targets: Any) -> None:
    """Add a batch for `dice`. Of several outputs, as with deep supervision, the first is the prediction."""
    scores = scores_of(outputs)
    if isinstance(scores, Mapping | tuple | list):
        scores = next(iter(scores.values() if isinstance(scores, Mapping) else scores))
    if not (isinstance(scores, Tensor) and isinstance(targets, Tensor)):
        return
    with _SigmoidCalls() as calls:
        ignored = loss(outputs, targets).ignored_label
    if isinstance(own_label := getattr(loss.custom, "ignore_index", None), int):
        ignored = own_label
    labels = targets.cpu().float()
    labels = labels.masked_fill(labels == ignored, -1)
    add_segmentation_scores(pooled, scores.cpu().float().numpy(), labels.numpy(), 1, are_logits=calls.has_sigmoid)


class _SigmoidCalls(TorchFunctionMode):
    """Notices whether a loss applies a sigmoid, and so takes logits."""

    has_sigmoid = False

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        self.has_sigmoid |= getattr(function, "__name__", "").endswith(("sigmoid", "with_logits"))
        return function(*args, **(kwargs or {}))


def add_values(pooled: PooledMetrics, outputs: Any, targets: Any) -> None:
    if isinstance(outputs, Tensor) and isinstance(targets, Tensor):
        pooled.add_values(_array(targets), _array(outputs))


def add_survival(pooled: PooledMetrics, risks: Any, targets: Any) -> None:
    if isinstance(risks, Tensor) and isinstance(targets, Tensor):
        pooled.add_survival(_array(targets), _array(risks))


def add_cross_entropy(pooled: PooledMetrics, loss: TorchLoss, tokens: int | None) -> None:
    """Add the cross-entropy without label smoothing and class weights. `tokens` is the number of terms in a loss that
    the model returns."""
    call = loss.call
    if call is not None and call.function not in THRESHOLDS and not call.targets.is_floating_point():
        total = cross_entropy(call.scores.float(), call.targets, ignore_index=call.ignored_label, reduction="sum")
        pooled.add_cross_entropy(float(total), int((call.targets != call.ignored_label).sum()))
    elif loss.from_model and tokens is not None:
        pooled.add_cross_entropy(float(loss.value) * tokens if tokens else 0.0, tokens)


def _array(tensor: Tensor) -> Any:
    return tensor.cpu().to(torch.float64).numpy()
