"""Shortens a process's start and exit, of which garbage collections take a third once a framework is imported."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_RARE = 100_000


@contextmanager
def rare_collections() -> Iterator[None]:
    """Collect garbage rarely during imports, which create many objects and little garbage. Training keeps the usual
    thresholds."""
    usual_thresholds = gc.get_threshold()
    if usual_thresholds[0] == _RARE:  # An outer block, or one in another thread, restores them.
        yield
        return
    gc.set_threshold(_RARE)
    try:
        yield
    finally:
        gc.set_threshold(*usual_thresholds)


def skip_collections_at_exit() -> None:
    """Skip the garbage collections at exit, unless a file is still open: it may only be completed when its object is
    collected."""
    if not may_have_open_file():
        gc.freeze()


def may_have_open_file() -> bool:
    """Return False if this process is known to have no regular file open, apart from its standard streams."""
    descriptors = Path("/proc/self/fd")
    return not descriptors.is_dir() or any(link.is_file() for link in descriptors.iterdir() if int(link.name) > 2)
