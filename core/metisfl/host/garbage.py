"""Shortens a process's start and exit, of which garbage collections take a third once a framework is imported."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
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
    # Triton, which PyTorch for CUDA imports, would print its uncollected objects as leaks.
    if not may_have_open_file() and "triton" not in sys.modules:
        gc.freeze()


def may_have_open_file() -> bool:
    """Return False if this process is known to have no file open, apart from standard streams and nameless files."""
    descriptors = Path("/proc/self/fd")
    if not descriptors.is_dir():
        return True
    for link in descriptors.iterdir():
        with suppress(FileNotFoundError):  # It has been closed meanwhile, like the descriptor of this listing.
            if int(link.name) > 2 and link.is_file() and link.stat().st_nlink:
                return True
    return False
