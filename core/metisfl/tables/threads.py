"""Works on the columns of a large table in several threads. NumPy and Arrow release the interpreter's lock."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from metisfl.host.platforms import usable_processors

T = TypeVar("T")
R = TypeVar("R")

LEAST_ROWS = 200_000
"""With fewer rows, the threads mostly wait for the interpreter's lock."""

_MOST_THREADS = 4
"""Each needs memory for a few copies of a column."""


def in_threads(function: Callable[[T], R], items: Iterable[T], rows: int) -> Generator[R, None, None]:
    """Like `map`: results and exceptions come in the order of the items. `rows`: the size of the table."""
    threads = min(usable_processors(), _MOST_THREADS) if rows >= LEAST_ROWS else 1
    if threads == 1:
        yield from map(function, items)
        return
    with ThreadPoolExecutor(threads, "table") as pool:
        yield from pool.map(function, items)
