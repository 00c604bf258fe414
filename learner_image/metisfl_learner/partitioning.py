"""This module divides a data set among learners. The result is deterministic: every learner computes the same division,
and uses its own partition.

All functions return sorted indices into the data set. Random numbers come from `numpy.random.RandomState`, whose
streams never change between versions of NumPy (NEP 19), so that learners with different NumPy versions compute the same
partitions.

The module caches its most recent results, so a process that simulates thousands of learners partitions the data set
only once.
"""

import heapq
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl_learner.context.row_tally import note_division

Indices = NDArray[np.int64]

_DRAWS = 50
"""The most times that `dirichlet` draws its proportions again because a partition is too small."""

_CACHE_SIZE = 4
"""Number of divisions of each kind that are kept. A learner usually divides its training and its held-out examples."""


class PartitionError(ValueError):
    """Raised if the data set cannot be divided as requested."""


@dataclass(frozen=True)
class Split:
    """A data set divided into training examples and held-out examples."""

    train: Indices
    test: Indices


def held_out_split(labels: ArrayLike, fraction: float = 0.2, seed: int = 0) -> Split:
    """Hold out a stratified test set. Do this before partitioning, so that no learner trains on it.

    `labels` gives the class of each example. The test set has `round(fraction * len(labels))` examples. Each class
    contributes to the test set in proportion to its size, with the counts rounded by the largest remainder method.
    Raises PartitionError if the training set or the test set would be empty.
    """
    classes = _indices_by_value(_Values.of(labels, "labels"))
    total = sum(len(indices) for indices in classes)
    test_size = round(fraction * total)
    if not 0 < fraction < 1 or not 0 < test_size < total:
        raise PartitionError(f"a fraction of {fraction} of {total} examples leaves one side of the split empty")

    random = np.random.RandomState(seed)
    class_sizes = np.array([len(indices) for indices in classes], dtype=np.float64)
    test_sizes = _apportion(test_size, class_sizes)

    is_test = np.zeros(total, dtype=bool)
    for indices, size in zip(classes, test_sizes, strict=True):
        is_test[random.permutation(indices)[:size]] = True
    return Split(train=np.flatnonzero(~is_test), test=np.flatnonzero(is_test))


def iid(examples: int, index: int, count: int, seed: int = 0, weights: Sequence[float] | None = None) -> Indices:
    """Shuffle a data set, divide it into `count` partitions, and return partition `index`. All learners' data have the
    same distribution.

    `examples` is the size of the data set. By default, the partitions have equal sizes. For unequal sizes, pass one
    number for each partition as `weights`: with `weights=[2, 1]`, the first partition is twice as large as the second.
    Raises PartitionError if a partition would be empty.
    """
    _check_partition(index, count, examples)
    shares = np.ones(count) if weights is None else np.asarray(weights, dtype=np.float64)
    if shares.shape != (count,) or not np.all(np.isfinite(shares)) or np.any(shares <= 0):
        raise PartitionError(f"weights must be {count} positive numbers, one for each learner: {weights}")
    return _iid(examples, _Values.of(shares, "weights"), seed).partition(index)


def by_quantity(examples: int, index: int, count: int, alpha: float, seed: int = 0, minimum: int = 1) -> Indices:
    """Shuffle a data set, divide it into `count` partitions with sizes drawn from Dirichlet(alpha), and return
    partition `index`. All learners' data have the same distribution, but some learners have much more data than others.

    With a small `alpha`, the partitions' sizes differ a lot; with a large one, they are nearly equal (quantity skew in
    Li et al. 2022, arXiv 2102.02079). Every partition has at least `minimum` examples: a partition that would be
    smaller gets examples from the largest partitions. Raises PartitionError if there are fewer than count × minimum
    examples.
    """
    _check_partition(index, count, examples)
    _check_skew(alpha, examples, count, minimum)
    return _by_quantity(examples, count, float(alpha), seed, minimum).partition(index)


def by_column(column: ArrayLike, index: int, count: int) -> Indices:
    """Divide a data set into `count` partitions by a column, such as a site ID or a user ID, and return partition
    `index`. Examples with the same value belong to the same learner.

    `column` has one value for each example. Its distinct values are sorted, and divided among the learners in that
    order. For example, with the values "a", "b", "c" and "d" and `count=4`, learner 0 gets all examples with "a". With
    `count=2`, it gets all examples with "a" or "b". Raises PartitionError if there are fewer distinct values than
    learners.
    """
    groups = _indices_by_value(_Values.of(column, "column"))
    if len(groups) < count:
        raise PartitionError(f"column has {len(groups)} different values, too few for {count} learners")
    _check_partition(index, count, len(groups))
    start = len(groups) * index // count
    stop = len(groups) * (index + 1) // count
    note_division(sum(map(len, groups[start:stop])), sum(map(len, groups)), (index, count))
    return np.sort(np.concatenate(groups[start:stop]))


def dirichlet(labels: ArrayLike, index: int, count: int, alpha: float, seed: int = 0, minimum: int = 1) -> Indices:
    """Divide a data set into `count` partitions with skewed classes, and return partition `index`. Each class is
    divided in proportions drawn from Dirichlet(alpha).

    With a small `alpha`, each learner has few classes, and the partitions' sizes differ a lot. With a large `alpha`,
    the division approaches IID (Hsu, Qi and Brown 2019, arXiv 1909.06335; Yurochkin et al. 2019, arXiv 1905.12022). The
    proportions are drawn again until every partition has at least `minimum` examples. If repeated draws do not achieve
    this, examples are moved from the largest partitions to those that are too small. Raises PartitionError if there are
    fewer than count × minimum examples.
    """
    values = _Values.of(labels, "labels")
    _check_partition(index, count, values.array.size)
    _check_skew(alpha, values.array.size, count, minimum)
    return _dirichlet(values, count, float(alpha), seed, minimum).partition(index)


@dataclass(frozen=True)
class _Values:
    """An array with one value for each example, wrapped so that it can be a cache key.

    Arrays with equal values are equal keys.
    """

    content: Hashable
    name: str
    array: NDArray[Any] = field(compare=False)

    @classmethod
    def of(cls, values: ArrayLike, name: str) -> _Values:
        """Wrap `values`, which are called `name` in errors. Raises PartitionError unless they are a non-empty list."""
        array = np.asarray(values)
        if array.ndim != 1 or array.size == 0:
            raise PartitionError(f"{name} must be a list of one value an example, not an array of shape {array.shape}")
        if not array.dtype.hasobject:
            return cls((array.dtype, array.tobytes()), name, array)

        # The bytes of an array of objects are addresses, so the objects themselves are the key. If they can change, as
        # lists can, the key is a new object that equals no other key.
        objects = tuple(array.tolist())
        hashable = all(issubclass(kind, Hashable) for kind in set(map(type, objects)))
        return cls(objects if hashable else object(), name, array)


@dataclass(frozen=True)
class _Division:
    """All examples in the order of their partitions. Partition i is `examples[borders[i] : borders[i + 1]]`."""

    examples: Indices
    borders: Indices

    @classmethod
    def of(cls, examples: Indices, sizes: Indices) -> _Division:
        return cls(examples, np.concatenate(([0], np.cumsum(sizes))))

    def partition(self, index: int) -> Indices:
        own = self.examples[self.borders[index] : self.borders[index + 1]]
        note_division(len(own), len(self.examples), (index, len(self.borders) - 1))
        return np.sort(own)


@dataclass(frozen=True)
class _Draw:
    """One random division: for each class, its shuffled examples and how many each learner gets.

    `sizes` has the shape (classes, learners).
    """

    shuffled: list[Indices]
    sizes: Indices

    @property
    def smallest(self) -> int:
        """The number of examples in the smallest partition."""
        return int(self.sizes.sum(axis=0).min())


@lru_cache(_CACHE_SIZE)
def _iid(examples: int, shares: _Values, seed: int) -> _Division:
    return _random_division(np.random.RandomState(seed), examples, shares.array, minimum=1)


@lru_cache(_CACHE_SIZE)
def _by_quantity(examples: int, count: int, alpha: float, seed: int, minimum: int) -> _Division:
    random = np.random.RandomState(seed)
    return _random_division(random, examples, _proportions(random, count, alpha), minimum)


@lru_cache(_CACHE_SIZE)
def _dirichlet(labels: _Values, count: int, alpha: float, seed: int, minimum: int) -> _Division:
    """Return the division of all examples from which `dirichlet` takes one partition."""
    members = _indices_by_value(labels)
    random = np.random.RandomState(seed)

    # Draw until each partition is large enough, and keep the draw whose smallest partition is largest.
    best = _draw(random, members, count, alpha)
    for _ in range(_DRAWS):
        if best.smallest >= minimum:
            break
        best = max(best, _draw(random, members, count, alpha), key=lambda draw: draw.smallest)

    # Sort the examples by the partition that owns them.
    owners = np.concatenate([np.repeat(np.arange(count), sizes) for sizes in best.sizes])
    order = np.argsort(owners, kind="stable")
    examples = np.concatenate(best.shuffled)[order]
    owners = owners[order]

    # Fill the partitions that are still too small with the last examples of the largest ones.
    sizes = best.sizes.sum(axis=0)
    ends = np.cumsum(sizes)
    for giver, taker in _transfers(sizes, minimum):
        ends[giver] -= 1
        owners[ends[giver]] = taker
    return _Division.of(examples[np.argsort(owners, kind="stable")], np.bincount(owners, minlength=count))


def _draw(random: np.random.RandomState, members: list[Indices], count: int, alpha: float) -> _Draw:
    """Shuffle each class in `members`, and divide it among `count` learners in proportions from Dirichlet(alpha)."""
    shuffled = []
    sizes = []
    for indices in members:
        sizes.append(_apportion(len(indices), _proportions(random, count, alpha)))
        shuffled.append(random.permutation(indices))
    return _Draw(shuffled, np.array(sizes))


def _proportions(random: np.random.RandomState, count: int, alpha: float) -> NDArray[np.float64]:
    """Draw proportions from Dirichlet(alpha), except for a common factor."""
    # Drawn from a gamma distribution instead of dirichlet(), because for a tiny alpha all values may underflow to zero.
    gammas = random.standard_gamma(alpha, size=count)
    if gammas.sum() > 0:
        return gammas
    # One learner, chosen at random, gets everything.
    one_hot: NDArray[np.float64] = np.eye(count)[random.randint(count)]
    return one_hot


def _random_division(
    random: np.random.RandomState, examples: int, shares: NDArray[np.float64], minimum: int
) -> _Division:
    """Divide shuffled examples into partitions with sizes proportional to `shares`, but at least `minimum`."""
    sizes = _apportion(examples, shares)
    for giver, taker in _transfers(sizes.copy(), minimum):
        sizes[giver] -= 1
        sizes[taker] += 1
    return _Division.of(random.permutation(examples), sizes)


def _transfers(sizes: Indices, minimum: int) -> Iterator[tuple[int, int]]:
    """Yield (giver, taker) pairs of partitions, each of which moves one example, until all have at least `minimum`.

    The giver is always the partition that is then the largest, or the first of several such.
    """
    # The sizes are negated, because heapq keeps the smallest item first.
    largest = [(-size, index) for index, size in enumerate(sizes.tolist())]
    heapq.heapify(largest)
    for taker in np.flatnonzero(sizes < minimum).tolist():
        for _ in range(minimum - sizes[taker]):
            negative_size, giver = largest[0]
            heapq.heapreplace(largest, (negative_size + 1, giver))
            yield giver, taker


def _apportion(total: int, shares: NDArray[np.float64]) -> Indices:
    """Return integers proportional to `shares` with the sum `total` (largest remainder method)."""
    exact = total * shares / shares.sum()
    sizes: Indices = np.floor(exact).astype(np.int64)
    by_falling_remainder = np.argsort(sizes - exact, kind="stable")
    unassigned = total - sizes.sum()
    sizes[by_falling_remainder[:unassigned]] += 1
    return sizes


@lru_cache(_CACHE_SIZE)
def _indices_by_value(values: _Values) -> list[Indices]:
    """Return the indices of the examples with each distinct value, such as a class, sorted by that value."""
    try:
        _, classes, sizes = np.unique(values.array, return_inverse=True, return_counts=True)
    except TypeError as error:
        message = f"{values.name} has values that cannot be compared; are some missing? ({error})"
        raise PartitionError(message) from error
    return np.split(np.argsort(classes, kind="stable"), np.cumsum(sizes)[:-1])


def _check_skew(alpha: float, examples: int, count: int, minimum: int) -> None:
    if not np.isfinite(alpha) or alpha <= 0:
        raise PartitionError(f"alpha is {alpha}; it must be above 0")
    if minimum < 1 or examples < count * minimum:
        raise PartitionError(f"{examples} examples cannot give {count} learners at least {minimum} each")


def _check_partition(index: int, count: int, examples: int) -> None:
    if not 0 <= index < count:
        raise PartitionError(f"share {index} of {count} does not exist; shares count from 0")
    if examples < count:
        raise PartitionError(f"{examples} examples cannot be divided among {count} learners")
