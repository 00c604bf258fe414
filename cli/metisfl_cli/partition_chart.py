"""Shows how data is distributed among learners as text. Pure."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from metisfl_learner.learner import Learner

_BAR_WIDTH = 24
_MAX_CLASSES = 80
_HEIGHTS = "▁▂▃▄▅▆▇█"


@dataclass(frozen=True)
class DataShare:
    """The data of one learner."""

    learner: str
    train: int
    test: int
    classes: Mapping[Any, int] = field(default_factory=dict)
    """Number of training examples in each class; empty if the classes are unknown."""

    @classmethod
    def of(cls, name: str, learner: Learner) -> DataShare:
        """Count a learner's examples. Classes are only counted if it has one label for each training example."""
        labels = np.asarray(learner.train_labels())
        classes = {}
        if labels.shape == (learner.train_examples,):
            values, counts = np.unique(labels, return_counts=True)
            classes = dict(zip(values.tolist(), counts.tolist(), strict=True))
        return cls(name, learner.train_examples, learner.test_examples, classes)


def drawn(shares: Sequence[DataShare]) -> Iterator[str]:
    """Yield the lines of the chart: a heading, and one line for each learner.

    A line has a bar for the number of examples, and a column for each class whose height shows its number of examples.
    """
    classes = sorted({label for share in shares for label in share.classes})
    if len(classes) > _MAX_CLASSES:
        classes = []
    name_width = max(len("learner"), *(len(share.learner) for share in shares))
    most_examples = max(share.train for share in shares)
    largest_class = max((count for share in shares for count in share.classes.values()), default=0)

    heading = f"{'learner':<{name_width}}  {'examples':>8}  {'held out':>8}"
    if classes:
        heading += f"  {'':<{_BAR_WIDTH}}  {_classes_heading(classes)}"
    yield heading.rstrip()

    for share in shares:
        bar = "█" * math.ceil(_BAR_WIDTH * share.train / most_examples)
        columns = "".join(_column_character(share.classes.get(label, 0), largest_class) for label in classes)
        sizes = f"{share.train:>8}  {share.test:>8}"
        yield f"{share.learner:<{name_width}}  {sizes}  {bar:<{_BAR_WIDTH}}  {columns}".rstrip()


def _column_character(count: int, highest: int) -> str:
    """Return a block character whose height shows `count` relative to `highest`, or a dot for zero."""
    if not count:
        return "·"
    height = math.ceil(len(_HEIGHTS) * count / highest)
    return _HEIGHTS[height - 1]


def _classes_heading(classes: Sequence[Any]) -> str:
    """Return the heading of the class columns: all names if each is one character, or else the first and the last."""
    names = [str(label) for label in classes]
    if all(len(name) == 1 for name in names):
        return "".join(names)
    return f"classes {names[0]} to {names[-1]}"
