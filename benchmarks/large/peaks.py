"""The most memory and disk that a command has used, as seen from outside. It reads Linux's /proc."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from metisfl_bench.memory import peak_bytes


class Peaks:
    """Call `sample` often while the command runs. Its controller and sites are recognised by one of their arguments."""

    def __init__(self, command: int, folder: Path, *, controller: str, site: str) -> None:
        self.controllers: dict[int, int] = {}
        """The peak resident memory of each process that was a controller, by its ID."""
        self.sites: dict[int, int] = {}
        """The same for the sites."""
        self.disk_bytes = 0
        self._command = psutil.Process(command)
        self._folder = folder
        self._by_argument = {controller: self.controllers, site: self.sites}

    def sample(self) -> None:
        processes = [self._command, *self._command.children(recursive=True)]
        for process in processes:
            with suppress(psutil.Error, OSError):
                arguments = process.cmdline()
                # Until it starts its own program, a child has its parent's arguments.
                if arguments == psutil.Process(process.ppid()).cmdline():
                    continue
                for argument in self._by_argument.keys() & arguments:
                    self._by_argument[argument][process.pid] = peak_bytes(process.pid)
        self.disk_bytes = max(self.disk_bytes, disk_bytes(self._folder, (process.pid for process in processes)))

    def has_lost_a_process(self) -> bool:
        return not all(map(psutil.pid_exists, self.controllers | self.sites))


def disk_bytes(folder: Path, processes: Iterable[int]) -> int:
    """The space of the files below a folder, and of those on its disk that are deleted but open in these processes.

    A file with several names counts once.
    """
    files = list(_statuses(parent / name for parent, _, names in folder.walk() for name in names))
    device = folder.stat().st_dev
    for process in processes:
        with suppress(OSError):
            opened = _statuses(Path(f"/proc/{process}/fd").iterdir(), follow_symlinks=True)
            files += [file for file in opened if file.st_nlink == 0 and file.st_dev == device]
    return 512 * sum({file.st_ino: file.st_blocks for file in files}.values())


def _statuses(paths: Iterable[Path], follow_symlinks: bool = False) -> Iterator[os.stat_result]:
    """The status of each file that still exists."""
    for path in paths:
        with suppress(OSError):
            yield path.stat(follow_symlinks=follow_symlinks)
