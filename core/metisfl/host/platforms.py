"""Differences between Linux and macOS. The rest of the project is the same for both."""

import errno
import os
import sys


def usable_processors() -> int:
    """Number of processors that this process may use, at least 1."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    else:  # noqa: RET505 (mypy knows then that this is reached on other platforms)
        return os.cpu_count() or 1


def physical_memory() -> int:
    """The machine's memory in bytes."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def peak_memory() -> int:
    """The largest amount of memory that this process has used so far, in bytes."""
    import resource  # commands for clusters also import this module on Windows

    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak * 1024 if sys.platform == "linux" else peak


def sync_data(descriptor: int) -> None:
    """Write a file's content to the disk, without its times if possible. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)


def drop_cached(descriptor: int) -> None:
    """On Linux, free the memory that caches the synced parts of a file. Raises OSError."""
    if sys.platform == "linux":
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def reserve(descriptor: int, size: int) -> None:
    """Set the size of a new file. On Linux, this reserves the disk space and raises OSError if there is not enough."""
    if sys.platform == "linux":
        # ext4 takes all free blocks before it fails, and until they are freed, every other write to the disk fails.
        # File systems without a size report no blocks at all.
        disk = os.fstatvfs(descriptor)
        if disk.f_blocks and size > disk.f_bavail * disk.f_frsize:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        os.posix_fallocate(descriptor, 0, size)
    else:
        os.ftruncate(descriptor, size)
