"""Counts and iterates over the kinds of examples that Keras's `fit` and `evaluate` accept."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, NamedTuple

import keras
import numpy as np

from metisfl.faults import Warn
from metisfl_learner.adapters.common import batches_in_order
from metisfl_learner.checks.example_sets.counting import count_examples, given_count
from metisfl_learner.checks.example_sets.forms import (
    is_loader,
    is_torch,
)

type Examples = tuple[Any, ...] | Iterable[Any]
"""(x, y) or (x, y, sample_weight), each of arrays; or a tf.data.Dataset, a PyDataset or a DataLoader of PyTorch, with
batches of their own."""


_SAMPLED_BATCHES = 8


class Size(NamedTuple):
    """The size of a data set."""

    examples: int
    batches: int | None = None
    """The number of batches; None for arrays, whose batches depend on the task."""
    batch_sizes: tuple[int, ...] = ()
    is_counted: bool = True
    """False if most batches were not read, and are assumed to be like those that were."""


def arguments(examples: Examples, batch_size: int) -> Mapping[str, Any]:
    """Return the arguments of `evaluate` for these examples. `batch_size` is for arrays."""
    if not isinstance(examples, tuple):
        return {"x": examples}
    return {**dict(zip(("x", "y", "sample_weight"), examples, strict=False)), "batch_size": batch_size}


def size_of(name: str, examples: Examples, *, count_all: bool = False) -> Size:
    """Return the numbers of examples and batches. `name` is "train" or "test", for error messages.

    A data set is read completely only with `count_all`, or if its size cannot be inferred from a few batches. Raises
    ValueError if arrays differ in length, or if the data set is endless or can be read only once.
    """
    if isinstance(examples, tuple):
        lengths = {len(array) for array in keras.tree.flatten(examples) if array is not None} or {0}
        if len(lengths) != 1:
            numbers = ", ".join(map(str, sorted(lengths)))
            raise ValueError(f"the {name} arrays must have one length; they have {numbers}")
        return Size(lengths.pop())

    if isinstance(examples, Iterator):
        raise ValueError(f"the {name} data can be read only once: use a PyDataset instead of a generator")
    if is_tf_dataset(examples) and int(examples.cardinality()) == -1:  # type: ignore[attr-defined]
        raise ValueError(f"the {name} data set has no end: leave out its repeat(); training passes over it as asked")

    if not count_all and (sizes := _inferred_sizes(examples)):
        return Size(sum(sizes), len(sizes), tuple(sizes), is_counted=False)
    sizes = [_batch_size(batch) for batch in batches_of(examples)]
    return Size(sum(sizes), len(sizes), tuple(sizes))


def different_examples(examples: Any, per_epoch: int, warn: Warn) -> int:
    """Return the site's number of examples. It differs from those `per_epoch` if a sampler draws a fixed number."""
    has_sampler = is_loader(examples) and not is_torch(examples.dataset, "IterableDataset")
    if not has_sampler or examples.batch_sampler is None:
        return given_count(examples) or per_epoch
    count = count_examples(examples, warn)
    # Keras counts the rows of batches, of which a collate function can make several from one item.
    draws_each_once = examples.batch_size and len(examples.sampler) == count and given_count(examples) is None
    return per_epoch if draws_each_once else count


def _inferred_sizes(examples: Any) -> list[int]:
    """Return the sizes of all batches, if the data set has a length and a few batches confirm them; otherwise empty."""
    if isinstance(examples, keras.utils.PyDataset):
        return _sizes_of_py_dataset(examples)
    if is_tf_dataset(examples):
        planned_sizes = _sizes_of_tf_dataset(examples)
    elif getattr(examples, "batch_sampler", None) is not None and not is_torch(examples.dataset, "IterableDataset"):
        planned_sizes = [len(indices) for indices in examples.batch_sampler]
    else:
        return []

    if len(planned_sizes) <= _SAMPLED_BATCHES:
        return []
    # A function that collates or maps batches may change their size.
    first_sizes = [_batch_size(batch) for batch in islice(examples, _SAMPLED_BATCHES)]
    return planned_sizes if first_sizes == planned_sizes[:_SAMPLED_BATCHES] else []


def _sizes_of_py_dataset(dataset: Any) -> list[int]:
    """Infer the sizes of all batches from a sample of them.

    The result is empty if there are only a few batches, or if those before the last one differ in size.
    """
    if dataset.num_batches <= _SAMPLED_BATCHES:
        return []
    *full_sizes, last_size = map(_batch_size, _sampled_batches(dataset))
    if len(set(full_sizes)) != 1:
        return []
    return [full_sizes[0]] * (dataset.num_batches - 1) + [last_size]


def _sizes_of_tf_dataset(dataset: Any) -> list[int]:
    """Infer the sizes of all batches. The number of examples is the length of the data set to which `batch` was
    applied."""
    batches = int(dataset.cardinality())
    if batches <= _SAMPLED_BATCHES:  # An unknown length is negative.
        return []
    size = _batch_size(next(iter(dataset)))

    # Go back through the pipeline until the length changes, which is before `batch`.
    source = dataset
    while int(source.cardinality()) == batches and len(source._inputs()) == 1:
        (source,) = source._inputs()

    remaining_examples = int(source.cardinality()) - size * (batches - 1)
    # With drop_remainder, the source has up to one batch more.
    if not 0 < remaining_examples < 2 * size:
        return []
    return [size] * (batches - 1) + [min(remaining_examples, size)]


def _sampled_batches(examples: Any) -> Iterator[Any]:
    """Return a few batches. Those of a PyDataset are evenly spaced, and include the last one."""
    if not isinstance(examples, keras.utils.PyDataset):
        return islice(examples, _SAMPLED_BATCHES)
    numbers = np.linspace(0, examples.num_batches - 1, min(examples.num_batches, _SAMPLED_BATCHES))
    return (examples[round(number)] for number in numbers)


def _batch_size(batch: Any) -> int:
    return int(keras.tree.flatten(batch)[0].shape[0])


def is_tf_dataset(examples: Examples) -> bool:
    """Return whether this is a tf.data.Dataset. TensorFlow may not be installed."""
    return hasattr(examples, "cardinality")


def as_numpy(array: Any) -> Any:
    """Return an array, a table or a tensor as a NumPy array, without a copy where possible. None stays None."""
    if array is None:
        return None
    return keras.ops.convert_to_numpy(array) if keras.ops.is_tensor(array) else np.asarray(array)


def first_inputs(examples: Examples) -> Any:
    """Return a few examples without their targets, which show a model the shapes."""
    if isinstance(examples, tuple):
        return keras.tree.map_structure(lambda array: array[:1], examples[0])
    batch = next(iter(batches_of(examples)))
    return batch[0] if isinstance(batch, tuple | list) else batch


def targets(examples: Examples, *, of_all: bool = False) -> Iterator[Any]:
    """Yield the targets of arrays, or of a few batches of a data set, or `of_all` its batches.

    Nothing is yielded if the targets are not a single array, as for a model with several outputs.
    """
    read = batches_of if of_all else _sampled_batches
    for batch in [examples] if isinstance(examples, tuple) else read(examples):
        has_targets = isinstance(batch, tuple | list) and len(batch) > 1
        if has_targets and hasattr(batch[1], "shape"):
            yield as_numpy(batch[1])


def batches_of(examples: Any) -> Iterator[Any]:
    """Iterate over a data set that has batches of its own."""
    if isinstance(examples, keras.utils.PyDataset):
        return (examples[number] for number in range(examples.num_batches))
    return iter(examples)


def in_batches(examples: Examples, size: int) -> Iterator[Any]:
    """Yield all examples in batches, in their order. `size` is for arrays."""
    if not isinstance(examples, tuple):
        yield from batches_of(examples)
        return
    arrays = keras.tree.map_structure(as_numpy, tuple(part for part in examples if part is not None))
    for rows in batches_in_order(size_of("test", examples).examples, size):
        yield keras.tree.map_structure(lambda array, rows=rows: array[rows], arrays)
