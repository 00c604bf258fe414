"""The trees as part of a question, and how the controller grows them from the total of histograms."""

import math
from dataclasses import dataclass, fields
from functools import partial
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Question
from metisfl_analyses.built_in import Floats

_PENALTY = 1.0
_MIN_HESSIAN = 1.0
_MIN_GAIN = 1e-6
"""XGBoost's defaults: lambda, min_child_weight, and the gain below which it does not split."""


@dataclass(frozen=True)
class SplitRule:
    """What the rules on disclosure require of each split."""

    min_count: int
    tied: NDArray[np.bool_]
    """A mask of the features whose missing values always go to the same side as the majority of the rows."""


@dataclass(frozen=True)
class Forest:
    """The trees, as arrays of shape (trees, nodes). The children of node k are 2k + 1 and 2k + 2."""

    feature: NDArray[np.int16]
    """The feature at which each node splits. It is -1 for a leaf, and for a node that does not exist."""

    last_left: NDArray[np.uint8]
    """The last bin that goes to the left child."""

    missing_left: NDArray[np.bool_]
    value: NDArray[np.float32]
    gain: NDArray[np.float32]
    cover: NDArray[np.float32]
    """The sum of each node's Hessians, scaled as if its number of rows were a multiple of minCount.

    The exact sums of two similar nodes would reveal the small count by which they differ.
    """

    @classmethod
    def empty(cls, depth: int) -> Self:
        """Return a forest with one tree that consists of a single leaf."""
        shape = (1, _node_count(depth))
        value, gain, cover = np.zeros((3, *shape), np.float32)
        return cls(
            feature=np.full(shape, -1, np.int16),
            last_left=np.zeros(shape, np.uint8),
            missing_left=np.zeros(shape, np.bool_),
            value=value,
            gain=gain,
            cover=cover,
        )

    @classmethod
    def of(cls, question: Question, most_trees: int, depth: int, features: int) -> Self:
        """Read the forest from a question, as a copy that may be changed.

        Raises AnalysisError if its arrays are invalid.
        """
        sent_shape = np.shape(question.get("feature", ()))
        sent_trees = max((1, *sent_shape[:1]))
        shape = (min(sent_trees, most_trees), _node_count(depth))
        bounds = {"feature": (-1, features - 1), "last_left": (0, 255), "missing_left": (0, 1)}
        return cls(
            **{
                name: question.checked(name, shape, *bounds.get(name, (-1e30, 1e30))).astype(like.dtype)
                for name, like in cls.empty(depth).arrays.items()
            }
        )

    @property
    def arrays(self) -> dict[str, NDArray[Any]]:
        return {field.name: getattr(self, field.name) for field in fields(self)}

    def __len__(self) -> int:
        return len(self.feature)

    def followed_by(self, other: Forest) -> Forest:
        return Forest(**{name: np.concatenate([array, other.arrays[name]]) for name, array in self.arrays.items()})

    def open_nodes(self, level: int) -> NDArray[np.intp]:
        """The nodes that the last tree has at this level. Siblings are neighbours."""
        nodes = np.arange((1 << level) - 1, (2 << level) - 1)
        if not level:
            return nodes
        parents = (nodes - 1) // 2
        has_split_parent: NDArray[np.bool_] = self.feature[-1, parents] >= 0
        return nodes[has_split_parent]

    def smaller_siblings(self, level: int) -> NDArray[np.intp]:
        """Return, for each pair of open siblings at a level below the root, the node with the smaller cover."""
        left = self.open_nodes(level)[::2]
        return np.where(self.cover[-1, left + 1] < self.cover[-1, left], left + 1, left)

    def grow(self, level: int, histograms: Floats, rate: float, rule: SplitRule) -> None:
        """Split the open nodes where that gains most and leaves `min_count` rows on each side.

        `histograms`: rows, gradients and Hessians, of shape (3, open nodes, features, bins). Unless `min_count`
        is 1, values and gains are rounded. Exact ones would give the sum of each node, and nodes of different trees
        can differ by a single row.
        """
        min_count = rule.min_count
        tied = rule.tied
        set_node = partial(self._set, rate=rate, min_count=min_count)
        for node, histogram in zip(self.open_nodes(level), histograms.swapaxes(0, 1), strict=True):
            node_sums = histogram[:, 0].sum(axis=1)  # The bins of any one feature add up to the node's three sums.
            missing = histogram[:, None, :, -1:]  # The last bin has the missing values.
            if not level:
                set_node(node, node_sums)

            # The axes: the three sums, whether missing values go left, the feature, the last bin on the left.
            below = histogram[:, None, :, :-1].cumsum(axis=-1)
            goes_left = np.array([False, True])[:, None, None]
            # Without missing values, both directions have the same sums.
            left = below + missing * goes_left if missing[0].any() else below
            right = node_sums[:, None, None, None] - left

            has_enough_rows = np.minimum(left[0], right[0]) >= min_count
            has_enough_hessian = np.minimum(left[2], right[2]) >= _MIN_HESSIAN
            # A few missing values follow the majority, so that their direction says nothing about their outcomes.
            may_go_either_way = (missing[0] >= min_count) & ~tied[:, None]
            majority_is_left = 2 * below[0] > node_sums[0] - missing[0]
            follows_majority = majority_is_left == goes_left
            allowed = has_enough_rows & has_enough_hessian & (may_go_either_way | follows_majority)

            gains = (_score(left) + _score(right) - _score(node_sums)) * allowed
            best = np.unravel_index(gains.argmax(), gains.shape)
            if gains[best] > _MIN_GAIN:
                missing_left, feature, last_left = best
                self.missing_left[-1, node] = missing_left
                self.feature[-1, node] = feature
                self.last_left[-1, node] = last_left
                digits = 1 if min_count > 1 else 3
                self.gain[-1, node] = float(f"{gains[best]:.{digits}g}")
                on_left = below[:, 0, feature, last_left] + missing[:, 0, feature, 0] * missing_left
                set_node(2 * node + 1, on_left)
                set_node(2 * node + 2, node_sums - on_left)

    def _set(self, node: int, sums: Floats, rate: float, min_count: int) -> None:
        """Set the cover and the value of a node of the last tree, from its rows, gradient and Hessian."""
        rows, gradient, hessian = sums
        cover = self.cover[-1, node] = hessian / rows * min_count * round(rows / min_count)
        if min_count > 1:
            # The step is the sum's standard deviation, so rounding adds only a twelfth to its variance.
            step = math.sqrt(cover + _PENALTY)
            gradient = step * round(gradient / step)
            hessian = cover
        self.value[-1, node] = -rate * gradient / (hessian + _PENALTY)


def _node_count(depth: int) -> int:
    """Return the number of nodes in a complete binary tree with `depth` levels below its root."""
    return (2 << depth) - 1


def _score(sums: Floats) -> Floats:
    """Return XGBoost's score of a node, G² / (H + λ), from its rows, gradient G and Hessian H."""
    return np.asarray(sums[1] ** 2 / (sums[2] + _PENALTY))
