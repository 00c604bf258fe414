"""Lists the files to send, and reads them in batches of bounded size."""

import hashlib
import os
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from metisfl_driver.cluster.put.receiver import STAGING, Piece

BATCH_BYTES = 4 << 20
BATCH_FILES = 500

Stamp = tuple[int, int]
"""A file's size and its time of modification in nanoseconds, which show whether it has changed."""


class SourceError(Exception):
    """The files cannot be sent. The message says why and what to do."""


@dataclass(frozen=True, slots=True)
class File:
    """A file on this machine, as it was when it was listed. `target` is its path on the volume.

    Its content is the `size` bytes of `source` from `start` on, so it may also be a member of an archive.
    """

    source: Path
    target: str
    size: int
    stamp: Stamp
    start: int = 0


@dataclass
class Listing:
    """What is to be put on a volume."""

    files: list[File] = field(default_factory=list)
    empty_folders: list[str] = field(default_factory=list)
    """Their paths on the volume. They are kept, because the folders of an image data set determine its classes."""


@dataclass
class Batch:
    """Parts of files that are sent in one request. `content` holds their bytes, one after the other."""

    pieces: list[Piece] = field(default_factory=list)
    content: bytearray = field(default_factory=bytearray)


def list_files(source: Path, target: PurePosixPath) -> Listing:
    """List the file `source`, or everything in the folder `source`, to be put at the path `target` of a volume.

    Symbolic links are followed. Raises SourceError, and OSError if something cannot be read.
    """
    if target.is_absolute() or ".." in target.parts:
        raise SourceError(f"{target} is not inside the volume; give a path relative to its root, without '..'")
    listing = Listing()
    _add(listing, source, target, parents=())
    if not listing.files:
        raise SourceError(f"{source} contains no files")
    return listing


def stamp_of(status: os.stat_result) -> Stamp:
    return status.st_size, status.st_mtime_ns


def total_bytes(files: Iterable[File]) -> int:
    return sum(file.size for file in files)


def batches(files: Iterable[File]) -> Iterator[Batch]:
    """Read the files. Raises SourceError if one has changed since it was listed, and OSError."""
    batch = Batch()
    for file in files:
        for offset, content in _parts(file):
            if len(batch.pieces) == BATCH_FILES or len(batch.content) + len(content) > BATCH_BYTES:
                yield batch
                batch = Batch()
            batch.pieces.append((file.target, offset, len(content), hashlib.sha256(content).hexdigest()))
            batch.content += content
    if batch.pieces:
        yield batch


def _add(listing: Listing, source: Path, target: PurePosixPath, parents: tuple[os.stat_result, ...]) -> None:
    """Add a file, or a folder's content. `parents` are the folders through which `source` was reached."""
    status = source.stat()
    if target.parts == (STAGING,) or target.parent.parts[:1] == (STAGING,):
        raise SourceError(f"the name {STAGING} is reserved for unfinished files; choose another name")
    if stat.S_ISREG(status.st_mode):
        listing.files.append(File(source, str(target), status.st_size, stamp_of(status)))
        return
    if not stat.S_ISDIR(status.st_mode):
        raise SourceError(f"{source} is neither a regular file nor a folder, so it cannot be copied")
    if any(os.path.samestat(status, parent) for parent in parents):
        raise SourceError(f"{source} is a link to a folder that contains it; remove the link")

    children = sorted(source.iterdir())
    if not children:
        listing.empty_folders.append(str(target))
    for child in children:
        _add(listing, child, target / child.name, (*parents, status))


def _parts(file: File) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the content of each part of a file. An empty file has one empty part."""
    with file.source.open("rb") as opened:
        opened.seek(file.start)
        for offset in range(0, max(file.size, 1), BATCH_BYTES):
            yield offset, opened.read(min(BATCH_BYTES, file.size - offset))
        status = os.fstat(opened.fileno())
    if stamp_of(status) != file.stamp:
        raise SourceError(f"{file.source} has changed while it was read; try again when nothing writes to it")
