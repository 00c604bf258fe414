"""The loss of a learner that was given none: cross-entropy, for the targets that it fits.

No other loss is chosen automatically. Binary classification and regression have the same shapes, and sites that decided
by the values of their targets could decide differently.
"""

from typing import Any

from torch import Tensor, nn

from metisfl.faults import Warn
from metisfl_learner.adapters.torch.classification import ClassificationCall

_CHOOSE = (
    "Pass loss=torch.nn.BCEWithLogitsLoss() for binary or multi-label classification, or loss=torch.nn.MSELoss() for "
    "regression, with float targets in the shape of the outputs. Survival times need a loss of your own, such as Cox's"
)
_ROUNDING = 0.02
"""How far a sum of probabilities may be from 1, for example in bfloat16."""


class DefaultLoss:
    """Cross-entropy of logits (n, classes, …) or (n, …, classes) with labels (n, …), or of logits (n, classes, …) with
    class probabilities in the same shape. Raises TypeError or ValueError for anything else."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self._classes_last: bool | None = None

    def __call__(self, scores: Any, targets: Any) -> ClassificationCall:
        if targets is None:
            raise ValueError("the data have no targets; in a dictionary, their name is labels")
        if not isinstance(scores, Tensor):
            raise TypeError(
                f"the model returns a {type(scores).__name__}, which cross-entropy cannot take: pass loss=…, a "
                "function of what the model returns and the targets"
            )

        has_label_per_position = scores.ndim > 2 and targets.ndim == scores.ndim - 1
        if has_label_per_position and self._has_classes_last(scores, targets):
            scores = scores.flatten(0, -2)
            targets = targets.flatten()

        if scores.ndim < 2 or scores.shape[1] == 1:
            raise ValueError(
                f"the model has one output, and the default loss, cross-entropy, needs one for each class. {_CHOOSE}"
            )
        if targets.shape == scores.shape and not _are_probabilities(targets):
            raise ValueError(
                "the targets are neither class indices nor float probabilities that add up to 1, which the default "
                f"loss, cross-entropy, needs. {_CHOOSE}"
            )
        function = nn.functional.cross_entropy
        return ClassificationCall(function, scores, targets, {}, function(scores, targets))

    def _has_classes_last(self, scores: Tensor, labels: Tensor) -> bool:
        """Return whether the classes are on the last axis. A batch that happens to have as many tokens as classes is
        treated like the batches before it."""
        fits_second_axis = scores.shape[2:] == labels.shape[1:]
        fits_last_axis = scores.shape[1:-1] == labels.shape[1:]
        if fits_second_axis != fits_last_axis:
            self._classes_last = fits_last_axis
        elif fits_second_axis and self._classes_last is None:
            self._warn(
                "AmbiguousClassAxis",
                "the shape of the model's outputs does not show which axis has the classes. The default loss uses axis "
                "1; if it is the last one, pass loss=lambda out, y: cross_entropy(out.movedim(-1, 1), y)",
            )
        return bool(self._classes_last)


def _are_probabilities(targets: Tensor) -> bool:
    """Return whether the targets are non-negative floats that add up to 1 along axis 1.

    Those of an unlabelled pixel or token may add up to 0.
    """
    if not targets.is_floating_point():
        return False
    sums = targets.sum(dim=1)
    # Pixels and tokens may be unlabelled. An example without a class indicates a multi-label problem.
    valid = ((sums - 1).abs() <= _ROUNDING) | ((sums == 0) & (targets.ndim > 2))
    return bool(valid.all() & (targets >= 0).all())
