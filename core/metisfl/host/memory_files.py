"""Files that exist only in memory, for secret keys and shared memory.

Only Linux has them. On other systems, they are temporary files that only their owner can read.
"""

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import BinaryIO

_MFD_CLOEXEC = 1


def memory_file() -> BinaryIO:
    """Open an empty file without a name. Unlike /dev/shm, it is not limited to 64 MiB in a pod. Raises OSError."""
    if sys.platform == "linux":
        # The Python of conda-forge lacks os.memfd_create, because it is built against an old C library.
        descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"metisfl", _MFD_CLOEXEC)
        if descriptor < 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
        return os.fdopen(descriptor, "r+b")
    else:  # noqa: RET505 (mypy knows then that this is reached on other platforms)
        return TemporaryFile()


@contextmanager
def memory_path(content: bytes = b"") -> Iterator[Path]:
    """Yield the path of a file with this content, for a library that takes only paths. Raises OSError."""
    if sys.platform == "linux":
        with memory_file() as file:
            file.write(content)
            file.flush()
            yield Path(f"/proc/self/fd/{file.fileno()}")
    else:
        with TemporaryDirectory() as folder:
            path = Path(folder, "file")
            path.write_bytes(content)
            yield path
