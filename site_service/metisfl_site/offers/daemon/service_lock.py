"""The lock that a site's or a coordinator's service holds in its folder."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from metisfl.host import locks


@contextmanager
def taken(root: Path, patience: float = 0) -> Iterator[bool]:
    """Try to take the lock, and yield whether that succeeded.

    `patience` is the number of seconds to wait, because `is_held` also holds the lock for a moment.
    """
    with (root / ".serve.lock").open("a") as file:
        yield locks.try_lock(file.fileno(), wait_seconds=patience)


def is_held(root: Path) -> bool:
    # The wait keeps two commands that ask at the same time from taking each other for the service.
    with taken(root, patience=0.03) as has_lock:
        return not has_lock
