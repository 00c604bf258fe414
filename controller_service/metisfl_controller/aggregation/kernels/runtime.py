"""Prepares the kernels for use."""

import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numba

from metisfl_controller.aggregation.kernels.schedule import Kernel

OPENMP = "omp"


@dataclass(frozen=True)
class Compiling:
    """Progress: `ready` of `needed` kernels. `since`: start time, in seconds of `time.monotonic`."""

    ready: int
    needed: int
    since: float


def configure(threads: int) -> str:
    """Set the number of threads for kernels that the calling thread runs. Returns Numba's name of the threading layer:
    `OPENMP`, or "workqueue" if the OpenMP library is missing, as on most Macs.

    With "workqueue", Numba ends the process if two threads run parallel kernels at the same time. A controller only has
    one thread that does.
    """
    numba.config.THREADING_LAYER = "default"
    numba.config.THREADING_LAYER_PRIORITY = [OPENMP, "workqueue", "tbb"]
    numba.set_num_threads(max(1, min(threads, numba.config.NUMBA_NUM_THREADS)))
    layer: str = numba.threading_layer()
    return layer


def compiling(kernels: Iterable[Kernel], elsewhere: Iterable[int] = ()) -> Iterator[Compiling]:
    """Compile the kernels or load them from the cache, and yield the progress before each one.

    Call it in the thread that will run them. `elsewhere` yields the numbers of kernels that another process has just
    added to the cache. It is read to its end first.
    """
    distinct_kernels = list(dict.fromkeys(kernels))
    total = len(distinct_kernels)
    since = time.monotonic()

    cached_count = 0
    for newly_cached in elsewhere:
        cached_count += newly_cached
        yield Compiling(ready=min(cached_count, total), needed=total, since=since)

    for loaded_count, kernel in enumerate(distinct_kernels):
        # The progress does not go back while the kernels that the other process has compiled are loaded.
        ready = max(loaded_count, min(cached_count, total))
        yield Compiling(ready=ready, needed=total, since=since)
        kernel.compile()


def compile_all(kernels: Iterable[Kernel]) -> None:
    """Compile or load all kernels."""
    for _ in compiling(kernels):
        pass
