"""Server optimisers: use the mean update as a gradient, and keep moments between rounds.

    Δ_t = Σ_k q_k · u_k / D      the mean update of the aggregation rule
    x_{t+1} = x_t + step(Δ_t)    see `momentum` and `adaptive`

Only trainable floating-point tensors are updated in this way. All others are averaged. Moments are float32, or float64
for float64 tensors, and intermediate values are float64. The moments are stored with each version, so that a restarted
controller continues with exactly the same values.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer, Layout, Segment, aligned, aligned_zeros, is_float
from metisfl_controller.aggregation.kernels.steps import step
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.aggregation.sums import SegmentSums, require_finite


@dataclass(frozen=True)
class OptimizerStep:
    """An optimiser with its parameters. `kernel`: its number. `initial`: name and initial value of each moment."""

    kernel: int
    initial: Mapping[str, float]
    rate: float
    beta1: float
    beta2: float = 0.0
    tau: float = 1.0


class ServerOptimizer:
    """Keeps the moments of a server optimiser, and applies its step to the federation's model."""

    def __init__(
        self,
        step: OptimizerStep,
        layout: Layout,
        allocate: Callable[[int], Buffer] = aligned_zeros,
        rate_factor: Callable[[int], float] | None = None,
    ) -> None:
        """Allocate the moments, and fill them with their initial values.

        `allocate` returns a zeroed buffer of the given number of bytes, aligned to 64 bytes. It may raise OSError.
        `rate_factor` is that of `RuleContext`.
        """
        self._step = step
        self._rate_factor = rate_factor
        self._offsets, self._nbytes = _offsets(layout)
        self._moments = {name: self._filled(allocate(self._nbytes), value) for name, value in step.initial.items()}

    def step(self, sums: SegmentSums, divisor: float, share: float, base: NDArray[Any], out: NDArray[Any]) -> None:
        """Apply one optimiser step to a segment, and update that segment's moments.

        The result is out = base + step(sums / divisor + share · base). Raises ValueError if it is not finite.
        """
        moments = tuple(self._segment_of_moment(sums.encoded.segment, moment) for moment in self._moments.values())
        parameters = sum(segment.elements for segment in self._offsets)
        factor = self._rate_factor(parameters) if self._rate_factor else 1.0
        non_finite_count = 0
        for start, stop in tiles(out.size, read=[sums.values, base], written=[out, *moments]):
            non_finite_count += step(
                self._step.kernel,
                sums.values,
                start,
                stop,
                divisor=divisor,
                share=share,
                base=base,
                out=out,
                moments=moments,
                rate=factor * self._step.rate,
                beta1=self._step.beta1,
                beta2=self._step.beta2,
                tau=self._step.tau,
            )
        require_finite(non_finite_count, out)

    def state(self) -> Mapping[str, Buffer]:
        """The moments by name. Each contains the trainable floating-point segments one after the other."""
        return self._moments

    def restore(self, state: Mapping[str, Buffer]) -> None:
        """Continue with stored moments. Raises ValueError if the moments belong to another optimiser or layout."""
        stored_sizes = {name: array.size for name, array in state.items()}
        needed_sizes = {name: array.size for name, array in self._moments.items()}
        if stored_sizes != needed_sizes:
            raise ValueError(f"the server optimiser's state has {stored_sizes} bytes, and {needed_sizes} are needed")
        for name, moment in self._moments.items():
            for start, stop in tiles(moment.size, read=[state[name]], written=[moment]):
                moment[start:stop] = state[name][start:stop]

    def _filled(self, moment: Buffer, value: float) -> Buffer:
        """Fill a zeroed moment with its initial value, and return it."""
        if not value:
            return moment
        for segment in self._offsets:
            part = self._segment_of_moment(segment, moment)
            for start, stop in tiles(part.size, written=[part]):
                part[start:stop] = value
        return moment

    def _segment_of_moment(self, segment: Segment, moment: Buffer) -> NDArray[Any]:
        """Return the part of a moment's buffer that belongs to a segment, as an array of floats."""
        start, dtype = self._offsets[segment]
        return moment[start : start + segment.elements * dtype.itemsize].view(dtype)


def moments_nbytes(layout: Layout) -> int:
    """Size of each moment in bytes."""
    return _offsets(layout)[1]


def _offsets(layout: Layout) -> tuple[dict[Segment, tuple[int, np.dtype[Any]]], int]:
    """Offset and dtype of each optimised segment in a moment, and the total size in bytes."""
    offsets: dict[Segment, tuple[int, np.dtype[Any]]] = {}
    offset = 0
    for segment in layout.segments:
        if segment.trainable and is_float(segment.dtype):
            dtype = np.dtype(np.float64 if segment.dtype == np.float64 else np.float32)
            offsets[segment] = offset, dtype
            offset = aligned(offset + segment.elements * dtype.itemsize)
    return offsets, offset
