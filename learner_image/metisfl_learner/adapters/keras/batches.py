"""The batches that `fit` gets.

`fit` shuffles by the number of the epoch within one call, and starts at the first batch. If it got the examples as they
are, all rounds would have the same order, and a task with few steps would never reach the other examples.
"""

import copy
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Sized
from dataclasses import dataclass, replace
from itertools import cycle, islice
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.keras.epochs import Span
from metisfl_learner.adapters.keras.examples import Examples, as_numpy, is_tf_dataset, size_of
from metisfl_learner.context.usage import Usage
from metisfl_learner.learner import Array, Progress, TrainingTask


class TrainingData:
    """A learner's training examples. Raises ValueError if they cannot be trained on."""

    def __init__(self, examples: Examples, *, count_all: bool = False) -> None:
        self.size = size_of("train", examples, count_all=count_all)
        self._examples: Any = examples
        if isinstance(examples, tuple):
            self._examples = tuple(keras.tree.map_structure(as_numpy, part) for part in examples if part is not None)

    @property
    def accepts_class_weight(self) -> bool:
        """Whether Keras's `fit` takes class weights for these examples.

        It takes none for a generator, which is what it gets for a part of a DataLoader.
        """
        return isinstance(self._examples, tuple | keras.utils.PyDataset) or is_tf_dataset(self._examples)

    def epoch_batches(self, task: TrainingTask) -> int:
        """Return the number of batches in an epoch."""
        return self.size.batches or task.epoch_batches(self.size.examples)

    def order(self, task: TrainingTask) -> Iterator[Array]:
        """Yield what each step of the task trains on.

        For arrays, that is the row indices of the batch. For a data set with its own batches, it is an array that holds
        the number of one batch.
        """
        # `fit` reads batches ahead, so drawing one must not count as progress or usage. A callback reports progress,
        # and `count` records usage afterwards.
        scratch_usage = task.usage and Usage(task.usage.min_batch_size)
        task = replace(task, progress=Progress(), usage=scratch_usage)
        if self.size.batches is None:
            return task.batches(self.size.examples)
        return replace(task, batch_size=1, usage=None).batches(self.size.batches)

    def count(self, task: TrainingTask, steps: int) -> None:
        """Record in `task.usage` which examples the first `steps` steps of the task have used."""
        if task.usage is None:
            return
        if self.size.batches is None:
            # Drawing a batch records its rows, so draw the same batches again and discard them.
            deque(islice(task.batches(self.size.examples), steps), maxlen=0)
            return
        # `fit` does not say which batches it took, so assume that it took the smallest ones.
        for size in islice(cycle(sorted(self.size.batch_sizes)), steps):
            task.usage.add_next(size, self.size.examples)

    def without_short_batches(self, least: int) -> TrainingData:
        """Return the data without batches of fewer than `least` examples, unless all batches are that short.

        This affects only data sets that form their own batches. It enforces the site's policy, which must not rely on
        estimated sizes, so every batch is counted.
        """
        if not self.size.is_counted:
            return TrainingData(self._examples, count_all=True).without_short_batches(least)
        long_batch_numbers = [number for number, size in enumerate(self.size.batch_sizes) if size >= least]
        examples = self._examples
        if not long_batch_numbers or len(long_batch_numbers) == self.size.batches:
            return self

        if isinstance(examples, keras.utils.PyDataset):
            return TrainingData(_Selection(examples, long_batch_numbers), count_all=True)
        if is_tf_dataset(examples):
            shape = sys.modules["tensorflow"].shape
            long_batches = examples.filter(lambda *batch: shape(keras.tree.flatten(batch)[0])[0] >= least)
            return TrainingData(long_batches, count_all=True)

        if getattr(examples, "batch_sampler", None) is None:
            return self
        loader = copy.copy(examples)
        sampler = _LongBatches(examples.batch_sampler, least, length=len(long_batch_numbers))
        # DataLoader refuses to set these attributes.
        vars(loader).update(batch_sampler=sampler, _iterator=None)
        return TrainingData(loader, count_all=True)

    def for_fit(self, span: Span, order: Iterator[Array]) -> tuple[dict[str, Any], list[Any]]:
        """Return the data arguments of `fit` for one span, and the callbacks that these arguments need.

        `order` is the result of the method `order`. Pass the same iterator for all spans of a task.
        """
        examples = self._examples
        if isinstance(examples, tuple):
            rows = _Rows(examples, order, span)
            return {"x": rows, "shuffle": False}, [keras.callbacks.LambdaCallback(on_epoch_end=rows.next_epoch)]
        if span.batches == self.size.batches:
            return {"x": examples, "shuffle": isinstance(examples, keras.utils.PyDataset)}, []

        # The span covers only a part of an epoch.
        if isinstance(examples, keras.utils.PyDataset):
            part: Any = _Selection(examples, [int(number) for (number,) in islice(order, span.batches)])
        elif is_tf_dataset(examples):
            part = examples.skip(span.start.batch).take(span.batches)
        else:
            # Skipping batches means loading them. A DataLoader that shuffles has no order to continue, so it skips
            # none.
            shuffles = "Random" in type(getattr(examples, "sampler", None)).__name__
            first = 0 if shuffles else span.start.batch
            part = _as_tuples(islice(examples, first, first + span.batches))
        return {"x": part, "shuffle": False}, []


def _as_tuples(batches: Iterable[Any]) -> Iterator[Any]:
    for batch in batches:
        yield tuple(batch) if isinstance(batch, list) else batch


class _Rows(keras.utils.PyDataset):
    """Serves arrays to `fit` in the batches that `TrainingTask.batches` draws."""

    def __init__(self, arrays: tuple[Any, ...], order: Iterator[Array], span: Span) -> None:
        super().__init__()
        self._arrays = arrays
        self._order = order
        self._last_epoch = span.start.epoch + span.epochs - 1
        self._rows = list(islice(order, span.batches))

    def next_epoch(self, epoch: int, logs: Any) -> None:
        """Draw the rows of the next epoch. This is not `on_epoch_end`, which `fit` also calls at other times."""
        if epoch < self._last_epoch:
            self._rows = list(islice(self._order, len(self._rows)))

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, number: int) -> Any:
        return keras.tree.map_structure(lambda array: _batch_of(array, self._rows[number]), self._arrays)


class _Selection(keras.utils.PyDataset):
    """Some batches of another PyDataset."""

    def __init__(self, source: Any, numbers: list[int]) -> None:
        super().__init__(source.workers, source.use_multiprocessing, source.max_queue_size)
        self._source = source
        self._numbers = numbers

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, number: int) -> Any:
        return self._source[self._numbers[number]]

    def on_epoch_begin(self) -> None:
        self._source.on_epoch_begin()

    def on_epoch_end(self) -> None:
        self._source.on_epoch_end()


@dataclass(frozen=True)
class _LongBatches:
    """A batch sampler for a DataLoader that yields only the batches of `sampler` with at least `least` indices.

    `length` is their number.
    """

    sampler: Iterable[Sized]
    least: int
    length: int

    def __len__(self) -> int:
        return self.length

    def __iter__(self) -> Iterator[Sized]:
        return (indices for indices in self.sampler if len(indices) >= self.least)


def _batch_of(array: Any, rows: Array) -> Any:
    """Return these rows of an array, with the dtype that `fit` gives to arrays."""
    if array is None:
        return None
    batch = array[rows]
    has_numeric_objects = batch.dtype == object and not isinstance(batch.flat[0], str | bytes)
    is_float = batch.dtype.kind == "f" or has_numeric_objects
    return batch.astype(np.dtype(keras.config.floatx()), copy=False) if is_float else batch
