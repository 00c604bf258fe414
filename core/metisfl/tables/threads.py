"""Works on the columns of a large table in several threads. NumPy and Arrow release the interpreter's lock."""

import os
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

from metisfl.host.platforms import usable_processors

LEAST_ROWS = 200_000
"""The fewest rows for which threads are used. With fewer, they mostly wait for the interpreter's lock."""

_MOST_THREADS = 4
"""The most threads that are used. Each needs memory for a few copies of a column."""

_limit: int | None = None


def limit_threads(limit: int | None) -> None:
    """Limit the threads for the whole process, as numerical libraries do. With None, OMP_NUM_THREADS applies."""
    global _limit
    _limit = limit


def _threads() -> int:
    """Return the number of threads: the limit that was set, or else OMP_NUM_THREADS, but no more than are useful."""
    # The variable can list a number for each level of nesting.
    outermost = os.environ.get("OMP_NUM_THREADS", "").partition(",")[0].strip()
    limit = _limit or (int(outermost) if outermost.isdecimal() else 0) or _MOST_THREADS
    return min(limit, usable_processors(), _MOST_THREADS)


def in_threads[T, R](function: Callable[[T], R], items: Iterable[T], rows: int) -> Generator[R]:
    """Apply `function` to the items like `map`, in threads if the table has enough `rows`.

    Results and exceptions come in the order of the items.
    """
    threads = _threads() if rows >= LEAST_ROWS else 1
    if threads == 1:
        yield from map(function, items)
        return
    caller = copy_context()  # It has the settings of np.errstate.
    with ThreadPoolExecutor(threads, "table") as pool:
        yield from pool.map(lambda item: caller.copy().run(function, item), items)
