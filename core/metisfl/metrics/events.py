"""Whether a classifier's held-out examples have so few events that its loss gives their number. Pure.

An example with a rare outcome costs a model much more than any other. So the loss is nearly the number of these
examples times a constant, and the calibration error is nearly their share minus a constant.
"""

from collections.abc import Iterator, Mapping

from metisfl.metrics import roc
from metisfl.metrics.pooled import AUC, C_INDEX, CELL_METRICS, CONFUSION_MATRIX, Sums


def is_loss(name: str) -> bool:
    """Return whether a metric is a loss, such as `loss`, `val_loss` or `log_loss`."""
    return name.endswith("loss")


def events_of(sums: Mapping[str, Sums], examples: int) -> float | None:
    """Return the number of examples outside the most frequent class, or that of the events of survival times.

    `sums` are those of the pooled metrics of `examples` examples. Returns None if none of them counts outcomes.
    """
    return min(_events(sums, examples), default=None)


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
