"""Restricts files, signals, tracing and Unix sockets with Landlock; see landlock(7).

Before Linux 5.19, Landlock does not let a study rename a file into another folder.
"""

import errno
import os
import stat
import struct
from collections.abc import Iterable
from pathlib import Path

from metisfl_site.confinement.kernel import call

# Numbers of system calls.
_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446

_RULE_PATH_BENEATH = 1

# Rights on files.
_EXECUTE = 1 << 0
_WRITE_FILE = 1 << 1
_READ_FILE = 1 << 2
_READ_DIR = 1 << 3
_TRUNCATE = 1 << 14
_IOCTL_DEV = 1 << 15
_RESOLVE_UNIX = 1 << 16

LIST = _READ_DIR
READ = _EXECUTE | _READ_FILE | _READ_DIR
OVERWRITE = _WRITE_FILE | _TRUNCATE
WRITE = (1 << 17) - 1
"""All rights."""

_OF_FILES = _EXECUTE | _WRITE_FILE | _READ_FILE | _TRUNCATE | _IOCTL_DEV | _RESOLVE_UNIX
_SCOPES = (1, 2)
"""The scopes for abstract Unix sockets and for signals."""

_UNSUPPORTED = (errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL, errno.E2BIG, errno.EPERM, errno.EACCES)


def supported() -> tuple[int, int]:
    """Return the bit masks of the file rights and of the scopes that this kernel can restrict.

    Both are 0 without Landlock. Each bit is tried, because the version that a kernel reports can promise more, as that
    of RHEL 9.7 does. Raises OSError.
    """
    rights = sum(1 << bit for bit in range(WRITE.bit_length()) if _accepts(1 << bit, 0))
    scopes = sum(scope for scope in _SCOPES if _accepts(_EXECUTE, scope))
    return rights, scopes


def restrict(grants: Iterable[tuple[Path, int]]) -> None:
    """Restrict this thread and its future children to the given rights on each path and everything below it.

    Rights that the kernel cannot restrict remain. A path that does not exist is skipped. Raises OSError.
    """
    supported_rights, scopes = supported()
    if not supported_rights:
        return
    ruleset = _create_ruleset(supported_rights, scopes)
    try:
        for path, rights in grants:
            _grant(ruleset, path, rights & supported_rights)
        call("syscall", _RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)


def _create_ruleset(rights: int, scopes: int) -> int:
    attributes = struct.pack("QQQ", rights, 0, scopes)
    return call("syscall", _CREATE_RULESET, attributes, len(attributes), 0)


def _accepts(rights: int, scopes: int) -> bool:
    """Return whether the kernel can create a ruleset that restricts these rights and scopes."""
    try:
        os.close(_create_ruleset(rights, scopes))
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        return False
    return True


def _grant(ruleset: int, path: Path, rights: int) -> None:
    """Add a rule that allows `rights` on `path` and below it. A path that cannot be opened is skipped."""
    try:
        descriptor = os.open(path, getattr(os, "O_PATH", 0))
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return
    try:
        if not stat.S_ISDIR(os.fstat(descriptor).st_mode):
            rights &= _OF_FILES
        call("syscall", _ADD_RULE, ruleset, _RULE_PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0)
    finally:
        os.close(descriptor)
