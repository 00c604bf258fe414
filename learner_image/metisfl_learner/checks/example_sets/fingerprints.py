"""Computes a 64-bit fingerprint for each example, without importing a framework.

Rows of arrays and tables are hashed, and `ImageFiles` has the hashes of its files. Reading all examples of any other
data set could take hours, so it is identified by its length and a few examples, and each example by its position.

The second method finds identical data sets and their subsets, but not a partial overlap between two separate data sets.
The sample is read twice with fixed seeds, so that random augmentation does not look like a change. If the two readings
differ, the data set gets no fingerprints.
"""

import math
import random
import sys
from collections.abc import Callable, Mapping
from datetime import date
from functools import partial
from pathlib import PurePath
from typing import Any

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_intdigest

from metisfl_learner.checks.example_sets.counting import chosen_indices, count_examples
from metisfl_learner.checks.example_sets.forms import (
    columns_of,
    fixed_random_numbers,
    has_data_sets,
    is_array,
    is_loader,
    is_stream,
    is_torch,
    shape_of,
)

type Fingerprints = NDArray[np.uint64]
PlainValue = str | bytes | int | float | date | PurePath | None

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
    if not is_loader(data) and is_stream(data):
        raise NoFingerprintsError("a stream has no example at a given position")
    if not is_loader(data) and count_examples(data) > _MAX_EXAMPLES:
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
    if isinstance(hashes := getattr(data, "content_hashes", None), np.ndarray):
        return hashes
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


def _fingerprints_of_columns(columns: list[Any]) -> Fingerprints:
    """Return a hash of each row of these columns. If they are too large or not dense, identify rows by position."""
    rows = shape_of(columns[0])[0]
    value_count = sum(math.prod(shape_of(column)) for column in columns)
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
