"""What the training loops of all adapters share: the order of batches, and means over them."""

import math
import re
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl_learner.checks.example_sets.description import TARGETS
from metisfl_learner.checks.notes import log_once

EVALUATION_BATCH = 512
"""The number of examples in an evaluation batch."""

_SPELLED = {"+": "plus", "-": "minus", "/": "slash", ".": "dot", " ": "space", "<": "below", ">": "above"}


def joined(parts: Sequence[Any]) -> Any:
    """Concatenate arrays or data frames, or tuples or dictionaries of them. Raises TypeError and ValueError."""
    first = parts[0]
    if isinstance(first, tuple):
        return tuple(map(joined, zip(*parts, strict=True)))
    if isinstance(first, Mapping):
        return {name: joined([part[name] for part in parts]) for name in first}
    if hasattr(first, "iloc"):
        return sys.modules["pandas"].concat(parts, ignore_index=True)
    if not hasattr(first, "__array__"):
        raise TypeError(f"they are a {type(first).__name__} instead of arrays")
    return np.concatenate(parts)


def batches_in_order(examples: int, size: int = EVALUATION_BATCH) -> Iterator[NDArray[np.int64]]:
    """Yield the indices from 0 to `examples` - 1 in order, in batches of `size`.

    Training uses `TrainingTask.batches` instead.
    """
    order = np.arange(examples)
    return (order[start : start + size] for start in range(0, examples, size))


def class_labels(targets: Any) -> NDArray[Any] | None:
    """Return the targets as an array if they are one class label for each example, and otherwise None, as for a
    regression.
    """
    try:
        labels = np.asarray(targets)
    except ValueError:  # lists of different lengths, for example
        return None
    return labels if labels.ndim == 1 and labels.dtype.kind in "biuUS" else None


def targets_of(batch: Any) -> Any:
    """Return the last part of a tuple, or the entry of a dictionary that is named as targets are. Otherwise None."""
    if isinstance(batch, Mapping):
        return next((batch[name] for name in TARGETS if name in batch), None)
    return batch[-1] if isinstance(batch, tuple | list) and len(batch) > 1 else None


class ExampleMeans:
    """Combines the means of several batches into means over all of their examples.

    Values may be scalars of any framework. They are only converted to numbers at the end, so that a loop need not wait
    for the GPU after each batch.
    """

    def __init__(self) -> None:
        self.examples = 0
        self._sums: dict[str, Any] = {}
        self._counts: dict[str, int] = {}

    def add(self, values: Mapping[str, Any], examples: int) -> None:
        """Add the values of a batch, each of which is a mean over this number of `examples`."""
        self.examples += examples
        for name, value in values.items():
            self._sums[name] = self._sums.get(name, 0.0) + value * examples
            self._counts[name] = self._counts.get(name, 0) + examples

    def result(self) -> dict[str, float]:
        """Return the means by name."""
        return {name: float(total) / self._counts[name] for name, total in self._sums.items()}


def is_undefined(name: str, value: Any) -> bool:
    """Return whether a metric is not defined for some examples, which its mean then leaves out.

    A loss is never left out, because its NaN shows that the model has diverged.
    """
    return "loss" not in name.lower() and math.isnan(value)


def metric_names(metrics: Mapping[str, Any]) -> dict[str, float]:
    """Return the metrics as numbers under names that a federation allows: "top-5 accuracy" becomes "top_5_accuracy".

    Names that would become equal are spelled out: "ER+" and "ER-" become "ER_plus" and "ER_minus". Raises ValueError if
    they are still equal.
    """
    names = {name: sanitised(name) for name in metrics}
    name_counts = Counter(names.values())
    spelled = {name: sanitised(_spelled_out(name)) for name in metrics if name_counts[names[name]] > 1}
    if spelled:
        colliding = ", ".join(f"'{name}'" for name in spelled)
        names |= spelled
        if len(set(names.values())) < len(names):
            raise ValueError(
                f"the metrics {colliding} cannot get different names of letters, digits and _; rename them"
            )
        log_once(
            f"the metrics {colliding} would have the same name, and are reported as {', '.join(spelled.values())}; to "
            "choose their names, use only letters, digits and _",
        )
    return {names[name]: float(value) for name, value in metrics.items()}


def sanitised(name: str) -> str:
    """Replace all characters but ASCII letters and digits with "_", and put "_" before a leading digit."""
    return re.sub(r"^(?=\d)|\W", "_", name, flags=re.ASCII)


def _spelled_out(name: str) -> str:
    """Replace each special character with a word or its code point, so that "ER+" becomes "ER_plus"."""
    parts = re.findall(r"(\w+)|(\W)", name, flags=re.ASCII)
    return "_".join(word or _SPELLED.get(other, f"u{ord(other):x}") for word, other in parts)


def keeps_optimizer(asked: bool | None, has_schedule: bool) -> bool:
    """Return whether an optimiser's state is kept between rounds. By default it is if it counts a schedule's steps."""
    if asked is None and has_schedule:
        log_once("the optimizer is kept between rounds, so that its schedule continues; keep_optimizer=False resets it")
    return has_schedule if asked is None else asked
