"""Recognises the forms of data sets and batches, without importing a framework."""

import random
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sized
from contextlib import ExitStack, contextmanager
from typing import Any

import numpy as np

_BOX_COLUMNS = 5
"""A table with the boxes of several images has at least the index of the image, and four coordinates."""


def is_torch(data: Any, kind: str) -> bool:
    """Return whether `data` is an instance of the class `kind` of torch.utils.data."""
    module = sys.modules.get("torch.utils.data")
    return module is not None and isinstance(data, getattr(module, kind))


def is_loader(data: Any) -> bool:
    return hasattr(data, "dataset") and hasattr(data, "sampler")


def is_stream(data: Any) -> bool:
    """Return whether the items of `data` can only be read in order."""
    is_container = hasattr(data, "__getitem__") or isinstance(data, Collection)
    return is_torch(data, "IterableDataset") or (isinstance(data, Iterable) and not is_container)


def is_array(data: Any) -> bool:
    return hasattr(data, "ndim")


def has_data_sets(data: Any) -> bool:
    """Return whether `data` is a dictionary of data sets, as opposed to a dictionary of arrays."""
    return isinstance(data, Mapping) and not any(map(is_array, columns_of(data)))


def columns_of(data: Any) -> list[Any]:
    """Flatten nested tuples and dictionaries into a list of their values, leaving out None."""
    if isinstance(data, Mapping):
        data = tuple(data.values())
    if isinstance(data, tuple):
        return [column for part in data for column in columns_of(part)]
    return [] if data is None else [data]


def shape_of(column: Any) -> tuple[int, ...]:
    return tuple(column.shape) if is_array(column) else (len(column),)


@contextmanager
def fixed_random_numbers() -> Iterator[None]:
    """Make random augmentation repeatable. Afterwards, the global generators continue where they were."""
    with ExitStack() as restore:
        restore.callback(random.setstate, random.getstate())
        restore.callback(np.random.set_state, np.random.get_state())
        random.seed(0)
        np.random.seed(0)
        if torch := sys.modules.get("torch"):
            restore.callback(torch.set_rng_state, torch.get_rng_state())
            torch.default_generator.manual_seed(0)
        yield


def batch_size(batch: Any) -> int:
    """Return the number of examples in a batch of torch tensors, or 0 if its form is unknown.

    This is the length of a dictionary's first tensor, or of a tuple's last one, which holds the targets. A detector's
    targets have a row for each box, so its images are counted instead.
    """
    if _is_tensor(batch):
        return batch.size(0) if batch.ndim else 0
    if isinstance(batch, Mapping):
        return _first_size(batch.values())
    if not isinstance(batch, tuple | list) or not batch:
        return 0
    if lists_targets(batch) or _has_table_of_boxes(batch):
        return len(batch[0])
    return _first_size(reversed(batch))


def lists_targets(batch: Any) -> bool:
    """Return whether a batch ends with a list that has an entry for each example, such as the boxes of each image."""
    if not (isinstance(batch, tuple | list) and len(batch) > 1 and isinstance(batch[-1], tuple | list)):
        return False
    inputs, *_, targets = batch
    if isinstance(inputs, Mapping) or not isinstance(inputs, Sized) or len(inputs) != len(targets):
        return False
    # The stacked tensors of a model with several inputs and outputs all have the same length.
    are_stacked = all(map(_is_tensor, targets)) and set(map(batch_size, targets)) == {batch_size(inputs)}
    return not are_stacked and len(set(map(type, targets))) == 1


def _has_table_of_boxes(batch: Any) -> bool:
    images, boxes = batch[0], batch[-1]
    return getattr(images, "ndim", 0) == 4 and getattr(boxes, "ndim", 0) == 2 and boxes.shape[1] >= _BOX_COLUMNS


def _first_size(parts: Iterable[Any]) -> int:
    """Return the first batch size among `parts` that is known, or 0 if none is."""
    return next(filter(None, map(batch_size, parts)), 0)


def _is_tensor(value: Any) -> bool:
    return is_array(value) and hasattr(value, "detach")
