"""Moves a site's rows through the trees, and computes the histograms of their gradients.

Each row's gradient and Hessian are rounded to integers before they are added. So the totals, and with them the trees,
do not depend on how the rows are divided among sites.
"""

import math
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from metisfl_analyses.built_in import Counts, Floats
from metisfl_analyses.trees.forest import Forest

FINEST_UNIT = 2.0**21
_LIMB_BITS = 20
"""The bits in the lower of the two counts in which a sum is sent. Those of 1,000 sites add up to less than 2³⁰."""

_BLOCK_ROWS = 1 << 16
_ROWS_BITS = 17
"""The bits that are reserved for the count of rows in a packed number.

A row's three values are packed into one complex number, so that one addition adds them all. The real part has the
gradient. The imaginary part has the count in these low bits, and the Hessian above them. Within a block of rows, both
parts stay below 2⁵³, and so are exact.
"""


@dataclass(frozen=True)
class TreeLoss:
    """The logistic loss or the squared error. A score is a logit, or in the scale of the outcome."""

    is_logistic: bool
    bound: float
    """The bound on the magnitude of gradients. It is added to each, because counts cannot be negative."""

    unit: float
    """The factor by which gradients and Hessians are multiplied before they are rounded to integers."""

    def packed(self, scores: Floats, targets: Floats) -> NDArray[np.complex128]:
        """Return each row's gradient, Hessian and count of 1 as one complex number; see _ROWS_BITS."""
        packed = np.empty(len(scores), np.complex128)
        if self.is_logistic:
            scores = 1 / (1 + np.exp(-scores.clip(-40, 40)))
        gradients = (scores - targets).clip(-self.bound, self.bound)
        packed.real = np.rint((gradients + self.bound) * self.unit)
        if self.is_logistic:
            hessians = scores * (1 - scores)
            packed.imag = np.rint(hessians * self.unit) * (1 << _ROWS_BITS) + 1
        else:
            packed.imag = 1
        return packed

    def to_counts(self, histograms: Counts) -> dict[str, Counts]:
        """Split histograms into the counts of a site's answer.

        With the squared error, every Hessian is 1 and is not sent.
        """
        sums = histograms[1:3] if self.is_logistic else histograms[1:2]
        return {"rows": histograms[0], "high": sums >> _LIMB_BITS, "low": sums & (1 << _LIMB_BITS) - 1}

    def from_counts(self, rows: Counts, high: Counts, low: Counts) -> Floats:
        """Decode the total of `to_counts` into one array with the sums of rows, gradients and Hessians."""
        sums = ((high << _LIMB_BITS) + low) / self.unit
        return np.stack([rows, sums[0] - rows * self.bound, sums[1] if self.is_logistic else rows])


class Descent:
    """A site's rows with their current scores and their nodes in the tree that is being grown.

    This state is kept between questions, so each step moves a row by only one level. If a question does not continue
    the last one, the rows start again at the first tree.
    """

    _packed: NDArray[np.complex128] | None

    def __init__(self, bins: NDArray[np.uint8], width: int, depth: int, base: float) -> None:
        """`bins` has the shape (features, rows) and values below `width`. `base` is the score before the first tree."""
        self._bins = bins
        self._width = width
        self._depth = depth
        self._base = base
        self._positions = np.arange(bins.shape[1])
        self._start()

    def scores(self, forest: Forest) -> Floats:
        """Return the rows' scores after all trees."""
        if len(self._positions):
            self._move(forest, len(forest), 0)
        return self._scores

    def histograms(
        self, forest: Forest, level: int, nodes: NDArray[np.intp], loss: TreeLoss, targets: Floats
    ) -> Counts:
        """Return the sums of rows, gradients and Hessians in these open nodes of the last tree.

        The result has the shape (3, nodes, features, bins).
        """
        if not len(self._positions):  # In each step, the controller asks for the answer of a site without rows.
            return np.zeros((3, len(nodes), len(self._bins), self._width), np.int64)
        self._move(forest, len(forest) - 1, level)
        if self._packed is None:
            self._packed = loss.packed(self._scores, targets)
        return self._count(nodes, self._packed)

    def _start(self) -> None:
        """Put all rows at the root of the first tree, with the base score."""
        self._scores = np.full(len(self._positions), self._base)
        self._tree = 0
        self._passed_splits = b""
        self._enter_tree()

    def _enter_tree(self) -> None:
        self._level = 0
        self._node = np.zeros(len(self._positions), np.intp)
        self._packed = None

    def _move(self, forest: Forest, tree: int, level: int) -> None:
        """Move the rows to a level of a tree. They start again if they are past it, or if the forest has changed."""
        if (tree, level) < (self._tree, self._level) or self._splits_so_far(forest) != self._passed_splits:
            self._start()
        while (self._tree, self._level) < (tree, level):
            self._descend(forest)
            self._level += 1
            if self._level == self._depth:
                self._scores += forest.value[self._tree].astype(np.float64).take(self._node)
                self._tree += 1
                self._enter_tree()
        self._passed_splits = self._splits_so_far(forest)

    def _splits_so_far(self, forest: Forest) -> bytes:
        """Return the splits and leaf values that the rows have already passed, as bytes, to detect a changed forest."""
        nodes_above_level = (1 << self._level) - 1
        end = self._tree * forest.feature.shape[1] + nodes_above_level
        splits = (array.ravel()[:end].tobytes() for array in (forest.feature, forest.last_left, forest.missing_left))
        return b"".join([*splits, forest.value[: self._tree].tobytes()])

    def _descend(self, forest: Forest) -> None:
        """Move each row from its node to the child that its bin chooses. Rows in a leaf stay there."""
        # Tabulate the next node for each node and bin. A split k leads to 2k + 1 or 2k + 2, and a leaf to itself.
        nodes = np.arange((2 << self._level) - 1)
        feature = forest.feature[self._tree, nodes].astype(np.intp)
        goes_left = np.arange(self._width) <= forest.last_left[self._tree, nodes, None]
        goes_left[:, -1] = forest.missing_left[self._tree, nodes]
        children = np.where(feature[:, None] < 0, nodes[:, None], 2 * nodes[:, None] + 2 - goes_left)

        # `take` reads the flattened bins, in which each feature has a run of all rows.
        feature_starts = np.maximum(feature, 0) * len(self._positions)
        for block in self._blocks():
            node = self._node[block]
            bins = self._bins.take(feature_starts.take(node) + self._positions[block])
            self._node[block] = children.take(node * self._width + bins)

    def _count(self, nodes: NDArray[np.intp], packed: NDArray[np.complex128]) -> Counts:
        """Add up the packed values of the rows in these nodes, into an array of shape (3, nodes, features, bins)."""
        shape = (len(nodes), len(self._bins), self._width)
        # The position at which each node's histograms begin in the flat array, or -1 for nodes that are not counted.
        offsets = np.full(2 << self._level, -1)
        offsets[nodes] = np.arange(len(nodes)) * len(self._bins) * self._width
        sums = np.zeros((3, math.prod(shape)), np.int64)
        for block in self._blocks():
            cells = np.zeros(sums.shape[1], np.complex128)
            if self._level:
                offset = offsets.take(self._node[block])
                rows = np.flatnonzero(offset >= 0)
                offset = offset.take(rows)
                values = packed[block].take(rows)
                places = (offset + bins.take(rows) for bins in self._bins[:, block])
            else:
                values = packed[block]
                places = (bins.astype(np.intp) for bins in self._bins[:, block])
            for feature, place in enumerate(places):
                np.add.at(cells[feature * self._width :], place, values)

            hessians_and_counts = cells.imag.astype(np.int64)
            sums[0] += hessians_and_counts & (1 << _ROWS_BITS) - 1
            sums[1] += cells.real.astype(np.int64)
            sums[2] += hessians_and_counts >> _ROWS_BITS
        return sums.reshape(3, *shape)

    def _blocks(self) -> list[slice]:
        return [slice(start, start + _BLOCK_ROWS) for start in range(0, len(self._positions), _BLOCK_ROWS)]
