"""Turns tensors, data sets and DataLoaders into batches."""

import copy
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from functools import partial
from itertools import chain, islice
from typing import Any, Protocol

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import (
    BatchSampler,
    ConcatDataset,
    DataLoader,
    Dataset,
    IterableDataset,
    RandomSampler,
    Sampler,
    SequentialSampler,
    Subset,
    SubsetRandomSampler,
    TensorDataset,
    WeightedRandomSampler,
    default_collate,
)

from metisfl.faults import Warn
from metisfl_learner.adapters.common import batches_in_order, class_labels
from metisfl_learner.checks.example_sets.counting import chosen_indices, count_examples
from metisfl_learner.checks.example_sets.description import TARGETS
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
    lists_targets,
)
from metisfl_learner.context.usage import Usage
from metisfl_learner.learner import Array, TrainingTask

type Examples = Dataset[Any] | DataLoader[Any] | tuple[Tensor, ...] | Mapping[str, Tensor]
"""A map-style data set, a DataLoader over one, or tensors of the same length: a dictionary of them, or a tuple with the
targets last."""


type Collate = Callable[[list[Any]], Any]
"""A function that merges examples into a batch, as in a DataLoader."""


class Batches(Protocol):
    """The examples of a learner, in batches as a DataLoader gives them."""

    examples: int

    @property
    def dataset(self) -> Dataset[Any]:
        """The data set that the examples come from."""
        ...

    @property
    def source(self) -> Any:
        """The DataLoader, the tuple of tensors, or else the data set."""
        ...

    def for_training(self, task: TrainingTask, done: int) -> Iterator[Any]:
        """Yield the batches of a training task.

        `done` is the number of batches that earlier tasks took. If the task is given in steps and the data have a fixed
        order, the batches continue from there. This reports progress, and so may raise TaskCancelled.
        """
        ...

    def for_evaluation(self, size: Callable[[], int]) -> Iterable[Any]:
        """Return batches with each example once. `size` gives the batch size for data that have none of their own."""
        ...

    def size(self, task: TrainingTask) -> int:
        """Return how many examples a batch of the task has; 1 if that is not known."""
        ...

    def an_epoch(self, task: TrainingTask) -> int:
        """Return how many batches an epoch has."""
        ...

    def passes(self, task: TrainingTask) -> float:
        """Return how many epochs the task takes, the last one perhaps in part."""
        ...

    def first(self) -> Any:
        """Return a batch of a few examples, to try the model with."""
        ...

    def pooled(self, sources: Sequence[Any], warn: Warn) -> Batches:
        """Return such batches of the examples of all `sources`. Raises TypeError and RuntimeError."""
        ...


def batches_of(name: str, examples: Examples | None, collate: Collate | None, warn: Warn) -> Batches:
    """Return the batches of the data with this `name`, "train" or "test". Raises TypeError and ValueError for data that
    cannot be used."""
    if examples is None:
        return DatasetBatches(Columns(name, (torch.empty(0),)))
    if isinstance(examples, DataLoader):
        return LoaderBatches(name, examples, warn)
    if isinstance(examples, TensorDataset):
        examples = examples.tensors
    if isinstance(examples, Mapping) and _are_data_sets(examples.values()):
        raise TypeError(f"the {name} data are several data sets, {', '.join(map(str, examples))}: pass one of them")
    if isinstance(examples, tuple | Mapping):
        return DatasetBatches(Columns(name, examples))
    if isinstance(examples, IterableDataset) or not hasattr(examples, "__len__"):
        raise TypeError(f"the {name} data set has no length; a map-style data set is needed")
    if hasattr(examples, "with_format") and examples.format["type"] is None:
        # A data set of Hugging Face, which would give lists of numbers.
        examples = examples.with_format("torch")
    return DatasetBatches(examples, collate)


def _are_data_sets(parts: Iterable[Any]) -> bool:
    return all(isinstance(part, Dataset) or hasattr(part, "with_format") for part in parts)


class Columns(Dataset[Any]):
    """Tensors of the same length, in a tuple or a dictionary. Takes a whole batch of indices at once."""

    def __init__(self, name: str, columns: tuple[Tensor, ...] | Mapping[str, Tensor]) -> None:
        self._names = list(columns) if isinstance(columns, Mapping) else None
        values = columns.values() if isinstance(columns, Mapping) else columns
        self.tensors = [torch.as_tensor(value) for value in values]
        lengths = [len(column) for column in self.tensors]
        if len(set(lengths)) != 1:
            raise ValueError(f"the {name} tensors must have one length; they have {', '.join(map(str, lengths))}")
        self._length = lengths[0]

    @property
    def targets(self) -> Tensor | None:
        """The column of targets: the last one of a tuple, or the one of a dictionary whose name is in TARGETS."""
        if self._names is None:
            return self.tensors[-1]
        return next((column for name, column in zip(self._names, self.tensors, strict=True) if name in TARGETS), None)

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, index: Any) -> Any:
        return self._example_of(tuple(column[index] for column in self.tensors))

    def batches_at(self, batches: Iterable[Array]) -> Iterator[Any]:
        """Yield the batch for each array of indices."""
        # For ordinary tensors, index_select gives the same result as indexing, in a third of the time.
        select = partial(torch.index_select, dim=0) if all(map(_is_ordinary, self.tensors)) else _indexed
        for batch in batches:
            index = torch.from_numpy(batch)
            yield self._example_of(tuple([select(column, index=index) for column in self.tensors]))

    def _example_of(self, values: tuple[Tensor, ...]) -> Any:
        return values if self._names is None else dict(zip(self._names, values, strict=True))


def _is_ordinary(column: Tensor) -> bool:
    is_dense = type(column) is Tensor and column.is_cpu and column.layout is torch.strided and column.is_contiguous()
    return is_dense and column.dtype in (torch.float32, torch.int64)


def _indexed(column: Tensor, index: Tensor) -> Tensor:
    return column[index]


class PooledDataset(ConcatDataset[Any]):
    """The training examples of several sites."""

    remembered: dict[int, Any] | None = None
    """If this is set, each example is read only once, so that a random augmentation does not change it again."""

    def __getitem__(self, index: int) -> Any:
        if self.remembered is None:
            return super().__getitem__(index)
        if index not in self.remembered:
            self.remembered[index] = super().__getitem__(index)
        return copy.deepcopy(self.remembered[index])  # A collate function may change it.


def first_column(dataset: Dataset[Any]) -> Tensor | None:
    """Return the inputs of a data set that consists of tensors; None for others."""
    return dataset.tensors[0] if type(dataset) in (Columns, TensorDataset) else None


class DatasetBatches:
    """Batches of `spec.training.batchSize` examples of a data set, which is shuffled in each epoch."""

    def __init__(self, dataset: Dataset[Any], collate: Collate | None = None) -> None:
        self.dataset = dataset
        self.source: Any = tuple(dataset.tensors) if isinstance(dataset, Columns) else dataset
        self._collate = collate
        self.examples: int = len(dataset)

    def for_training(self, task: TrainingTask, done: int) -> Iterator[Any]:
        return self._batches_at(task.batches(self.examples))

    def for_evaluation(self, size: Callable[[], int]) -> Iterable[Any]:
        return self._batches_or_singles_at(batches_in_order(self.examples, size()))

    def size(self, task: TrainingTask) -> int:
        return min(task.batch_size, self.examples)

    def an_epoch(self, task: TrainingTask) -> int:
        return task.epoch_batches(self.examples)

    def passes(self, task: TrainingTask) -> float:
        return task.passes(self.examples)

    def first(self) -> Any:
        return next(self._batches_or_singles_at(batches_in_order(min(self.examples, 2))))

    def pooled(self, sources: Sequence[Any], warn: Warn) -> Batches:
        if not isinstance(self.dataset, Columns):
            return DatasetBatches(PooledDataset(sources), self._collate)
        columns = tuple(map(torch.cat, zip(*sources, strict=True)))
        return DatasetBatches(Columns("train", self.dataset._example_of(columns)))

    def _batches_at(self, batches: Iterable[Array]) -> Iterator[Any]:
        if isinstance(self.dataset, Columns):
            return self.dataset.batches_at(batches)
        return iter(DataLoader(self.dataset, batch_sampler=_Indices(batches), collate_fn=self._collate))

    def _batches_or_singles_at(self, batches: Iterable[Array]) -> Iterator[Any]:
        """Yield the batches at these indices. Examples that cannot be stacked, such as scans of different sizes, come
        one at a time."""
        if isinstance(self.dataset, Columns):
            return self._batches_at(batches)
        collate = partial(_together_or_alone, self._collate or default_collate)
        return chain.from_iterable(DataLoader(self.dataset, batch_sampler=_Indices(batches), collate_fn=collate))


def _together_or_alone(collate: Collate, examples: list[Any]) -> list[Any]:
    """Return a list with one batch of all examples or, if they cannot be collated together, one batch for each."""
    try:
        return [collate(examples)]
    except RuntimeError, ValueError:
        return [collate([example]) for example in examples]


class LoaderBatches:
    """Takes batches from the user's DataLoader, with its own batch size, sampler, collate_fn and workers."""

    def __init__(self, name: str, loader: DataLoader[Any], warn: Warn) -> None:
        _require_lengths(name, loader)
        self.source = self._loader = loader
        self.dataset = loader.dataset
        self.examples = count_examples(loader, warn)
        if self.examples and not len(loader):
            raise ValueError(
                f"the {name} DataLoader gives no batch: it has drop_last, and {self.examples} examples are less than "
                f"its batch size of {loader.batch_size}"
            )

    def for_training(self, task: TrainingTask, done: int) -> Iterator[Any]:
        batches_per_epoch = self.an_epoch(task)
        start = done % batches_per_epoch if task.steps else 0
        total_batches = task.steps or task.epochs * batches_per_epoch
        for number, batch in enumerate(islice(self._endless(start, task.usage), total_batches)):
            task.report(number / total_batches)
            yield batch

    def pooled(self, sources: Sequence[Any], warn: Warn) -> Batches:
        samplers = (RandomSampler, SequentialSampler, SubsetRandomSampler)
        parts = []
        for loader in sources:
            if type(loader.sampler) not in samplers or not loader.batch_size:
                raise TypeError(
                    "each site's sampler only fits its own; use a DataLoader with batch_size and shuffle=True, and "
                    "balance classes with the same weights in each site's loss"
                )
            indices = chosen_indices(loader)
            parts.append(loader.dataset if indices is None else Subset(loader.dataset, indices.tolist()))
        options = {name: getattr(self._loader, name) for name in ("batch_size", "collate_fn", "drop_last")}
        return LoaderBatches("train", DataLoader(PooledDataset(parts), shuffle=True, **options), warn)

    def _endless(self, start: int, usage: Usage | None) -> Iterator[Any]:
        """Yield the loader's batches endlessly, without those that are too short for the site's policy. If all are too
        short, they are yielded, and the policy refuses the training."""
        batches = _from_batch(start, self._loader)
        min_rows = _min_batch_size(usage)
        while True:
            has_yielded = False
            allowed = batches if usage is None else _record_usage(batches, self.examples, usage, min_rows)
            for batch in allowed:
                has_yielded = True
                yield batch

            was_whole_pass = batches is self._loader
            if was_whole_pass and not has_yielded:
                if not min_rows:
                    raise ValueError("the train DataLoader gives no batch")
                min_rows = 0  # All batches are too short, so the next pass yields them.
            batches = self._loader

    def for_evaluation(self, size: Callable[[], int]) -> Iterable[Any]:
        return self._loader

    def size(self, task: TrainingTask) -> int:
        return max(self.known_sizes, default=1)

    @property
    def known_sizes(self) -> list[int]:
        """The loader's batch size, or nothing if its sampler does not give one."""
        size = getattr(self._loader.batch_sampler, "batch_size", None)
        return [] if size is None else [size]

    def an_epoch(self, task: TrainingTask) -> int:
        size = self.size(task)
        batches = len(self._loader)
        draws = len(_sampler_of(self._loader))
        last_size = draws - (batches - 1) * size
        # The last batch is skipped if it is the only one that is too short for the site's policy.
        is_only_last_short = 0 < last_size < _min_batch_size(task.usage) <= size
        if is_only_last_short and size < draws:
            return batches - 1
        return batches

    def passes(self, task: TrainingTask) -> float:
        total_batches = task.steps or task.epochs * self.an_epoch(task)
        return total_batches / self.an_epoch(task)

    def first(self) -> Any:
        return next(iter(self._loader))


def _min_batch_size(usage: Usage | None) -> int:
    """Return the smallest batch that the site's policy allows; 0 without a limit."""
    return 0 if usage is None else usage.min_batch_size


def _from_batch(start: int, loader: DataLoader[Any]) -> Iterable[Any]:
    """Return the loader's batches from number `start` to the end of the pass.

    A loader that shuffles has no order to continue, so it gives a whole pass.
    """
    if not start or isinstance(_sampler_of(loader), RandomSampler | SubsetRandomSampler | WeightedRandomSampler):
        return loader
    if (indices := _indices_of(loader)) is None:
        return islice(loader, start, None)
    # Skip indices, so that the examples before the start are not loaded.
    return _with_indices(loader, islice(indices, start, None))


def _record_usage(batches: Iterable[Any], examples: int, usage: Usage, least: int) -> Iterator[Any]:
    """Yield the batches of one pass that have at least `least` rows, and add each to `usage`."""
    for batch, rows, length in _with_rows(batches):
        size = batch_size(batch) if rows is None else len(rows)
        if rows is None:
            usage.add_next(size, examples)
        else:
            usage.add(rows, length)
        if 0 < size < least:
            usage.retract()
        else:
            yield batch


def _with_rows(loader: Any) -> Iterator[tuple[Any, Array | None, int]]:
    """Yield each batch with the indices of its distinct rows and the length of the data set.

    The indices are None if the loader does not reveal them. Duplicates are removed because a sampler may draw a row
    twice.
    """
    indices = _indices_of(loader)
    if indices is None or not isinstance(loader.dataset, Sized) or not getattr(loader, "in_order", True):
        yield from ((batch, None, 0) for batch in loader)
        return

    # Workers read ahead, so the indices of each batch wait in a queue until the batch arrives.
    pending: deque[Any] = deque()

    def recorded_indices() -> Iterator[Any]:
        for batch_indices in indices:
            pending.append(list(batch_indices))
            yield batch_indices

    for batch in _with_indices(loader, recorded_indices()):
        keys = pending.popleft()
        length = len(loader.dataset)
        are_rows = all(isinstance(key, int | np.integer) and 0 <= key < length for key in keys)
        rows = np.unique(np.array(keys, np.int64)) if are_rows else None
        yield batch, rows, length


def keeps_order(examples: Examples | None) -> bool:
    """Return whether an evaluation gets all examples in the order of their data set."""
    if not isinstance(examples, DataLoader):
        return True
    is_plain = type(_indices_of(examples)) is BatchSampler and getattr(examples, "in_order", True)
    return is_plain and type(_sampler_of(examples)) is SequentialSampler


def _indices_of(loader: Any) -> Iterable[Any] | None:
    """Return the indices of each batch; None unless the loader makes its batches from them in the usual way."""
    is_usual = isinstance(loader, DataLoader) and type(loader).__iter__ is DataLoader.__iter__
    return loader.batch_sampler if is_usual else None


def _with_indices(loader: DataLoader[Any], indices: Iterable[Any]) -> DataLoader[Any]:
    """Return a copy of the loader that makes its batches from these lists of indices."""
    changed = copy.copy(loader)
    # DataLoader refuses to set these attributes.
    vars(changed).update(batch_sampler=indices, persistent_workers=False)
    return changed


def _sampler_of(loader: DataLoader[Any]) -> Any:
    # A custom batch_sampler need not have a sampler; the loader's is then one over the whole data set.
    return getattr(loader.batch_sampler, "sampler", loader.sampler)


def _require_lengths(name: str, loader: DataLoader[Any]) -> None:
    """Raise TypeError unless it is known how many batches a pass over the loader has."""
    if isinstance(loader.dataset, IterableDataset):
        raise TypeError(f"the data set of the {name} DataLoader has no length; a map-style data set is needed")
    sampler = _sampler_of(loader)
    if not hasattr(sampler, "__len__"):
        raise TypeError(f"the sampler of the {name} DataLoader, {type(sampler).__name__}, has no length")


def tensors_in(batch: Any) -> Iterator[Tensor]:
    """Yield all tensors in a nested structure of dictionaries, tuples and lists."""
    if isinstance(batch, Tensor):
        yield batch
    elif isinstance(batch, Mapping | tuple | list):
        parts = batch.values() if isinstance(batch, Mapping) else batch
        for value in parts:
            yield from tensors_in(value)


def parts_of(batch: Any, size: int | None) -> list[Any]:
    """Divide a batch into parts of at most `size` examples. With None, the batch stays whole."""
    if size is None or (total := batch_size(batch)) <= size:
        return [batch]
    slices = [slice(start, start + size) for start in range(0, total, size)]
    if lists_targets(batch):
        return [tuple(column[rows] for column in batch) for rows in slices]
    return [_slice_rows(batch, rows) for rows in slices]


def _slice_rows(batch: Any, rows: slice) -> Any:
    if isinstance(batch, Mapping):
        return {name: _slice_rows(value, rows) for name, value in batch.items()}
    if isinstance(batch, tuple | list) and any(isinstance(value, Tensor | Mapping | tuple | list) for value in batch):
        return tuple(_slice_rows(value, rows) for value in batch)
    # Also a list of texts, one for each example.
    return None if batch is None else batch[rows]


def moved(batch: Any, device: torch.device) -> Any:
    """Return a batch with all its tensors on a device."""
    # On Apple's GPUs, such a copy may read memory that is free again (github.com/pytorch/pytorch/issues/189690).
    non_blocking = device.type not in ("cpu", "mps")
    return mapped(lambda value: value.to(device, non_blocking=non_blocking) if hasattr(value, "to") else value, batch)


def mapped(function: Callable[[Any], Any], batch: Any) -> Any:
    """Return a batch, or a model's outputs, with `function` applied to each value in dictionaries and tuples."""
    if isinstance(batch, Tensor):  # This is the usual case, and much faster to test than Mapping.
        return function(batch)
    if isinstance(batch, Mapping):
        return {name: mapped(function, value) for name, value in batch.items()}
    if isinstance(batch, tuple | list):
        return tuple(mapped(function, value) for value in batch)
    return function(batch)


def labels_of(dataset: Dataset[Any]) -> Array | None:
    """Return the class of each example, or None if that would require loading all examples.

    This works for tensors, lists of dictionaries, Hugging Face data sets, and data sets with `targets`, such as
    torchvision's.
    """
    if isinstance(dataset, Subset):
        labels = labels_of(dataset.dataset)
        return None if labels is None else labels[np.asarray(dataset.indices)]
    if isinstance(dataset, TensorDataset):
        dataset = Columns("train", dataset.tensors)
    targets = dataset.targets if isinstance(dataset, Columns) else _targets_of(dataset)
    return class_labels(targets.cpu() if isinstance(targets, Tensor) else targets)


def _targets_of(dataset: Any) -> Any:
    """Return the targets of a list of dictionaries, a Hugging Face data set, or a data set with `targets`.

    Returns None if there are none.
    """
    if isinstance(dataset, list) and dataset and isinstance(dataset[0], Mapping):
        name = next((name for name in TARGETS if name in dataset[0]), None)
        if name is None:
            return None
        return [example[name] for example in dataset]
    # Data sets of Hugging Face have columns.
    name = next((name for name in TARGETS if name in getattr(dataset, "column_names", ())), None)
    return getattr(dataset, "targets", None) if name is None else dataset[name][:]


class _Indices(Sampler[list[int]]):
    """Batches of indices in the form a DataLoader wants."""

    def __init__(self, batches: Iterable[Array]) -> None:
        self._iterable = batches

    def __iter__(self) -> Iterator[list[int]]:
        return (batch.tolist() for batch in self._iterable)
