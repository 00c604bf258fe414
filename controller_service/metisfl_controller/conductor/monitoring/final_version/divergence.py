"""Decides from the reported loss whether a run has ruined its model. Pure.

Only the final version is judged, because honest runs have spikes from which they recover. The limits are wide, because
noise and overfitting also raise the loss of a useful model. A ruined classifier often guesses, so that its held-out
loss is no higher than at the start. The training loss distinguishes it from a model that has overfitted.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

from metisfl_controller.rounds.values.evaluation import Mean

GROWTH = 2
"""A loss of more than this many times the first one has diverged."""

GROWTH_ON_OTHER_EXAMPLES = 10
"""The limit if the two losses are those of different learners, whose data can differ in difficulty."""

COLLAPSE = 4
"""A model has collapsed if its loss exceeds this multiple of the lowest loss, and is also near the first loss."""
NEAR_START = 0.9
"""A loss is near the first one if it exceeds this fraction of it."""

COLLAPSE_WITHOUT_OVERFITTING = 1.5
"""The multiple of the lowest loss if the training loss has risen too."""

_LOSS_ENDINGS = ("loss", "loss_epoch")
"""Lightning appends `_epoch` to the name of a metric that a module also logs at each step."""


@dataclass(frozen=True)
class TrainingLoss:
    """The mean training loss in the first and in the last round."""

    first: float
    last: float

    @classmethod
    def of(cls, first: Mapping[str, Mean], last: Mapping[str, Mean]) -> TrainingLoss | None:
        """Take the loss from the training metrics of the two rounds. Returns None unless both have a loss."""
        name = loss_name({0: first})
        if name is None or name not in last:
            return None
        return cls(first[name].value, last[name].value)

    def has_exploded(self, first_held_out: float) -> bool:
        """Return whether the loss has grown far beyond its first value. The held-out loss also sets the scale, because
        a few batches can have a very low loss by chance."""
        return self.last > GROWTH_ON_OTHER_EXAMPLES * max(abs(self.first), abs(first_held_out))


def divergence(
    metrics: Mapping[int, Mapping[str, Mean]], final: int, *, same_learners: bool, training: TrainingLoss | None = None
) -> str:
    """Describes how the loss has risen up to version `final`; empty if it is within the limits, or is not reported.

    `metrics`: by version. `same_learners`: whether all learners are asked for the metrics of every version.
    """
    if (name := loss_name(metrics)) is None:
        return ""
    losses = {version: means[name] for version, means in metrics.items() if name in means and version <= final}
    if not losses:
        return ""
    last = max(losses)
    comparable = {}
    for version, loss in losses.items():
        if same_learners and math.isclose(loss.examples, losses[last].examples, rel_tol=0.1):
            comparable[version] = loss.value

    first = reference = min(losses)
    start = losses[first].value
    collapse: float = COLLAPSE
    if training is not None and training.last > training.first:
        if training.has_exploded(start) and losses[last].value > NEAR_START * start:
            return f"the training loss has risen from {training.first:.3g} to {training.last:.3g}"
        collapse = COLLAPSE_WITHOUT_OVERFITTING

    growth = GROWTH if first in comparable else GROWTH_ON_OTHER_EXAMPLES
    limit = start + (growth - 1) * abs(start)  # A negative log-likelihood can be negative.
    if first in comparable and min(comparable.values()) >= 0:
        reference = min(comparable, key=comparable.__getitem__)
        limit = min(limit, max(collapse * comparable[reference], NEAR_START * start))
    if start == 0 or losses[last].value <= limit:
        return ""
    return (
        f"{name} has risen from {losses[reference].value:.3g} at version {reference} to {losses[last].value:.3g} at "
        f"version {last}"
    )


def loss_name(metrics: Mapping[int, Mapping[str, Mean]]) -> str | None:
    """The metric `loss`, or else the only one whose name ends with it, such as `val_loss`.

    Among several others, none is chosen: one term of a loss, such as `kl_loss`, can rise while the model improves.
    """
    names = {name for means in metrics.values() for name in means if name.lower().endswith(_LOSS_ENDINGS)}
    if "loss" in names:
        return "loss"
    return names.pop() if len(names) == 1 else None
