"""Counts the different examples in a site's data, which are its weight in the mean, without importing a framework.

A DataLoader has the examples that its sampler can draw, however many draws an epoch has. PyTorch's samplers state which
those are. Any other sampler is copied and run, which reads no example.

A stream is read to find out whether its length counts examples or batches. If that remains open, the length is used.
Its batches are added up if it has a `batch_size`, or if a `DataLoader(stream, batch_size=None)` yields batches with a
label for each row, of which only the last is shorter. Other batches look like single sequences. A wrapper of a
DataLoader counts as that loader.
"""

import copy
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from contextlib import suppress
from itertools import islice, permutations, takewhile
from numbers import Integral, Number
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl_learner.checks.example_sets.forms import (
    batch_size,
    columns_of,
    fixed_random_numbers,
    has_data_sets,
    is_array,
    is_loader,
    is_stream,
    is_torch,
    shape_of,
)

_GIVE_NUMBER = "give the site's number of examples as an attribute of the data set or loader: data.site_examples = N"
_PASS_NUMBER = "if that is wrong, the site's weight is too. Pass a DataLoader, or the number of examples"
_DRAWS_PER_EXAMPLE = 30
"""After this many uniform draws for each example, it is practically certain that each was drawn twice."""
_MAX_DRAWS = 3_000_000
_NEARLY_ALL = 0.98
"""A random sampler that has drawn this share of a data set is taken to draw from all of it."""


class UnknownSelectionError(Exception):
    """It cannot be found out which examples a sampler draws from."""


def count_examples(data: Any, warn: Callable[[str, str], object] = lambda *_: None) -> int:
    """Count the different examples in a data set, a DataLoader, columns, or a dictionary of data sets.

    The attribute `site_examples` of the data, or of a loader's data set, takes precedence. `warn` is told if the result
    rests on an assumption. Raises TypeError if the number cannot be known, as for a stream without a length.
    """
    if (given := given_count(data)) is not None:
        return given
    if is_loader(data):
        return _count_in_loader(data, warn)
    if has_data_sets(data):
        return sum(count_examples(part, warn) for part in data.values())
    if is_stream(data):
        return _count_in_stream(data, data, warn)
    columns = columns_of(data)
    return shape_of(columns[0])[0] if columns else 0


def count_in_script(data: Any, warn: Callable[[str, str], object] = lambda *_: None) -> int:
    """Like `count_examples`, for data over which the user's own loop runs, so that a list may have whole batches."""
    sizes = list(takewhile(bool, map(_rows_of_batch, data))) if type(data) is list else []
    if not sizes or len(sizes) < len(data) or max(sizes) == 1:
        return count_examples(data, warn)

    # One example can look like a batch, such as a sequence with a target for each step.
    *full_sizes, last_size = sizes
    if len(set(full_sizes)) > 1 or last_size > sizes[0]:
        warn("ExamplesNotCounted", f"each item of the list counts as one example, but may be a batch; {_PASS_NUMBER}")
        return len(data)
    if last_size == sizes[0]:
        warn("ExamplesNotCounted", f"each item of the list counts as a batch, but may be one example; {_PASS_NUMBER}")
    return sum(sizes)


def _rows_of_batch(item: Any) -> int:
    """Return the common length of an item's arrays, or 0 if it does not look like a batch of inputs and targets."""
    columns = columns_of(tuple(item) if isinstance(item, list) else item)
    dimensions = [getattr(column, "ndim", 0) for column in columns]
    if len(columns) < 2 or min(dimensions) < 1 or max(dimensions) < 2:
        return 0
    lengths = {column.shape[0] for column in columns}
    return int(lengths.pop()) if len(lengths) == 1 else 0


def given_count(data: Any) -> int | None:
    """Return the number of examples that the user has given for `data`, if any. Raises TypeError."""
    given = getattr(data, "site_examples", None)
    if given is None:
        return given_count(data.dataset) if is_loader(data) else None
    if not isinstance(given, Integral) or int(given) < 0:
        raise TypeError("site_examples must be a whole number of at least 0")
    return int(given)


def _count_in_loader(loader: Any, warn: Callable[[str, str], object]) -> int:
    forms_batches = getattr(loader, "batch_sampler", True) is not None or is_torch(loader.sampler, "BatchSampler")
    if is_stream(loader.dataset):
        if forms_batches and isinstance(loader.dataset, Sized):
            return len(loader.dataset)
        return _count_in_stream(loader.dataset, loader, warn)
    try:
        indices = chosen_indices(loader)
    except UnknownSelectionError:
        doubt = "it is not known which examples the DataLoader's sampler draws from, so the site's weight may be wrong"
        warn("ExamplesNotCounted", f"{doubt}; {_GIVE_NUMBER}")
        return len(loader.dataset if isinstance(loader.dataset, Sized) else loader.sampler)

    items = len(loader.dataset if indices is None else indices)
    if forms_batches:
        return items
    # The items may be batches, whose sizes are only known after reading them all.
    with fixed_random_numbers():
        sizes = [_examples_in_item(item) for item in islice(loader, items + 1)]
    if set(sizes) == {1}:
        return items
    if len(sizes) == items:
        return sum(sizes)
    doubt = "the DataLoader does not draw each of its batches once, so the site's weight is estimated from their sizes"
    warn("ExamplesNotCounted", f"{doubt}; {_GIVE_NUMBER}")
    return items * sum(sizes) // max(1, len(sizes))


def _examples_in_item(item: Any) -> int:
    target = item[-1] if isinstance(item, tuple | list) else item
    return 1 if _is_scalar(target) else batch_size(item) or 1


def _is_scalar(value: Any) -> bool:
    return isinstance(value, Number) or getattr(value, "ndim", None) == 0


def _count_in_stream(stream: Any, items: Iterable[Any], warn: Callable[[str, str], object]) -> int:
    """Count the examples in a stream. `items` is the stream itself, or the DataLoader that reads it."""
    name = type(stream).__name__
    if not isinstance(stream, Sized):
        raise TypeError(f"the examples in {name} cannot be counted, because it has no length; {_GIVE_NUMBER}")
    # The stream may only be readable within the user's loop, and can then raise anything.
    with suppress(Exception), fixed_random_numbers():
        loaders = [value for value in getattr(stream, "__dict__", {}).values() if is_loader(value)]
        if len(loaders) == 1 and len(loaders[0]) == len(stream):  # The stream passes on that loader's batches.
            return count_examples(loaders[0], warn)
        if (count := _count_by_reading(stream, items)) is not None:
            return count
    doubt = f"the length of {name} is used as the site's weight, but it may count batches"
    warn("ExamplesNotCounted", f"{doubt}; {_GIVE_NUMBER}")
    return len(stream)


def _count_by_reading(stream: Any, items: Iterable[Any]) -> int | None:
    """Return the number of examples in a stream that has a length, or None if reading it does not settle that.

    A batch looks like one example whose target is a sequence. So a count that differs from the length is only trusted
    if the batches have the stream's `batch_size`, or if a DataLoader yields batches with a label for each row, of
    which only the last is shorter.
    """
    if _has_several_ranks():  # A rank reads only its own share.
        return None
    stated_size = getattr(stream, "batch_size", None)
    has_batches = isinstance(stated_size, Integral)
    # Reading an iterator would take its items from the training.
    if has_batches and isinstance(stream, Iterator):
        arrays = {id(value): value for value in columns_of(vars(stream)) if is_array(value)}
        items = copy.deepcopy(stream, arrays)
    elif iter(stream) is iter(stream):
        return None

    length = len(stream)
    loads_batches = is_loader(items)
    sizes = []
    examples = 0
    for item in islice(items, length + 1):
        parts = list(item.values()) if isinstance(item, Mapping) else item
        target = parts[-1] if isinstance(parts, tuple | list) else item
        if _is_list_of_examples(item):
            return None
        if _is_scalar(target) or isinstance(target, str):
            return None if has_batches or _has_common_rows(parts) else length
        sizes.append(batch_size(item) or len(target))
        examples += sizes[-1]
        loads_batches = loads_batches and _has_labelled_rows(parts)
        if examples > length and not (has_batches or loads_batches):
            return None

    if examples == length:
        return length
    if len(sizes) != length:
        return None
    if has_batches:
        return examples if max(sizes) == stated_size or length == 1 else None
    return examples if loads_batches and set(sizes[:-1]) == {max(sizes)} != {sizes[-1]} else None


def _is_list_of_examples(item: Any) -> bool:
    return isinstance(item, list) and len(item) > 1 and all(isinstance(part, str | Mapping) for part in item)


def _has_common_rows(parts: Any) -> bool:
    """Return whether an item has two arrays of one length, which are not both flat. A batch can have such arrays, and
    end with a number or a name."""
    shapes = [part.shape for part in parts if getattr(part, "ndim", 0)] if isinstance(parts, tuple | list) else []
    return any(a[0] == b[0] and len(a) > 1 for a, b in permutations(shapes, 2))


def _has_labelled_rows(parts: Any) -> bool:
    """Return whether an item starts with an array of several dimensions, and ends with a label for each of its rows."""
    if not isinstance(parts, tuple | list):
        return False
    inputs, targets = parts[0], parts[-1]
    return getattr(inputs, "ndim", 0) > 1 and getattr(targets, "shape", None) == (len(inputs),)


def chosen_indices(loader: Any) -> NDArray[np.int64] | None:
    """Return the different indices that a DataLoader draws from, or None for its whole data set.

    Raises UnknownSelectionError.
    """
    sampler = _innermost_sampler(loader)
    if _draws_like(sampler, "SubsetRandomSampler"):
        return _distinct(sampler.indices)
    if _draws_like(sampler, "WeightedRandomSampler"):
        return np.flatnonzero(sampler.weights.cpu().numpy())
    if _draws_like(sampler, "SequentialSampler") or _draws_like(sampler, "RandomSampler"):
        return None if sampler.data_source is loader.dataset else np.arange(len(sampler.data_source))
    try:
        if sampler is None or _has_several_ranks():  # A rank sees only its own share of the site's draws.
            return _distinct(sampler.indices) if hasattr(sampler, "indices") else None
        with fixed_random_numbers():
            return _drawn_indices(_copy_of(sampler, loader.dataset), len(loader.dataset))
    except Exception as error:  # The user's sampler can raise anything, and its keys need not be numbers.
        raise UnknownSelectionError from error


def _innermost_sampler(loader: Any) -> Any:
    """Return the sampler without the wrappers that form its batches, or divide them among ranks."""
    sampler = loader
    while True:
        of_lightning = getattr(getattr(sampler, "dataset", None), "_sampler", None)
        wrapped = (getattr(sampler, "batch_sampler", None), getattr(sampler, "sampler", None), of_lightning)
        inner = next((each for each in wrapped if isinstance(each, Iterable) and each is not sampler), None)
        if inner is None:
            return None if sampler is loader else sampler
        sampler = inner


def _draws_like(sampler: Any, kind: str) -> bool:
    return is_torch(sampler, kind) and type(sampler).__iter__.__module__.startswith(("torch.", "accelerate."))


def _has_several_ranks() -> bool:
    module = sys.modules.get("torch.distributed")
    return bool(module and module.is_available() and module.is_initialized() and module.get_world_size() > 1)


def _copy_of(sampler: Any, dataset: Any) -> Any:
    """Copy a sampler with its generator and its position, but without the data that it refers to."""
    shared = [value for value in getattr(sampler, "__dict__", {}).values() if is_torch(value, "Dataset")]
    return copy.deepcopy(sampler, {id(value): value for value in (dataset, *shared)})


def _distinct(indices: Any) -> NDArray[np.int64]:
    """Return the first occurrence of each index, in their order."""
    values = np.asarray(indices, np.int64)
    return values[np.sort(np.unique(values, return_index=True)[1])]


def _drawn_indices(sampler: Any, length: int) -> NDArray[np.int64] | None:
    """Run epochs of a sampler until it is clear which of `length` examples it draws from. None stands for all."""
    most_draws = max(2 * length, min(_DRAWS_PER_EXAMPLE * length, _MAX_DRAWS))
    first = _epoch_of(sampler, 0, length)
    draws = np.bincount(first, minlength=length)
    if draws.all():
        return None
    for epoch in range(1, most_draws // max(1, len(first)) + 2):
        indices = _epoch_of(sampler, epoch, length)
        if epoch == 1 and isinstance(sampler, Sized) and np.array_equal(np.unique(indices), np.unique(first)):
            return np.unique(first)
        np.add.at(draws, indices, 1)
        if np.count_nonzero(draws) >= _NEARLY_ALL * length:
            return None
    # If some examples were drawn only once, others have probably not been drawn yet.
    if (draws == 1).any():
        raise UnknownSelectionError
    return np.flatnonzero(draws)


def _epoch_of(sampler: Any, epoch: int, length: int) -> NDArray[np.int64]:
    """Return the indices that a sampler or batch sampler draws in an epoch, or the first ones if it may be endless."""
    # With a single rank, a DistributedSampler of several replicas selects the site's share of common data.
    if hasattr(sampler, "set_epoch") and getattr(sampler, "num_replicas", 1) == 1:
        sampler.set_epoch(epoch)
    indices: list[Any] = []
    stop = len(sampler) if hasattr(sampler, "__len__") else None
    for drawn in islice(sampler, stop):
        is_batch = drawn.ndim > 0 if is_array(drawn) else isinstance(drawn, list | range)
        indices.extend(map(int, drawn) if is_batch else [int(drawn)])
        if stop is None and len(indices) >= max(length, min(_DRAWS_PER_EXAMPLE * length, _MAX_DRAWS)):
            break
    return np.array(indices, np.int64)
