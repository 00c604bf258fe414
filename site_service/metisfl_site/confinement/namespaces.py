"""Gives a process its own network, processes and view of the files; see namespaces(7). Functions raise OSError."""

import fcntl
import os
import signal
import socket
import struct
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from metisfl_site.confinement import kernel

SHARED_MEMORY = Path("/dev/shm")
TMP = Path("/tmp")
PROC = Path("/proc")

FORWARDED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that the processes outside pass on to the learner."""

# Flags of unshare(2).
_USER = 0x10000000
_MOUNTS = 0x20000
_NETWORK = 0x40000000
_IPC = 0x8000000
_HOST_NAME = 0x4000000
_PROCESSES = 0x20000000

# Flags of mount(2).
_NO_SETUID_OR_DEVICES = 6
_NO_PROGRAMS = 8
_BIND_RECURSIVELY = 0x5000
_PRIVATE = 0x40000

# The number of mount_setattr(2), and its arguments.
_MOUNT_SETATTR = 442
_CURRENT_FOLDER = -100
_RECURSIVE = 0x8000
_READ_ONLY = 1

# The request and the flag of netdevice(7) that start an interface.
_SET_INTERFACE_FLAGS = 0x8914
_UP = 1

_SPARE_FOLDERS = (Path("/var/tmp"), Path("/media"), Path("/mnt"))


def enter() -> None:
    """Give this process its own loopback interface and shared memory. The other functions require this."""
    user = os.geteuid()
    group = os.getegid()
    kernel.call("unshare", _USER | _MOUNTS | _NETWORK | _IPC | _HOST_NAME)
    (PROC / "self" / "setgroups").write_text("deny")
    (PROC / "self" / "uid_map").write_text(f"{user} {user} 1")
    (PROC / "self" / "gid_map").write_text(f"{group} {group} 1")
    _mount_empty(SHARED_MEMORY)
    # Launchers give their ranks the host's name, which must lead to the loopback interface.
    socket.sethostname("localhost")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, _SET_INTERFACE_FLAGS, struct.pack("16sH22x", b"lo", _UP))


def isolate_processes() -> None:
    """Fork into a new PID namespace, in which only the learner's own processes are visible.

    This function returns only in the child. The calling process waits for the child, and exits with its status.
    """
    kernel.call("unshare", _PROCESSES)
    kernel.prctl(kernel.SET_PARENT_DEATH_SIGNAL, signal.SIGKILL)
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, FORWARDED)
    # The first process of a namespace ignores signals that it does not handle, so the learner is the second.
    reaper = os.fork()
    if reaper == 0:
        _reap_orphans()
    child = os.fork()
    if child != 0:
        _exit_with_child(child, reaper)
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
    kernel.call("mount", b"proc", bytes(PROC), b"proc", _NO_SETUID_OR_DEVICES | _NO_PROGRAMS, None)


def make_read_only(writable: Collection[Path]) -> None:
    """Make everything read-only except these paths, the shared memory, and the folders of processes in /proc.

    Unlike Landlock, a read-only mount also protects the permissions of files. Devices and sockets remain usable.
    """
    writable_paths = [
        path for path in writable if path.is_file() or (path.is_dir() and not path.is_relative_to("/dev"))
    ]
    kernel_entries = [path for path in PROC.iterdir() if not (path.name.isdecimal() or path.is_symlink())]

    # Read-only is a flag of a mount, so each path that differs from its parent needs a mount of its own.
    for path in (*writable_paths, *kernel_entries):
        _bind(path, path)

    # The fields of struct mount_attr are the flags to set, the flags to clear, the propagation and a user namespace.
    # Private mounts do not receive what the machine mounts later, which would be writable.
    read_only = struct.pack("QQQQ", _READ_ONLY, 0, _PRIVATE, 0)
    kernel.call("syscall", _MOUNT_SETATTR, _CURRENT_FOLDER, b"/", _RECURSIVE, read_only, len(read_only))

    read_write = struct.pack("QQQQ", 0, _READ_ONLY, 0, 0)
    for path in (*writable_paths, SHARED_MEMORY, PROC):
        kernel.call("syscall", _MOUNT_SETATTR, _CURRENT_FOLDER, bytes(path), 0, read_write, len(read_write))


def replace_tmp(paths: Collection[Path]) -> bool:
    """Mount an empty /tmp, in which those of `paths` that were in /tmp stay valid. Returns whether that was possible.

    Landlock would extend the rights on the new /tmp to anything that is mounted below it. The machine's /tmp is
    therefore mounted on a folder that the process does not need, and links lead there.
    """
    needed = {*paths, *(Path(os.path.realpath(path)) for path in paths)}
    in_use = {folder for path in needed for folder in (path, *path.parents)}

    # A folder is spare if it neither contains a needed path nor lies in one.
    spare_folders = [folder for folder in _SPARE_FOLDERS if folder.is_dir() and not folder.is_symlink()]
    spare_folders = [folder for folder in spare_folders if folder not in in_use and needed.isdisjoint(folder.parents)]
    if TMP in needed or TMP.is_symlink() or not spare_folders:
        return False

    old_tmp = spare_folders[0]
    _bind(TMP, old_tmp)
    _mount_empty(TMP)
    for path in in_use:
        if path.parent == TMP and not path.exists():
            path.symlink_to(old_tmp / path.name)
    return True


def _bind(source: Path, target: Path) -> None:
    kernel.call("mount", bytes(source), bytes(target), None, _BIND_RECURSIVELY, None)


def _mount_empty(folder: Path) -> None:
    kernel.call("mount", b"tmpfs", bytes(folder), b"tmpfs", _NO_SETUID_OR_DEVICES, None)


def _reap_orphans() -> NoReturn:
    """Reap orphaned processes until this process is killed. The kernel then ends all others in the namespace."""
    kernel.prctl(kernel.SET_PARENT_DEATH_SIGNAL, signal.SIGKILL)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        signal.pause()


def _exit_with_child(child: int, first: int) -> NoReturn:
    """Forward signals to `child` until it ends, and then exit with its status, or by the signal that ended it.

    `first` is the first process of the PID namespace. Killing it ends all processes that the child has left.
    """

    def forward(number: int, _: object) -> None:
        with suppress(ProcessLookupError):
            os.kill(child, number)

    for number in FORWARDED:
        signal.signal(number, forward)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, FORWARDED)

    _, wait_status = os.waitpid(child, 0)
    status = os.waitstatus_to_exitcode(wait_status)
    os.kill(first, signal.SIGKILL)
    os.waitpid(first, 0)

    if status < 0:
        with suppress(OSError):  # SIGKILL has no handler.
            signal.signal(-status, signal.SIG_DFL)
        signal.raise_signal(-status)
    os._exit(status)
