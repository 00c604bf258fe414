"""What a power loss would take: from the system calls of a program, which of its files and names are on the disk.

A file's content is there once it was synced after the last write; a name that was made, changed or removed once its
directory was. Anything else may be there or not.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.waiting import HANG_SECONDS

ACKNOWLEDGED = "acknowledged: "
"""Begins a line of output by which the program says that something is durable."""

_CALLS = "openat,mkdir,write,pwrite64,writev,ftruncate,fsync,fdatasync,rename,unlink"
_PATH = r'"([^"]*)"'
# strace pads the identifier of a process to five characters.
_BEGUN, _RESUMED = re.compile(r"(\d+) +(.*) <unfinished \.\.\.>"), re.compile(r"(\d+) +<\.\.\. \w+ resumed>(.*)")


@dataclass
class Disk:
    """Of one directory, what is in memory only."""

    root: Path
    names: set[str] = field(default_factory=set)
    contents: set[str] = field(default_factory=set)
    """Files whose content is not on the disk."""
    directories: set[str] = field(default_factory=set)
    """Directories whose names are not."""

    def follow(self, call: str) -> None:
        """Take a system call in. Fails when a file gets its final name before its content is on the disk."""
        if found := re.match(rf"openat\([^,]*, {_PATH}, ([^,)]*)", call):
            if "O_CREAT" in found[2] and found[1] not in self.names:
                self._named(found[1])
        elif found := re.match(rf"mkdir\({_PATH}", call):
            self._named(found[1])
        elif found := re.match(r"(write|pwrite64|writev|ftruncate)\(\d+<([^>]*)>", call):
            self.contents.add(found[2])
        elif found := re.match(r"(fsync|fdatasync)\(\d+<([^>]*)>", call):
            self.contents.discard(found[2])
            self.directories.discard(found[2])
        elif found := re.match(rf"unlink\({_PATH}", call):
            self._named(found[1])
            self.contents.discard(found[1])
            self.names.discard(found[1])
        elif found := re.match(rf"rename\({_PATH}, {_PATH}", call):
            assert found[1] not in self.contents, f"renamed before it was synced: {call}"
            self._named(found[1])
            self._named(found[2])
            self.names.discard(found[1])

    def lost(self) -> list[str]:
        """What a power loss may take now."""
        return sorted(path for path in self.contents | self.directories if Path(path).is_relative_to(self.root))

    def _named(self, path: str) -> None:
        self.names.add(path)
        self.directories.add(str(Path(path).parent))


def losses(program: Path, root: Path, log: Path) -> dict[str, list[str]]:
    """Run a Python program on `root`; what a power loss would take there whenever it acknowledges something."""
    strace = shutil.which("strace")
    if strace is None or subprocess.run([strace, "true"], capture_output=True, check=False).returncode:
        pytest.skip("strace is not installed, or may not trace here")
    command = [strace, "-f", "-y", "-s", "64", "-o", str(log), "-e", f"trace={_CALLS}", sys.executable, str(program)]
    done = subprocess.run([*command, str(root)], capture_output=True, text=True, timeout=HANG_SECONDS, check=False)
    assert done.returncode == 0, done.stderr
    disk, found = Disk(root), {}
    for call in whole_calls(log.read_text(errors="replace")):
        if acknowledged := re.match(rf'write\(1<[^>]*>, "{ACKNOWLEDGED}([^"\\]*)', call):
            found[acknowledged[1]] = disk.lost()
        elif not re.search(r"\) += -1 ", call):
            disk.follow(call)
    return found


def whole_calls(trace: str) -> Iterator[str]:
    """Whole calls, in the order in which they ended."""
    begun: dict[str, str] = {}
    for line in trace.splitlines():
        if found := _BEGUN.match(line):
            begun[found[1]] = found[2]
        elif found := _RESUMED.match(line):
            yield begun.pop(found[1]) + found[2]
        else:
            yield line.partition(" ")[2].lstrip()
