"""Divides a data set among learners. The result is deterministic: every learner computes the same division, and uses
its own partition.

All functions return sorted indices into the data set. Random numbers come from `numpy.random.RandomState`, whose
streams never change between versions of NumPy (NEP 19), so that learners with different versions agree.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import ArrayLike, NDArray

Indices = NDArray[np.int64]

_DRAWS = 50


class PartitionError(ValueError):
    """The data set cannot be divided in this way."""


@dataclass(frozen=True)
class Split:
    """A data set divided into training examples and held-out examples."""

    train: Indices
    test: Indices


def held_out_split(labels: ArrayLike, fraction: float = 0.2, seed: int = 0) -> Split:
    """Hold out a stratified test set. Do this before partitioning, so that no learner trains on it.

    `labels`: the class of each example. The test set has round(fraction × examples) examples. Each class has its
    proportional share, rounded up or down (largest remainder method). Raises PartitionError if one side would be empty.
    """
    members = _members(labels)
    total = sum(len(m) for m in members)
    wanted = round(fraction * total)
    if not 0 < fraction < 1 or not 0 < wanted < total:
        raise PartitionError(f"a fraction of {fraction} of {total} examples leaves one side of the split empty")
    random = np.random.RandomState(seed)
    sizes = _apportion(wanted, np.array([len(m) for m in members], dtype=np.float64))
    test = np.concatenate([random.permutation(m)[:size] for m, size in zip(members, sizes, strict=True)])
    mask = np.zeros(total, dtype=bool)
    mask[test] = True
    return Split(train=np.flatnonzero(~mask), test=np.flatnonzero(mask))


def iid(examples: int, index: int, count: int, seed: int = 0, weights: Sequence[float] | None = None) -> Indices:
    """Partition `index` of `count` of a shuffled data set: all learners' data have the same distribution.

    Partitions have equal sizes, or sizes proportional to `weights`, one for each learner. Raises PartitionError if a
    partition would be empty.
    """
    _check_partition(index, count, examples)
    shares = np.ones(count) if weights is None else np.asarray(weights, dtype=np.float64)
    if shares.shape != (count,) or not np.all(np.isfinite(shares)) or np.any(shares <= 0):
        raise PartitionError(f"weights must be {count} positive numbers, one a learner: {weights}")
    return _shuffled(np.random.RandomState(seed), examples, index, shares, minimum=1)


def by_quantity(examples: int, index: int, count: int, alpha: float, seed: int = 0, minimum: int = 1) -> Indices:
    """Partition `index` of `count` of a shuffled data set, with sizes drawn from Dirichlet(alpha): all learners' data
    have the same distribution, but some learners have much more data than others.

    With a small `alpha`, sizes differ a lot; with a large one, they are nearly equal (quantity skew in Li et al. 2022,
    arXiv 2102.02079). Every partition has at least `minimum` examples, which are taken from the largest ones if
    necessary. Raises PartitionError if there are fewer than count × minimum examples.
    """
    _check_partition(index, count, examples)
    _check_skew(alpha, examples, count, minimum)
    random = np.random.RandomState(seed)
    return _shuffled(random, examples, index, _proportions(random, count, alpha), minimum)


def by_column(column: ArrayLike, index: int, count: int) -> Indices:
    """Partition `index` of `count` by a column of the data, such as the site or the writer: examples with the same
    value belong to the same learner.

    `column`: the value of each example. If there are as many values as learners, learner i gets value i in sorted
    order. If there are more, each learner gets several consecutive ones. Raises PartitionError if there are fewer.
    """
    members = _members(column, "column")
    if len(members) < count:
        raise PartitionError(f"column has {len(members)} different values, too few for {count} learners")
    _check_partition(index, count, len(members))
    first, last = len(members) * index // count, len(members) * (index + 1) // count
    return np.sort(np.concatenate(members[first:last]))


def dirichlet(labels: ArrayLike, index: int, count: int, alpha: float, seed: int = 0, minimum: int = 1) -> Indices:
    """Partition `index` of `count` with skewed classes: each class is divided in proportions drawn from
    Dirichlet(alpha).

    With a small `alpha`, each learner has few classes, and sizes differ a lot; a large one approaches IID (Hsu, Qi and
    Brown 2019, arXiv 1909.06335; Yurochkin et al. 2019, arXiv 1905.12022). The proportions are drawn again until every
    partition has at least `minimum` examples. If that does not succeed, examples are taken from the largest partitions.
    Raises PartitionError if there are fewer than count × minimum examples.
    """
    members = _members(labels)
    total = sum(len(m) for m in members)
    _check_partition(index, count, total)
    _check_skew(alpha, total, count, minimum)
    random = np.random.RandomState(seed)
    best = _draw(random, members, count, alpha)
    for _ in range(_DRAWS):
        if min(map(len, best)) >= minimum:
            break
        best = max(best, _draw(random, members, count, alpha), key=lambda shares: min(map(len, shares)))
    return np.sort(_levelled(best, minimum)[index])


def _draw(random: np.random.RandomState, members: list[Indices], count: int, alpha: float) -> list[Indices]:
    shares: list[list[Indices]] = [[] for _ in range(count)]
    for indices in members:
        sizes = _apportion(len(indices), _proportions(random, count, alpha))
        for share, part in zip(shares, np.split(random.permutation(indices), np.cumsum(sizes)[:-1]), strict=True):
            share.append(part)
    return [np.concatenate(share) for share in shares]


def _proportions(random: np.random.RandomState, count: int, alpha: float) -> NDArray[np.float64]:
    """Dirichlet(alpha), except for a common factor."""
    # Drawn from a gamma distribution instead of dirichlet(), because for a tiny alpha all values may underflow to zero.
    gammas = random.standard_gamma(alpha, size=count)
    return gammas if gammas.sum() > 0 else np.eye(count)[random.randint(count)]


def _shuffled(
    random: np.random.RandomState, examples: int, index: int, shares: NDArray[np.float64], minimum: int
) -> Indices:
    """Share `index` of a shuffled data set, in sizes proportional to `shares`."""
    sizes = _at_least(_apportion(examples, shares), minimum)
    ends = np.cumsum(sizes)
    return np.sort(random.permutation(examples)[ends[index] - sizes[index] : ends[index]])


def _levelled(shares: list[Indices], minimum: int) -> list[Indices]:
    """Partitions with at least `minimum` examples. Missing examples are taken from the largest partition."""
    shares = list(shares)
    for index in range(len(shares)):
        while len(shares[index]) < minimum:
            largest = max(range(len(shares)), key=lambda other: len(shares[other]))
            shares[index] = np.append(shares[index], shares[largest][-1])
            shares[largest] = shares[largest][:-1]
    return shares


def _apportion(total: int, shares: NDArray[np.float64]) -> Indices:
    """Integers proportional to `shares` with the sum `total` (largest remainder method)."""
    exact = total * shares / shares.sum()
    sizes: Indices = np.floor(exact).astype(np.int64)
    rest = np.argsort(sizes - exact, kind="stable")[: total - sizes.sum()]
    sizes[rest] += 1
    return sizes


def _at_least(sizes: Indices, minimum: int) -> Indices:
    sizes = sizes.copy()
    while sizes.min() < minimum:
        sizes[sizes.argmax()] -= 1
        sizes[sizes.argmin()] += 1
    return sizes


def _members(values: ArrayLike, name: str = "labels") -> list[Indices]:
    """The examples of each value, such as a class, in the order of the values."""
    array = np.asarray(values)
    if array.ndim != 1 or array.size == 0:
        raise PartitionError(f"{name} must be a list of one value an example, not an array of shape {array.shape}")
    try:
        _, classes, sizes = np.unique(array, return_inverse=True, return_counts=True)
    except TypeError as error:
        raise PartitionError(f"{name} has values that cannot be compared; are some missing? ({error})") from error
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
