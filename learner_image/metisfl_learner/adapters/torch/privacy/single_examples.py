"""Batches in which no example depends on another one.

A collate function may pad to the longest example, or mix examples. It therefore gets one example at a time, and only
results of the same form are joined.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import BatchSampler, DataLoader, RandomSampler, SequentialSampler, default_collate

from metisfl_learner.adapters.torch.batches import Collate, Columns, Examples


class Part(NamedTuple):
    """Some examples as a batch."""

    batch: Any
    rows: int | None
    """The number of examples, each of which is one row of every tensor. None for one example in any other form, such
    as several crops of a scan."""

    positions: Sequence[int]
    """Where its examples are among those that were asked for."""


class SingleExamples:
    """Examples by their indices. Of a DataLoader, only the data set and `collate_fn` are used."""

    def __init__(self, given: Examples | None, dataset: Any, collate: Collate | None) -> None:
        """Use `dataset`, which `batches_of` has made from the `given` examples.

        Raises ValueError if these are a DataLoader with its own sampler.
        """
        if isinstance(given, DataLoader):
            _require_plain(given)
            collate = given.collate_fn
        self._dataset = dataset
        self._collate = collate or default_collate

    def __len__(self) -> int:
        return len(self._dataset)

    def alone(self, index: int) -> Any:
        """Return one example as a batch. Random transformations of the data set happen here."""
        if isinstance(self._dataset, Columns):
            return self._dataset[torch.tensor([index])]
        return self._collate([self._dataset[index]])

    def spread(self, count: int) -> Iterator[Any]:
        """Return up to `count` examples for trials, each as a batch of one.

        They are drawn at random with a fixed seed, because the data set may be sorted.
        """
        indices = np.random.default_rng(0).choice(len(self), min(count, len(self)), replace=False)
        return map(self.alone, indices.tolist())

    def parts(self, indices: Sequence[int], size: int) -> Iterator[Part]:
        """Yield these examples in any order, at most `size` at a time."""
        if isinstance(self._dataset, Columns):
            for start in range(0, len(indices), size):
                rows = indices[start : start + size]
                yield Part(self._dataset[torch.tensor(rows)], len(rows), range(start, start + len(rows)))
        else:
            for positions, group in groups(map(self.alone, indices), size):
                batch = joined(group)
                row_count = None if _form(group[0]) is None else len(group)
                yield Part(batch, row_count, positions)


def groups(singles: Iterable[Any], size: int) -> Iterator[tuple[list[int], list[Any]]]:
    """Group single-example batches that have the same form, so that each group can be joined into one batch.

    Yields (positions in `singles`, batches) for groups of at most `size`. Incomplete groups come last, the largest
    first.
    """
    waiting: dict[Hashable, tuple[list[int], list[Any]]] = {}
    for position, single in enumerate(singles):
        if (form := _form(single)) is None:
            yield [position], [single]
            continue
        positions, group = waiting.setdefault(form, ([], []))
        positions.append(position)
        group.append(single)
        if len(group) == size:
            yield waiting.pop(form)
    yield from sorted(waiting.values(), key=lambda each: len(each[0]), reverse=True)


def joined(batches: Sequence[Any]) -> Any:
    """Join batches of the same form into one."""
    first = batches[0]
    if len(batches) == 1:
        return first
    if isinstance(first, Tensor):
        return torch.cat(list(batches))
    if isinstance(first, Mapping):
        columns = {}
        for name in first:
            columns[name] = joined([batch[name] for batch in batches])
        return columns
    if _is_one_value(first):
        return [value for (value,) in batches]
    return tuple(joined(column) for column in zip(*batches, strict=True))


def _form(single: Any) -> Hashable | None:
    """Return a value that is equal for batches that can be joined. It is None unless the example is one row of each
    tensor."""
    if isinstance(single, Tensor):
        is_row = single.layout is torch.strided and single.shape[:1] == (1,)
        return (single.shape, single.dtype, single.device) if is_row else None
    if isinstance(single, Mapping):
        names = tuple(single)
        values = list(single.values())
    elif isinstance(single, tuple | list):
        if _is_one_value(single):
            return str
        names = ()
        values = list(single)
    else:
        return None
    forms = tuple(map(_form, values))
    return None if None in forms else (names, forms)


def _is_one_value(column: Sequence[Any]) -> bool:
    """Return whether a column is one example's text. Collate functions put texts into a list, with one for each
    example."""
    return len(column) == 1 and isinstance(column[0], str | bytes)


def _require_plain(loader: DataLoader[Any]) -> None:
    """Raise ValueError unless the loader takes each example once, with PyTorch's default samplers."""
    sampler = loader.sampler
    is_sequential = type(sampler) is SequentialSampler
    is_shuffled = type(sampler) is RandomSampler and not sampler.replacement
    has_default_batches = type(loader.batch_sampler) is BatchSampler and loader.batch_size
    is_plain = (is_sequential or is_shuffled) and has_default_batches and len(sampler) == len(loader.dataset)
    if not is_plain:
        raise ValueError(
            "with differential privacy, the learner draws the batches itself, so the train DataLoader cannot have a "
            "sampler of its own: pass the data set, or a Subset of it"
        )
