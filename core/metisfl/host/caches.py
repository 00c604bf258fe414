"""Folders for cached code. Whoever can write to such a folder can run code as this user, so owners are checked."""

import atexit
import os
import shutil
import stat
import tempfile
from collections.abc import Mapping
from pathlib import Path


class UnsafeFolderError(PermissionError):
    """Another user may have written to a folder. The message names it and says why."""


def user_cache(name: str, environment: Mapping[str, str]) -> Path:
    """Create `metisfl/<name>` in XDG_CACHE_HOME, by default in `~/.cache`, and return it.

    Raises UnsafeFolderError if another user could change or replace it, and OSError if it cannot be written.
    """
    root = Path(environment.get("XDG_CACHE_HOME", ""))
    if not root.is_absolute():
        try:
            root = Path(environment.get("HOME") or Path.home()) / ".cache"
        except RuntimeError as error:
            raise FileNotFoundError("this user has no home directory") from error

    folder = (root / "metisfl" / name).resolve()
    # From the top, so that nothing is created in a folder of another user.
    for path in (*reversed(folder.parents), folder):
        path.mkdir(mode=0o700, exist_ok=True)
        # In a sticky folder, such as /tmp, others can add entries, but cannot replace ours.
        is_sticky_parent = path != folder and path.stat().st_mode & stat.S_ISVTX
        forbidden_bits = 0 if is_sticky_parent else stat.S_IWOTH | _shared_group_bit(path)
        require_own(path, forbidden_bits)
    if not os.access(folder, os.W_OK):
        raise PermissionError(f"{folder} is read-only")
    return folder


def temporary_cache(name: str) -> Path:
    """A new private folder that is removed when this process exits. Raises OSError."""
    folder = Path(tempfile.mkdtemp(prefix=f"metisfl-{name}-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder


def require_own(path: Path, forbidden: int = 0) -> None:
    """Check that `path` belongs to this user or root, and has no `forbidden` permission bit.

    Raises UnsafeFolderError if not.
    """
    if foreign_owners := {path.lstat().st_uid, path.stat().st_uid} - {os.geteuid(), 0}:
        raise UnsafeFolderError(f"{path} belongs to user {min(foreign_owners)}")
    if path.stat().st_mode & forbidden:
        raise UnsafeFolderError(f"other users can write to {path}")


def _shared_group_bit(path: Path) -> int:
    """Return the permission bit for writing by the group, or 0 if `path` belongs to the user's private group.

    Many systems make all folders writable for that group, which has no other members.
    """
    return 0 if path.stat().st_gid == os.getegid() == os.geteuid() else stat.S_IWGRP
