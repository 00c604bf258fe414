"""Whether a classifier's held-out examples have so few events that its loss gives their number. Pure.

An example with a rare outcome costs a model much more than any other. So the loss is nearly the number of these
examples times a constant, and the calibration error is nearly their share minus a constant.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.metrics import roc
from metisfl.metrics.pooled import AUC, C_INDEX, CELL_METRICS, CONFUSION_MATRIX, Sums


def is_loss(name: str) -> bool:
    """Return whether a metric is a loss, such as `loss`, `val_loss` or `log_loss`.

    Lightning appends `_epoch` to the name of a metric that a module also logs at each step.
    """
    return name.lower().endswith(("loss", "loss_epoch"))


def events_of(sums: Mapping[str, Sums], examples: int) -> float | None:
    """Return the number of examples outside the most frequent class, or that of the events of survival times.

    `sums` are those of the pooled metrics of `examples` examples. Returns None if none of them counts outcomes.
    """
    return min(_events(sums, examples), default=None)


class EventCount:
    """Counts the examples outside the most frequent class in batches of targets, for learners without such sums."""

    def __init__(self) -> None:
        self._examples = 0
        self._classes: Counter[Any] = Counter()
        self._are_classes = True

    def add(self, targets: ArrayLike | None) -> None:
        """Add a batch: a class for each example, or 0 and 1 of shape (examples, labels). Negative classes are ignored.

        After any other targets, such as those of a regression, tokens or pixels, the result is None.
        """
        values = np.asarray(targets)
        if not self._are_classes or values.ndim not in (1, 2):
            self._are_classes = False
        elif values.size == len(values) and (values.dtype.kind in "iuUS" or _are_among(values, (-1, 0, 1))):
            labels = values[values >= 0] if values.dtype.kind == "i" else values
            self._examples += labels.size
            self._classes.update(labels.ravel().tolist())
        elif _are_among(values, (0, 1)):
            self._examples += len(values)
            self._classes.update(dict(enumerate(np.count_nonzero(values, axis=0).tolist())))
        else:
            self._are_classes = False

    def result(self) -> float | None:
        if not (self._are_classes and self._classes):
            return None
        return _outside_largest(np.array(list(self._classes.values())), self._examples)


def count_events(batches: Iterable[ArrayLike | None]) -> float | None:
    """Return the result of an `EventCount` of these targets."""
    count = EventCount()
    for targets in batches:
        count.add(targets)
    return count.result()


def _are_among(values: NDArray[Any], labels: tuple[int, ...]) -> bool:
    return values.dtype.kind in "biuf" and bool(np.isin(values, labels).all())


def _events(sums: Mapping[str, Sums], examples: int) -> Iterator[float]:
    for name, each in sums.items():
        if name == C_INDEX:
            yield float(each[2].sum())
        elif name == CONFUSION_MATRIX:
            yield _outside_largest(each.sum(axis=1), each.sum())
        elif name == AUC:
            yield _outside_largest(each[roc.BINS :].sum(axis=0), each[:, 0].sum())
        elif name in CELL_METRICS:
            yield _outside_largest(each[1], examples)


def _outside_largest(targets: Sums, examples: float) -> float:
    """`targets` counts each class or label. With two classes, it may lack the first, which can be the larger one."""
    return float(min(examples - targets.max(), targets.sum()))
