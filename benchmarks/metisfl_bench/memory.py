"""Reads the memory use of a process from Linux. psutil does not report the peak."""

from pathlib import Path


def memory_bytes(pid: int, field: str) -> int:
    """A field of /proc/PID/status, such as `VmRSS` or `RssAnon`. Raises OSError if the process has ended."""
    _, found, rest = Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")
    if not found:
        # A process that has ended keeps its file, without these fields, until its parent waits for it.
        raise ProcessLookupError(f"the kernel reports no {field} for process {pid}")
    return 1024 * int(rest.split()[0])


def peak_bytes(pid: int) -> int:
    """The largest resident memory of the process so far. Raises OSError if the process has ended."""
    return memory_bytes(pid, "VmHWM")
