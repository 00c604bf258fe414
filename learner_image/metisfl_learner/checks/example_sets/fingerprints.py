"""Computes a 64-bit fingerprint for each example, without importing a framework.

Rows of arrays and tables are hashed. Reading all examples of any other data set could take hours, so such a data set is
identified by its length and a few examples, and each example by its position in it.

The second method finds identical data sets and their subsets, but not a partial overlap between two separate data sets.
The sample is read twice with fixed seeds, so that random augmentation does not look like a change. If the two readings
differ, the data set gets no fingerprints.
"""

from __future__ import annotations

import math
import random
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from datetime import date
from functools import partial
from pathlib import PurePath
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_intdigest

Fingerprints: TypeAlias = NDArray[np.uint64]
PlainValue: TypeAlias = str | bytes | int | float | date | PurePath | None

_MAX_EXAMPLES = 5_000_000
_MAX_HASHED_ROWS = 200_000
_MAX_HASHED_VALUES = 200_000_000
_MAX_HASHED_OBJECTS = 5_000_000
_SAMPLED_EXAMPLES = 8
_MAX_SAMPLED_PARTS = 8
"""The largest number of data sets in a concatenation that are sampled one by one.

With more, the concatenation is sampled as a whole.
"""
_WORKER_SECONDS = 300


class NoFingerprintsError(Exception):
    """No fingerprints can be computed that would identify these examples again."""


def is_torch(data: Any, kind: str) -> bool:
    """Return whether `data` is an instance of the class `kind` of torch.utils.data."""
    module = sys.modules.get("torch.utils.data")
    return module is not None and isinstance(data, getattr(module, kind))


def chosen_indices(loader: Any) -> Any:
    """Return the part of its data set to which a DataLoader's sampler is limited, as by SubsetRandomSampler, or else
    None."""
    sampler = getattr(getattr(loader, "batch_sampler", None), "sampler", loader.sampler)
    # Lightning wraps the sampler if there are several ranks.
    sampler = getattr(getattr(sampler, "dataset", None), "_sampler", sampler)
    return getattr(sampler, "indices", None)


def count_examples(data: Any) -> int:
    """Count the examples in a data set, a DataLoader, columns, or a dictionary of data sets. Raises TypeError."""
    if is_loader(data):
        indices = chosen_indices(data)
        return len(data.dataset if indices is None else indices)
    if has_data_sets(data):
        return sum(map(count_examples, data.values()))
    columns = columns_of(data)
    return _shape(columns[0])[0] if columns else 0


def fingerprints_of(data: Any) -> Fingerprints:
    """Return one value for each example that `count_examples` counts.

    Raises NoFingerprintsError, and whatever the data set raises.
    """
    return _fingerprints(data, loader=None, known={})


def _fingerprints(data: Any, loader: Any, known: dict[int, Fingerprints]) -> Fingerprints:
    """Return the fingerprints of `data`, which the DataLoader `loader` reads. `known` caches them by the id of a data
    set, which several parts may share."""
    if id(data) not in known:
        known[id(data)] = _new_fingerprints(data, loader, known)
    return known[id(data)]


def _new_fingerprints(data: Any, loader: Any, known: dict[int, Fingerprints]) -> Fingerprints:
    """Compute the fingerprints of `data` in the way that suits its type. The arguments are as in `_fingerprints`."""
    if count_examples(data) > _MAX_EXAMPLES:
        raise NoFingerprintsError("there are too many examples")
    if is_loader(data):
        whole = _fingerprints(data.dataset, data, known)
        indices = chosen_indices(data)
        return whole if indices is None else whole.take(np.asarray(indices, np.int64))
    if is_torch(data, "Subset"):
        return _fingerprints(data.dataset, loader, known).take(np.asarray(data.indices, np.int64))
    if is_torch(data, "ConcatDataset") and len(_sampled_parts(data)) <= _MAX_SAMPLED_PARTS:
        return np.concatenate([_fingerprints(part, loader, known) for part in data.datasets])
    if has_data_sets(data):
        return np.concatenate([_fingerprints(part, loader, known) for part in data.values()])
    if is_torch(data, "TensorDataset"):
        return _fingerprints_of_columns(list(data.tensors))
    if isinstance(data, tuple | Mapping) or is_array(data):
        return _fingerprints_of_columns(columns_of(data))
    return as_loader_reads(_fingerprints_of_data_set, data, loader)


def _sampled_parts(data: Any) -> set[int]:
    """Return the ids of the data sets within `data` that are identified by reading some of their examples."""
    if is_torch(data, "Subset"):
        return _sampled_parts(data.dataset)
    if is_torch(data, "ConcatDataset"):
        return set().union(*map(_sampled_parts, data.datasets))
    return set() if is_torch(data, "TensorDataset") else {id(data)}


def is_loader(data: Any) -> bool:
    return hasattr(data, "dataset") and hasattr(data, "sampler")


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


def _shape(column: Any) -> tuple[int, ...]:
    return tuple(column.shape) if is_array(column) else (len(column),)


def _fingerprints_of_columns(columns: list[Any]) -> Fingerprints:
    """Return a hash of each row of these columns. If they are too large or not dense, identify rows by position."""
    rows = _shape(columns[0])[0]
    value_count = sum(math.prod(_shape(column)) for column in columns)
    are_dense = all(hasattr(column, "__array__") for column in columns)
    are_small_enough = rows <= _MAX_HASHED_ROWS and value_count <= _MAX_HASHED_VALUES
    if are_dense and are_small_enough:
        arrays = [_without_objects(as_array(column)) for column in columns]
        if not any(array.dtype.hasobject for array in arrays):
            return np.fromiter(map(_hash_row, zip(*arrays, strict=True)), np.uint64, rows)
    return _fingerprints_by_position(lambda row: [column[row : row + 1] for column in columns], rows)


def _without_objects(array: NDArray[Any]) -> NDArray[Any]:
    """Replace each row of Python objects by its hash, unless they are too many or not plain values.

    A data frame becomes such an array as soon as it has a column of booleans or text beside its numbers.
    """
    if not array.dtype.hasobject or array.size > _MAX_HASHED_OBJECTS:
        return array
    if not all(issubclass(kind, PlainValue | np.generic) for kind in set(map(type, array.flat))):
        return array
    return np.array([xxh3_64_intdigest(repr(row).encode()) for row in array.tolist()], np.uint64)


def _hash_row(row: tuple[Any, ...]) -> int:
    return xxh3_64_intdigest(b"".join([part.tobytes() for part in row]))


def _fingerprints_of_data_set(dataset: Any) -> Fingerprints:
    return _fingerprints_by_position(dataset.__getitem__, len(dataset))


def as_loader_reads(describe: Callable[[Any], Fingerprints], dataset: Any, loader: Any) -> Fingerprints:
    """Call `describe(dataset)`, in a worker if `loader` has workers.

    A data set may open a file when it is first read. If this process did that, all workers would share the file.
    """
    if loader is None or not loader.num_workers:
        return describe(dataset)
    torch = sys.modules["torch"]
    (outcome,) = torch.utils.data.DataLoader(
        [dataset],
        batch_size=None,
        collate_fn=partial(_result_or_error, describe),
        num_workers=1,
        timeout=_WORKER_SECONDS,
        multiprocessing_context=loader.multiprocessing_context,
        generator=torch.Generator(),
    )
    if isinstance(outcome, NoFingerprintsError):
        raise outcome
    return np.asarray(outcome)


def _result_or_error(describe: Callable[[Any], Fingerprints], dataset: Any) -> Fingerprints | NoFingerprintsError:
    """Return an error instead of raising it, so that the loader reaches its end and stops its worker.

    Otherwise the garbage collector would stop the worker, which can hang with the fork server of Python 3.14.
    """
    try:
        return describe(dataset)
    except Exception as error:  # noqa: BLE001 - the user's data set can raise anything
        return NoFingerprintsError(str(error))


def _fingerprints_by_position(read: Callable[[int], Any], count: int) -> Fingerprints:
    """Return fingerprints for `count` examples without reading them all: each one's position plus a hash of a sample.

    Raises NoFingerprintsError if the sampled examples are all equal, or differ when they are read again.
    """

    def sample() -> list[int]:
        positions = random.Random(0).sample(range(count), min(count, _SAMPLED_EXAMPLES))
        with fixed_random_numbers():
            return [_hash_value(read(position)) for position in positions]

    hashes = sample()
    if len(set(hashes)) < 2:
        raise NoFingerprintsError("the examples that were read are all equal")
    if sample() != hashes:
        raise NoFingerprintsError("the examples differ each time that they are read")
    return np.arange(count, dtype=np.uint64) + np.uint64(_hash_value([count, *hashes]))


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


def _hash_value(value: Any) -> int:
    """Return a 64-bit hash of a plain value, an array, or a nested container of these.

    Raises NoFingerprintsError for any other object.
    """
    if isinstance(value, PlainValue):
        return xxh3_64_intdigest(repr(value).encode())
    if isinstance(value, Mapping):
        return _hash_value([value[key] for key in sorted(value, key=str)])
    if isinstance(value, tuple | list):
        return _hash_value(np.array([_hash_value(part) for part in value], np.uint64))
    array = as_array(value)
    if not array.dtype.hasobject:
        return xxh3_64_intdigest(array.tobytes())
    if not array.ndim:
        raise NoFingerprintsError(f"an example contains a {type(value).__name__}")
    return _hash_value(array.tolist())


def as_array(value: Any) -> NDArray[Any]:
    """Convert a tensor, a sparse matrix or an array-like value to a dense NumPy array."""
    if hasattr(value, "detach"):
        value = value.detach().cpu()
        if "bfloat16" in str(value.dtype):
            value = value.float()
        return np.asarray(value.numpy())
    return np.asarray(value.toarray() if hasattr(value, "toarray") else value)
