"""Divides work into blocks for several threads."""

from collections.abc import Callable, Iterator
from typing import Any, Protocol

import numba
import numpy as np

from metisfl.arithmetic import ceil_div
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop

ALONE = 1 << 17
"""Number of elements that are read or written below which starting another thread costs more than it saves."""

_GRAIN = 1 << 10


class Kernel(Protocol):
    """Something that can be compiled before it is needed."""

    def compile(self) -> None:
        """Compile it, or load it from the cache. Fast if this has already been done."""


class Form:
    """A kernel that is compiled for the types of sample arguments, which must have no effect. Inner loops in the
    arguments are replaced by their addresses."""

    def __init__(self, kernel: Callable[..., Any], *sample: Any) -> None:
        self._kernel = kernel
        self._sample = sample
        self.compiled = False

    def compile(self) -> None:
        if not self.compiled:
            arguments = [value.address if isinstance(value, InnerLoop) else value for value in self._sample]
            self._kernel(*arguments)
            self.compiled = True


class Blockwise:
    """A kernel with two compiled versions: `alone(ticket, step, stop, ...)` for the calling thread, and
    `together(workers, ticket, step, stop, ...)` for several threads.

    Only versions that have already been compiled are used, except that `alone` can always run.

    Each worker repeatedly takes a block of `step` elements by increasing the number at address `ticket`, until that
    reaches `stop`. So if the machine is busy with uploads, no thread has to wait for the part of a slower one.
    """

    def __init__(self, alone: Callable[..., Any], together: Callable[..., Any], *sample: Any) -> None:
        """Wrap both versions. `sample` has the types of their other arguments, and values that have no effect."""
        self._alone = alone
        self._together = together
        self._ticket = np.zeros(1, np.int64)

        # With a step of 64 and a stop of 0, the calls that compile the kernels process no elements.
        no_elements = (self._ticket.ctypes.data, 64, 0, *sample)
        self._alone_form = Form(alone, *no_elements)
        self._together_form = Form(together, 1, *no_elements)

    def forms(self, work: int) -> Iterator[Kernel]:
        """The versions to compile if `run` is called with this amount of work."""
        yield self._alone_form
        if work >= ALONE and numba.get_num_threads() > 1:
            yield self._together_form

    def run(self, start: int, stop: int, block: int, work: int, *arguments: Any) -> Any:
        """Process elements `start` … `stop` in blocks of at most `block`, a multiple of 64. `work`: number of elements
        that are read and written in total."""
        ticket = np.array([start], np.int64)
        threads = numba.get_num_threads() if work >= ALONE and self._together_form.compiled else 1
        if threads == 1:
            return self._alone(ticket.ctypes.data, block, stop, *arguments)

        # At least four blocks for each thread, unless these would be too small.
        elements = stop - start
        grains_per_block = ceil_div(elements, 4 * threads * _GRAIN)
        step = min(block, grains_per_block * _GRAIN)
        workers = min(threads, ceil_div(elements, step))
        return self._together(workers, ticket.ctypes.data, step, stop, *arguments)
