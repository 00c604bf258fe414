"""Base class of the robust rules, which need all uploads of a round at once.

Learners report the size of their data themselves, so an attacker could claim any weight. Therefore, the robust rules
count all uploads equally, except the geometric median, which is defined with weights. Uploads with weight 0 are
ignored, because they were trained on no data. Uploads with values that are not finite have already been refused.

The docstrings of the rules give their cost in *passes*. In one pass, all K uploads are read once, in tiles, from memory
or from files.

Order statistics use a sorting network, without branches that depend on the values. Distances come from one pass that
computes all inner products, so iterative rules need two passes for any number of iterations.

The rules subtract the model that all learners started from, which takes the memory of one model. If they subtracted one
of the uploads instead, an attacker could send very large values, and the rounding errors in all distances would hide a
second attacker.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import ClassVar

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import PROPERTIES
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl_controller.aggregation.gathered import TILE, Gathered
from metisfl_controller.aggregation.kernels import folding, kinds, products, ranks
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.rule import ConfiguredRule, Staged


class GatheringRule(ConfiguredRule):
    """A rule that computes a model from all uploads of a round, in its method `aggregate`."""

    gathers: ClassVar[bool] = True

    compares: ClassVar[bool] = False
    """Whether updates are compared as vectors. This needs the base even if uploads are whole models. Relative to one of
    the uploads, an attacker could choose a distant one, and the differences between the others would be lost in
    rounding."""

    def __init__(self, encoding: Encoding, *, allocate: Callable[[int], Buffer] = aligned_zeros) -> None:
        """Create the rule for uploads with this `encoding`.

        `allocate` returns zeroed buffers for new models, aligned to 64 bytes. It may raise OSError.
        """
        self._encoding = encoding
        self._allocate = allocate
        self.needs_base = self.compares

    @classmethod
    def kernels(cls, spec: AggregationSpec, encoding: Encoding, learners: int) -> Iterator[Kernel]:
        yield from folding.kernels(encoding, learners if cls.compares else 0)
        if cls.compares:
            yield from products.kernels(encoding, learners)

        by_coordinate = PROPERTIES[cls.implements].by_coordinate
        # Tensors that are not part of updates are always ranked.
        ranked_segments = [encoded for encoded in encoding.segments if by_coordinate or not encoded.differs]
        yield from ranks.kernels(ranked_segments, learners)

    @classmethod
    def kept_bytes(cls, spec: AggregationSpec, layout: Layout, learners: int) -> int:
        """Return the memory for one tile of sums and, if the rule compares updates, for their inner products."""
        tile = min(TILE, max(segment.elements for segment in layout.segments))
        sums_bytes = 8 * tile  # float64
        products_bytes = products.nbytes(learners, tile) if cls.compares else 0
        return sums_bytes + products_bytes

    def reset(self) -> None:
        """Do nothing, because these rules have no state."""

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        """Aggregate the uploads that have a positive weight, and return the new model.

        Raises ValueError if there are fewer of them than the rule needs, or if a result is out of the range of its
        dtype.
        """
        uploads = [upload for upload in last if upload.weight > 0]
        if len(uploads) < self.minimum:
            raise ValueError(
                f"{type(self).__name__} needs {self.minimum} updates with positive weight, but has {len(uploads)}"
            )
        if any(upload.scale != 1.0 for upload in uploads):
            raise ValueError(f"{type(self).__name__} compares whole updates and cannot scale them down")
        for upload in uploads:
            kinds.require(upload.content, self._encoding.nbytes, "an upload")
        if base is not None:
            kinds.require(base, self._encoding.layout.nbytes, "a base")

        model = self._allocate(self._encoding.layout.nbytes)
        contents = [upload.content for upload in uploads]
        self.aggregate(Gathered(self._encoding, contents, base), [upload.weight for upload in uploads], model)
        return model

    @property
    def minimum(self) -> int:
        """Minimum number of uploads."""
        return 1

    @abstractmethod
    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        """Write all tensors of the new model. `weights`: those of the uploads, greater than 0."""
