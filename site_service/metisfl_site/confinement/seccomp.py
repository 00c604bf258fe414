"""A filter of system calls for what Landlock does not restrict; see seccomp(2)."""

import ctypes
import errno
import os
import struct
from collections.abc import Collection

from metisfl_site.confinement import kernel

_ARCHITECTURES = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""For each architecture: its index in the pairs of system call numbers below, and the kernel's audit ID for it."""

_SOCKET = (41, 198)
_SOCKETPAIR = (53, 199)
_IOCTL = (16, 29)
_PRLIMIT = (302, 261)
_UTIMENSAT = (280, 88)
_REFUSED: dict[str, tuple[int, int | None]] = {
    "ptrace": (101, 117),
    "add_key": (248, 217),
    "request_key": (249, 218),
    "keyctl": (250, 219),
    "perf_event_open": (298, 241),
    "bpf": (321, 280),
    "io_uring_setup": (425, 425),  # Its operations, which include `socket`, do not pass the filter.
}
_CHANGING_MODES: dict[str, tuple[int, int | None]] = {
    "chmod": (90, None),
    "fchmod": (91, 52),
    "fchmodat": (268, 53),
    "fchmodat2": (452, 452),
}
"""The calls that change permissions.

They are ignored, unless read-only mounts protect the files outside of the study.
"""

_IGNORED: dict[str, tuple[int, int | None]] = {
    "chown": (92, None),
    "fchown": (93, 55),
    "lchown": (94, None),
    "fchownat": (260, 54),
    "setxattr": (188, 5),
    "lsetxattr": (189, 6),
    "fsetxattr": (190, 7),
    "removexattr": (197, 14),
    "lremovexattr": (198, 15),
    "fremovexattr": (199, 16),
    "utime": (132, None),
    "utimes": (235, None),
    "futimesat": (261, None),
}
"""The calls that report success without having an effect.

They cannot be allowed for the study's own files, because a filter cannot see the path, and an error would break
`shutil.copy`.
"""

_FIRST_UNKNOWN = 463
"""The first system call number that the filter does not know.

Calls from this number on, which include those of the x32 ABI, fail with ENOSYS, as they would on an older kernel.
"""

_TYPING_INTO_A_TERMINAL = (0x5412, 0x541C)  # TIOCSTI, TIOCLINUX
_CHANGING_ATTRIBUTES = (0x40086602, 0x401C5820, 0x40806685)  # FS_IOC_SETFLAGS, _FSSETXATTR, _ENABLE_VERITY
"""The ioctl requests that change a file's attributes, for example to exclude it from backups.

A file's owner can make them even if the file is only open for reading.
"""

# Instructions of classic BPF.
_LOAD = 0x20
_IF_EQUAL = 0x15
_IF_AT_LEAST = 0x35
_RETURN = 0x06

# Offsets in struct seccomp_data.
_NUMBER = 0
_ARCHITECTURE = 4
_ARGUMENTS = 16

_MODE_FILTER = 2
_INSTRUCTION_BYTES = 8


def _instruction(code: int, value: int, skip_if_true: int = 0, skip_if_false: int = 0) -> bytes:
    return struct.pack("HBBI", code, skip_if_true, skip_if_false, value)


def _return_errno(error: int) -> bytes:
    """Return the instruction that skips the system call and sets this errno. With 0, the call reports success."""
    return _instruction(_RETURN, 0x50000 | error)


_ALLOW = _instruction(_RETURN, 0x7FFF0000)


def restrict(families: Collection[int], *, allows_chmod: bool) -> None:
    """Filter the calls of this thread and its future children, if the machine can.

    `families` are the address families of the sockets that remain allowed. Raises OSError.
    """
    architecture = _ARCHITECTURES.get(os.uname().machine)
    has_64_bits = struct.calcsize("P") == 8
    if architecture is None or not has_64_bits:
        return

    column, audit_id = architecture
    program = _program(column, audit_id, families, allows_chmod)
    instruction_count = len(program) // _INSTRUCTION_BYTES
    code = ctypes.create_string_buffer(program)
    header = ctypes.create_string_buffer(struct.pack("HP", instruction_count, ctypes.addressof(code)))
    try:
        kernel.prctl(kernel.SET_SECCOMP, _MODE_FILTER, ctypes.addressof(header))
    except OSError as error:
        if error.errno != errno.EINVAL:  # The probe reports a kernel without seccomp.
            raise


def _program(column: int, architecture: int, families: Collection[int], allows_chmod: bool) -> bytes:
    """Return the filter as a BPF program.

    It checks the architecture, and then tries one rule for each system call. Known calls without a rule are allowed.
    `column` selects this architecture's number from each pair.
    """
    unknown = _return_errno(errno.ENOSYS)
    denied = _return_errno(errno.EACCES)
    ignored = _return_errno(0)
    socket_rule = _load_argument(0) + b"".join(_when(family, _ALLOW) for family in families) + denied
    ioctl_denials = b"".join(_when(request, denied) for request in (*_TYPING_INTO_A_TERMINAL, *_CHANGING_ATTRIBUTES))
    rules: dict[tuple[int, int | None], bytes] = {
        _SOCKET: socket_rule,
        _SOCKETPAIR: socket_rule,
        _IOCTL: _load_argument(1) + ioctl_denials + _ALLOW,
        # The limits of other processes may be read but not set, because a limit on CPU time would end a process.
        _PRLIMIT: _load_argument(0) + _when(0, _ALLOW) + _allow_if_null(2) + denied,
        # Only the present time may be set, so that a change of a file cannot be hidden.
        _UTIMENSAT: _allow_if_null(2) + ignored,
        **dict.fromkeys(_REFUSED.values(), _return_errno(errno.EPERM)),
        **dict.fromkeys(_CHANGING_MODES.values(), _ALLOW if allows_chmod else ignored),
        **dict.fromkeys(_IGNORED.values(), ignored),
    }

    program = _instruction(_LOAD, _ARCHITECTURE) + _instruction(_IF_EQUAL, architecture, skip_if_true=1) + unknown
    program += _instruction(_LOAD, _NUMBER) + _instruction(_IF_AT_LEAST, _FIRST_UNKNOWN, skip_if_false=1) + unknown
    for numbers, rule in rules.items():
        number = numbers[column]
        if number is not None:
            program += _when(number, rule)
    return program + _ALLOW


def _load_argument(argument: int, *, upper_half: bool = False) -> bytes:
    """Return the instruction that loads the lower or upper 32 bits of the 64-bit argument with this index."""
    return _instruction(_LOAD, _ARGUMENTS + 8 * argument + 4 * upper_half)


def _when(value: int, then: bytes) -> bytes:
    """Return instructions that run `then` if the loaded value equals `value`, and skip it otherwise."""
    return _instruction(_IF_EQUAL, value, skip_if_false=len(then) // _INSTRUCTION_BYTES) + then


def _allow_if_null(argument: int) -> bytes:
    """Return the instructions that allow the call if the argument with this index is a null pointer."""
    return _load_argument(argument) + _when(0, _load_argument(argument, upper_half=True) + _when(0, _ALLOW))
