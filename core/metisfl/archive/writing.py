"""Writes an archive as a stream of bytes whose size is known in advance."""

import io
import tarfile
from collections.abc import Iterator, Sequence
from typing import BinaryIO

from metisfl.archive.manifest import MANIFEST, ArchiveError, Manifest
from metisfl.arithmetic import ceil_div

PIECE_BYTES = 1 << 20


def archive_bytes(manifest: Manifest) -> int:
    """The size of the archive with this manifest."""
    sizes = [len(_manifest_json(manifest)), *(member.bytes for member in manifest.members)]
    # Each member has a header of one block, and two blocks of zeros end the file.
    return sum(tarfile.BLOCKSIZE + padded(size) for size in sizes) + 2 * tarfile.BLOCKSIZE


def write(manifest: Manifest, files: Sequence[BinaryIO]) -> Iterator[bytes]:
    """Yield the bytes of an archive in pieces.

    `files`: contents of the manifest's members, in the same order.

    Raises ArchiveError if a file is shorter than the manifest says, and OSError if it cannot be read.
    """
    text = _manifest_json(manifest)
    created_at = int(manifest.created.timestamp())
    yield _header(MANIFEST, len(text), created_at)
    yield from _padded_content(MANIFEST, io.BytesIO(text), len(text))
    for member, file in zip(manifest.members, files, strict=True):
        yield _header(member.name, member.bytes, created_at)
        yield from _padded_content(member.name, file, member.bytes)
    yield bytes(2 * tarfile.BLOCKSIZE)


def padded(size: int) -> int:
    """Size of a member's content with padding, as tar files consist of blocks."""
    return ceil_div(size, tarfile.BLOCKSIZE) * tarfile.BLOCKSIZE


def _manifest_json(manifest: Manifest) -> bytes:
    # A reader refuses fields that its release does not know, so optional fields that are not set are left out.
    return manifest.model_dump_json(indent=2, exclude_none=True).encode() + b"\n"


def _header(name: str, size: int, moment: int) -> bytes:
    """Return the tar header of a member. `moment` is its modification time, in seconds since the epoch."""
    info = tarfile.TarInfo(name)
    info.size = size
    info.mtime = moment
    info.mode = 0o600
    # The GNU format stores sizes of 8 GiB and more in a single header.
    return info.tobuf(tarfile.GNU_FORMAT, "ascii", "strict")


def _padded_content(name: str, file: BinaryIO, size: int) -> Iterator[bytes]:
    """Yield `size` bytes of the file in pieces, followed by the zeros that fill the last tar block."""
    remaining_bytes = size
    while remaining_bytes:
        piece = file.read(min(PIECE_BYTES, remaining_bytes))
        if not piece:
            raise ArchiveError(f"{name} is {remaining_bytes} bytes too short")
        remaining_bytes -= len(piece)
        yield piece
    yield bytes(padded(size) - size)
