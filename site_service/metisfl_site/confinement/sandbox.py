"""Permanently restricts the calling process and all processes that it starts."""

import os
import socket
import struct
import sys
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from metisfl_site.confinement import kernel, landlock, namespaces, seccomp, system
from metisfl_site.confinement.gaps import ConfinementError
from metisfl_site.confinement.namespaces import PROC, SHARED_MEMORY, TMP

_NETLINK = 16
_CAPABILITIES_VERSION = 0x20080522
_MAX_ENTRIES = 100_000
_TO_READABLE = "to spec.datasets.NAME.readable in site.yaml, or to --readable of `metisfl join`"


@dataclass(frozen=True)
class Sandbox:
    """What a confined process may use. Paths are absolute, and include everything below them."""

    readable: Collection[Path]
    writable: Collection[Path]
    hidden: Collection[Path] = ()
    """Paths that cannot be read as a part of a readable folder, but only if they are named themselves."""

    namespaces: bool = False
    """Whether the process gets its own loopback interface and shared memory."""

    network: bool = False
    """Whether a process without namespaces may use the machine's network."""

    isolated: bool = False
    """Whether a process with namespaces also gets its own processes, /proc and /tmp, and can change the permissions of
    its files."""

    @property
    def names_threads(self) -> bool:
        """Whether the process's children can name their threads, without which CUDA finds no device.

        That needs the right to write in all of /proc. In the machine's own /proc, it also lets a study change the
        OOM scores of the user's processes, so it is only given for a GPU. Root could change the kernel's settings.
        """
        return self.isolated or (system.has_nvidia_gpu() and os.geteuid() != 0)

    def check(self) -> None:
        """Check that the sandbox's paths are consistent.

        Raises ConfinementError if a hidden or read-only path is inside of a writable folder, or if a path that the
        study needs is in /dev/shm.
        """
        for path in (*self.readable, *self.writable):
            if Path(os.path.realpath(path)).is_relative_to(SHARED_MEMORY):
                raise ConfinementError(f"a confined study cannot use {path}; move it out of {SHARED_MEMORY}")
        protected = {Path(os.path.realpath(path)): path for path in (*self.hidden, *self.readable)}
        for writable in self.writable:
            folder = writable.resolve()
            for real_path, path in protected.items():
                if real_path.is_relative_to(folder):
                    raise ConfinementError(f"a confined study can write {folder}, so {path} must not be in that folder")

    def check_links(self, data: Path) -> None:
        """Check that a confined study can follow the symbolic links in the data folder.

        Raises ConfinementError if a link in this folder leads out of reach. `glob` and `os.walk` skip a folder that
        they cannot read, so a study would silently use a part of its data.
        """
        for link, target in self._out_of_reach(_links(data)):
            raise ConfinementError(
                f"{link} is a link to {target}, which a confined study cannot read; remove the link, or add its "
                f"target {_TO_READABLE}"
            )

    def warnings(self, folders: Iterable[Path], parameters: Mapping[str, str]) -> Iterator[str]:
        """Yield warnings about paths that a study cannot read, but may not need: the first such link in each of the
        folders, and the paths in the site's parameters."""
        advice = f"which a confined study cannot read, and may take for empty. If it needs that, add it {_TO_READABLE}"
        for folder in folders:
            for link, target in islice(self._out_of_reach(_links(folder)), 1):
                yield f"{link} is a link to {target}, {advice}"
        for name, value in parameters.items():
            is_path = os.sep in value.rstrip(os.sep)
            for _, target in self._out_of_reach([Path(value)] if is_path else []):
                yield f"the parameter {name} names {target}, {advice}"

    def _out_of_reach(self, paths: Iterable[Path]) -> Iterator[tuple[Path, Path]]:
        """Yield the paths that only the confinement makes unreadable, each with its target."""
        granted = {Path(os.path.realpath(path)) for path, rights in self._grants() if rights != landlock.LIST}
        for path in paths:
            target = Path(os.path.realpath(path))
            if granted.isdisjoint((target, *target.parents)) and os.access(target, os.R_OK):
                yield path, target

    def enter(self) -> None:
        """Restrict the calling process, which must have one thread. If `isolated`, this returns in a child.

        Restrictions that the kernel lacks are left out, and `probe` finds them. Raises OSError.
        """
        if sys.platform == "linux":
            grants = [(path, landlock.OVERWRITE) for path in _outputs()]
            grants.append((PROC if self.names_threads else PROC / "self" / "task", landlock.OVERWRITE))

            if self.namespaces:
                namespaces.enter()
            if self.isolated:
                current_folder = Path.cwd()
                namespaces.isolate_processes()
                namespaces.make_read_only(self.writable)
                if namespaces.replace_tmp([*self.readable, *self.writable, *self.hidden, current_folder]):
                    grants.append((TMP, landlock.WRITE))
                os.chdir(current_folder)  # A new mount may cover the current folder.

            # Give up all capabilities for good, and then restrict files and system calls.
            kernel.prctl(kernel.SET_NO_NEW_PRIVILEGES, 1)
            kernel.call("capset", struct.pack("Ii", _CAPABILITIES_VERSION, 0), bytes(24))
            landlock.restrict([*self._grants(), *grants])
            network_families = (socket.AF_INET, socket.AF_INET6, _NETLINK) if self.namespaces or self.network else ()
            seccomp.restrict((socket.AF_UNIX, *network_families), allows_chmod=self.isolated)

    def _grants(self) -> Iterator[tuple[Path, int]]:
        """Yield each path that the process may use, with its Landlock rights."""
        hidden = {path.resolve() for path in self.hidden}
        for path in self.readable:
            yield from _read_grants_without(Path(os.path.realpath(path)), hidden)
        for path in (*self.writable, SHARED_MEMORY):
            yield path, landlock.WRITE


def _outputs() -> Iterator[Path]:
    """Yield the /proc links to the files behind stdout and stderr, so that /dev/stdout and /dev/stderr can be opened.

    This grants nothing new, because the process can already write and truncate these files. Pipes are left out, because
    Landlock does not restrict them.
    """
    for descriptor in (1, 2):
        with suppress(OSError):
            link = Path(f"/proc/self/fd/{descriptor}")
            path = link.readlink()
            if path.is_absolute() and os.path.samestat(path.stat(), os.fstat(descriptor)):
                yield link


def _links(folder: Path) -> Iterator[Path]:
    """Yield the links among the first entries below a folder, level by level. A data set can have millions of files."""
    folders = deque([folder])
    entries_left = _MAX_ENTRIES
    while folders and entries_left:
        with suppress(OSError), os.scandir(folders.popleft()) as entries:
            for entry in islice(entries, entries_left):
                entries_left -= 1
                if entry.is_symlink():
                    yield Path(entry)
                elif entry.is_dir():
                    folders.append(Path(entry))


def _read_grants_without(path: Path, hidden: Collection[Path]) -> Iterator[tuple[Path, int]]:
    """Yield the rights to read `path` except what is hidden.

    Landlock has no exceptions, so a folder with a hidden path is granted entry by entry.
    """
    if not any(hidden_path.is_relative_to(path) for hidden_path in hidden):
        yield path, landlock.READ
    elif path not in hidden and path.is_dir():
        yield path, landlock.LIST
        with suppress(PermissionError):
            for entry in path.iterdir():
                if not entry.is_symlink():
                    yield from _read_grants_without(entry, hidden)
