"""Counts the rows that a training really uses, so that a site's policy need not rely on the task's settings."""

from collections import Counter

import numpy as np
from numpy.typing import NDArray


class Usage:
    """Counts the steps of one training, and which rows they use.

    `TrainingTask.batches` adds the steps, and so do adapters for data that form their own batches. The count takes four
    bytes for each row.
    """

    def __init__(self, min_batch_size: int = 0) -> None:
        self.min_batch_size = min_batch_size
        """The smallest allowed batch. Whoever makes the batches merges or skips shorter ones."""
        self._uses: dict[int, NDArray[np.int32]] = {}
        """For each length of a data set, the number of steps that each of its rows was in."""
        self._sizes: Counter[int] = Counter()
        self._last_step = np.zeros(0, np.int64), 0
        self._position = 0

    def add(self, rows: NDArray[np.int64], examples: int) -> None:
        """Record a step on the distinct indices `rows` of a data set with `examples` rows.

        Empty `rows` mean that the step's size is unknown.
        """
        if examples not in self._uses:
            self._uses[examples] = np.zeros(examples, np.int32)
        self._last_step = rows, examples
        self._count(1)

    def add_next(self, size: int, examples: int) -> None:
        """Record a step of `size` rows whose indices are unknown.

        Such steps are assumed to go through the data set in order. A size of 0 means that the size is unknown too.
        """
        positions = self._position + np.arange(min(size, examples))
        self.add(positions % examples, examples)
        self._position += size

    def retract(self) -> None:
        """Remove the step that was added last, because it is not taken."""
        self._count(-1)

    @property
    def observed(self) -> bool:
        """Whether there are steps, and all have a known size."""
        return self.smallest_step > 0

    @property
    def smallest_step(self) -> int:
        return min((size for size, steps in self._sizes.items() if steps > 0), default=0)

    @property
    def examples(self) -> int:
        """The number of different rows in all steps.

        Data sets of different lengths may overlap, so only the data set with the most used rows is counted.
        """
        return max((int(np.count_nonzero(uses)) for uses in self._uses.values()), default=0)

    def _count(self, change: int) -> None:
        """Add `change`, which is 1 or -1, to the counts for the rows and the size of the last step."""
        rows, examples = self._last_step
        self._uses[examples][rows] += change
        self._sizes[len(rows)] += change
