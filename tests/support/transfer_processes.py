"""Finds the transfer processes of a controller."""

from contextlib import suppress
from pathlib import Path


def transfer_processes_of(controller: int) -> list[int]:
    """Return the ids of the living transfer processes of the process `controller`."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            parent = int((folder / "stat").read_text().rpartition(")")[2].split()[1])
            if parent == controller and b"metisfl_controller.transfer_processes" in (folder / "cmdline").read_bytes():
                found.append(int(folder.name))
    return found


def state_of(process: int) -> str:
    """Return a process's state as in proc(5), such as T if it is paused, or Z if it has ended."""
    try:
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"
