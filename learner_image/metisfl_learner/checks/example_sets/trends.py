"""Recognises a sequence of examples after its values were scaled anew, or examples were added or removed.

Scaling changes all fingerprints, and so does one more file in a data set that is identified by its length. But neither
changes whether a value rises or falls from one example to the next. A *trend* is a hash of these directions for a few
consecutive examples. A new random split gives the examples other neighbours, and therefore has other trends.

Examples that were reordered, or replaced at both ends of a set, also have other trends, and so look like a new split.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_intdigest, xxh3_128_digest

from metisfl_learner.checks.example_sets.counting import chosen_indices, count_examples
from metisfl_learner.checks.example_sets.fingerprints import (
    Fingerprints,
    PlainValue,
    as_array,
    as_loader_reads,
)
from metisfl_learner.checks.example_sets.forms import (
    columns_of,
    fixed_random_numbers,
    has_data_sets,
    is_array,
    is_loader,
    is_torch,
)

_END_ROWS = 500
"""The number of rows that are read at each end of arrays."""
_END_EXAMPLES = 16
"""The number of examples that are read at each end of other data sets."""
_VALUES = 256
"""The number of values that stand for an array within an example."""
_DIRECTIONS = 32
"""A trend should have this many directions, so that trends are rarely equal by chance."""
_MIN_STEPS = 2
_MAX_STEPS = 6


def trends_of(data: Any) -> Fingerprints:
    """Return the trends at both ends of data that has fingerprints. Raises whatever the data set raises."""
    if has_data_sets(data):
        return trends_of(next(iter(data.values())))
    loader = data if is_loader(data) else None
    data, positions = _source_and_positions(data)
    if is_torch(data, "TensorDataset"):
        data = tuple(data.tensors)
    if isinstance(data, tuple | Mapping) or is_array(data):
        return _trends(partial(_row, columns_of(data)), positions, _END_ROWS)
    return as_loader_reads(partial(_trends_of_data_set, positions), data, loader)


def _source_and_positions(data: Any) -> tuple[Any, Sequence[int]]:
    """Return the data set that holds the examples of `data`, and their positions in it."""
    if not is_loader(data) and not is_torch(data, "Subset"):
        return data, range(count_examples(data))
    source, positions = _source_and_positions(data.dataset)
    indices = chosen_indices(data) if is_loader(data) else data.indices
    if indices is None:
        return source, positions
    return source, np.take(positions, np.asarray(indices, np.int64)).tolist()


def _row(columns: list[Any], row: int) -> list[Any]:
    return [column[row : row + 1] for column in columns]


def _trends_of_data_set(positions: Sequence[int], dataset: Any) -> Fingerprints:
    def read(position: int) -> Any:
        with fixed_random_numbers():
            return dataset[position]

    return _trends(read, positions, _END_EXAMPLES)


def _trends(read: Callable[[int], Any], positions: Sequence[int], at_each_end: int) -> Fingerprints:
    """Return the trends at both ends of `positions`: one hash for each window of consecutive examples."""
    if len(positions) > 2 * at_each_end:
        positions = [*positions[:at_each_end], *positions[-at_each_end:]]
    examples = [_sample_values(read(position)) for position in positions]
    directions = [_directions(*pair) for pair in pairwise(examples)]

    # The fewer values an example has, the more steps a window needs to have enough directions.
    width = max(1, min(map(len, examples)))
    needed_steps = math.ceil(_DIRECTIONS / width)
    steps = min(max(needed_steps, _MIN_STEPS), _MAX_STEPS)
    windows = (directions[start : start + steps] for start in range(len(directions) - steps + 1))
    return np.array([xxh3_64_intdigest(b"".join(window)) for window in windows], np.uint64)


def _directions(earlier: NDArray[np.float64], later: NDArray[np.float64]) -> bytes:
    """Return which values rise and which fall. Examples such as texts differ in length, so only their beginnings are
    compared."""
    length = min(len(earlier), len(later))
    rises = later[:length] > earlier[:length]
    falls = later[:length] < earlier[:length]
    return rises.tobytes() + falls.tobytes()


def _sample_values(value: Any) -> NDArray[np.float64]:
    """Return a sample of an example's values as one vector. A text is represented by the bytes of its hash."""
    if isinstance(value, int | float):
        return np.array([value], np.float64)
    if isinstance(value, PlainValue):
        return np.array(list(xxh3_128_digest(repr(value).encode())), np.float64)
    if isinstance(value, Mapping):
        return _sample_values([value[key] for key in sorted(value, key=str)])
    if isinstance(value, tuple | list):
        return np.concatenate([np.empty(0), *map(_sample_values, value[:_VALUES])])
    array = as_array(value).reshape(-1)
    if array.size > _VALUES:
        array = array[np.linspace(0, array.size - 1, _VALUES).astype(np.int64)]
    return array.astype(np.float64) if array.dtype.kind in "biuf" else _sample_values(array.tolist())
