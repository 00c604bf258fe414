"""Keeps an app's code from saving made-up models over the user's files, whichever path it names.

Landlock restricts a thread for good, together with all that it starts. So the code runs in a thread of its own.
"""

import os
import sys
import tempfile
from collections.abc import Callable
from multiprocessing.pool import ThreadPool
from pathlib import Path
from unittest.mock import patch

from metisfl_site.confinement import kernel, landlock


def is_supported() -> bool:
    """Return whether this system can restrict where a thread writes."""
    return sys.platform == "linux" and bool(landlock.supported()[0])


def call_writing_only_to[T](folder: Path, function: Callable[[], T]) -> T:
    """Call a function that may write only to `folder`, to devices and to caches. Other writes raise PermissionError."""
    # Libraries lock their cached data sets even to read them.
    caches = [Path(os.environ.get(name) or "~/.cache").expanduser() for name in ("XDG_CACHE_HOME", "HF_HOME")]
    writable = [(path, landlock.WRITE) for path in (folder, Path("/dev"), *caches)]

    def restricted() -> T:
        kernel.prctl(kernel.SET_NO_NEW_PRIVILEGES, 1)
        landlock.restrict([(Path("/"), landlock.READ), *writable])
        return function()

    with patch.object(tempfile, "tempdir", str(folder)), ThreadPool(1) as pool:
        return pool.apply(restricted)
