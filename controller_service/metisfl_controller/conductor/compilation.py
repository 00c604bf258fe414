"""Compiles the kernels that a federation's rounds need."""

import gc
import time
from collections.abc import Iterable
from dataclasses import dataclass

from metisfl.logs import ContextLogger
from metisfl.wire.layout import Layout
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.kernels.runtime import OPENMP, Compiling
from metisfl_controller.aggregation.kernels.schedule import Kernel
from metisfl_controller.aggregation.noisy import effective_aggregation
from metisfl_controller.aggregation.registry import kernels_of, usual_kernels
from metisfl_controller.conductor.specs import Specs

QUIET_SECONDS = 1.0
"""A compilation that takes less time than this is not reported."""


@dataclass(eq=False)
class Compilation:
    """Chooses the kernels for the spec in effect, and lets the engine compile them."""

    engine: Engine
    specs: Specs
    transport: Transport
    log: ContextLogger

    @property
    def progress(self) -> Compiling | None:
        """The progress of compiling; None if no kernels are being compiled, also while they come from the cache."""
        compiling = self.engine.compiling
        if compiling and time.monotonic() - compiling.since > QUIET_SECONDS:
            return compiling
        return None

    async def wait_for_engine(self) -> None:
        """Wait until the engine has started its threads, and warn if they are not those of OpenMP."""
        if await self.engine.ready() != OPENMP:
            self.log.warning(
                "OpenMP's library is not installed (libgomp1 on Debian, libomp on macOS): "
                "models are aggregated with Numba's own threads"
            )

    async def compile_usual(self) -> None:
        """Prepare the kernels for float32, which most models use, before the model's layout is known."""
        await self._compile(usual_kernels(self.specs.in_effect()))

    async def compile_for(self, layout: Layout) -> None:
        """Prepare all kernels that rounds with this layout need."""
        spec = self.specs.in_effect()
        await self._compile(kernels_of(effective_aggregation(spec), self.transport, layout, spec.total_learners))
        self.log.info("kernels are ready", extra={"parameters": layout.parameters})

    async def _compile(self, kernels: Iterable[Kernel]) -> None:
        await self.engine.compile(kernels)
        # These objects exist as long as the process, so garbage collection can ignore them.
        gc.freeze()
