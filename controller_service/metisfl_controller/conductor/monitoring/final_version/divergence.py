"""Decides from the reported loss whether a run has ruined its model. Pure.

Only the result is judged, because honest runs have spikes from which they recover. The limits are wide, because
noise and overfitting also raise the loss of a useful model. A ruined classifier often guesses, so that its held-out
loss is no higher than at the start. The training loss distinguishes it from a model that has overfitted.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from metisfl.metrics.events import is_loss
from metisfl.text import number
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

_EXAMPLES_TOLERANCE = 0.1
"""Two losses are comparable if their numbers of examples differ by at most this fraction."""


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


def has_doubled(metrics: Mapping[int, Mapping[str, Mean]], version: int, *, same_learners: bool) -> bool | None:
    """Return whether the loss of a version is beyond its limit, or None if the version has no loss.

    `same_learners` says whether all learners are asked for the metrics of every version.
    """
    name = loss_name(metrics)
    if name is None or name not in metrics.get(version, {}):
        return None
    own = metrics[version][name]
    first = metrics[min(each for each in metrics if name in metrics[each])][name]
    is_comparable = same_learners and _are_comparable(first, own)
    growth_factor = GROWTH if is_comparable else GROWTH_ON_OTHER_EXAMPLES
    # The multiple of a loss that is not positive says nothing about the model.
    return first.value > 0 and own.value > growth_factor * first.value


def divergence(
    metrics: Mapping[int, Mapping[str, Mean]], final: int, *, same_learners: bool, training: TrainingLoss | None = None
) -> str:
    """Return a text that describes how the loss has risen up to version `final`.

    The text is empty if the loss is within the limits, or is not reported. `metrics` holds the means of each version.
    `same_learners` says whether all learners are asked for the metrics of every version.
    """
    if (name := loss_name(metrics)) is None:
        return ""
    losses = {version: means[name] for version, means in metrics.items() if name in means and version <= final}
    if not losses:
        return ""
    first_version = min(losses)
    last_version = max(losses)
    first_loss = losses[first_version].value
    last_loss = losses[last_version].value

    comparable_losses = {}
    for version, loss in losses.items():
        if same_learners and _are_comparable(loss, losses[last_version]):
            comparable_losses[version] = loss.value

    # A rising training loss rules out overfitting.
    collapse_factor: float = COLLAPSE
    if training is not None and training.last > training.first:
        if training.has_exploded(first_loss) and last_loss > NEAR_START * first_loss:
            return f"the training loss has risen from {number(training.first, 3)} to {number(training.last, 3)}"
        collapse_factor = COLLAPSE_WITHOUT_OVERFITTING

    # The last loss may exceed the first one by `growth_factor`.
    growth_factor = GROWTH if first_version in comparable_losses else GROWTH_ON_OTHER_EXAMPLES
    limit = first_loss + (growth_factor - 1) * abs(first_loss)  # A negative log-likelihood can be negative.
    reference_version = first_version

    # It must also not have collapsed from the lowest loss back to about the first one.
    if first_version in comparable_losses and min(comparable_losses.values()) >= 0:
        reference_version = min(comparable_losses, key=comparable_losses.__getitem__)
        collapse_limit = max(collapse_factor * comparable_losses[reference_version], NEAR_START * first_loss)
        limit = min(limit, collapse_limit)

    if first_loss == 0 or last_loss <= limit:
        return ""
    return (
        f"{name} has risen from {number(losses[reference_version].value, 3)} at version {reference_version} to "
        f"{number(last_loss, 3)} at version {last_version}"
    )


def _are_comparable(one: Mean, other: Mean) -> bool:
    """Return whether two losses were measured on about the same examples, and weight the sites alike."""
    is_weighted_alike = bool(one.tokens) == bool(other.tokens)
    return is_weighted_alike and math.isclose(one.examples, other.examples, rel_tol=_EXAMPLES_TOLERANCE)


def loss_name(metrics: Mapping[int, Mapping[str, Mean]]) -> str | None:
    """Return the name of the loss metric: `loss`, or else the only name that ends with it, such as `val_loss`.

    Among several others, none is chosen: one term of a loss, such as `kl_loss`, can rise while the model improves.
    """
    names = {name for means in metrics.values() for name in means if is_loss(name)}
    if "loss" in names:
        return "loss"
    return names.pop() if len(names) == 1 else None
