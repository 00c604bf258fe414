"""Limits of open files, which are needed for connections, the history, model files and uploads on disk."""

import errno
import os
import resource
import time
from contextlib import ExitStack, suppress

RESERVED = 512
"""Number of files that learners' connections leave for other purposes, or half of all if the limit is low."""

FREE = 8
"""Number of files that a commit opens, with some reserve."""

FREE_SECONDS = 60.0


def raise_limit() -> None:
    """Raise the soft limit of open files to the hard limit, which is much higher than the default of 1024."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports a hard limit that cannot be set.
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def max_connections() -> int:
    """Maximum number of connections from learners."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return (1 << 31) - 1  # The largest 32-bit integer, because this becomes an option of gRPC.
    return limit - _reserved(limit)


def max_rest_connections() -> int:
    """Return the maximum number of connections to the REST API, which may use a quarter of the reserved files."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return RESERVED // 4 if limit == resource.RLIM_INFINITY else _reserved(limit) // 4


def _reserved(limit: int) -> int:
    return min(RESERVED, limit // 2)


def wait_for_free_files() -> None:
    """Block until enough files can be opened for a commit. Raises OSError after FREE_SECONDS."""
    deadline = time.monotonic() + FREE_SECONDS
    while True:
        try:
            # Test this by opening so many files, and closing them again.
            with ExitStack() as opened:
                for _ in range(FREE):
                    opened.callback(os.close, os.open(os.devnull, os.O_RDONLY))
                return
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE) or time.monotonic() > deadline:
                raise
        time.sleep(0.1)
