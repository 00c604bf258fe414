"""Allocates memory for models in huge pages, if the kernel supports them.

Models are read sequentially, several at a time. Pages of 4 KiB are too small for that: each ends soon after the
processor has started to prefetch, and each needs a lookup.
"""

import mmap
import sys
from contextlib import suppress

import numpy as np
from numpy.typing import NDArray

HUGE_PAGE = 1 << 21


def zeros_in_huge_pages(nbytes: int) -> NDArray[np.uint8]:
    """Zeroed bytes, aligned to a huge page. Pages are allocated when they are first written. Raises MemoryError."""
    try:
        mapping = mmap.mmap(-1, nbytes + 2 * HUGE_PAGE, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    except OSError as error:
        raise MemoryError(f"no room for {nbytes} bytes: {error}") from error
    raw = np.frombuffer(mapping, np.uint8)
    start = -raw.ctypes.data % HUGE_PAGE
    # Use a huge page at the end only if at least half of it is used.
    whole = (nbytes + HUGE_PAGE // 2) // HUGE_PAGE * HUGE_PAGE
    if sys.platform == "linux":
        with suppress(OSError):  # a kernel that was built without them
            mapping.madvise(mmap.MADV_HUGEPAGE, start, whole)
    return raw[start : start + nbytes]
