"""Writes an archive as a stream of bytes whose size is known in advance."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator, Sequence
from typing import BinaryIO

from metisfl.archive.manifest import MANIFEST, ArchiveError, Manifest
from metisfl.arithmetic import ceil_div

PIECE_BYTES = 1 << 20


def archive_bytes(manifest: Manifest) -> int:
    """The size of the archive with this manifest."""
    sizes = [len(_text(manifest)), *(member.bytes for member in manifest.members)]
    return sum(tarfile.BLOCKSIZE + padded(size) for size in sizes) + 2 * tarfile.BLOCKSIZE


def write(manifest: Manifest, files: Sequence[BinaryIO]) -> Iterator[bytes]:
    """Yield the bytes of an archive in pieces.

    `files`: contents of the manifest's members, in the same order.

    Raises ArchiveError if a file is shorter than the manifest says, and OSError if it cannot be read.
    """
    text = _text(manifest)
    moment = int(manifest.created.timestamp())
    yield _header(MANIFEST, len(text), moment)
    yield from _content(MANIFEST, io.BytesIO(text), len(text))
    for member, file in zip(manifest.members, files, strict=True):
        yield _header(member.name, member.bytes, moment)
        yield from _content(member.name, file, member.bytes)
    yield bytes(2 * tarfile.BLOCKSIZE)


def padded(size: int) -> int:
    """Size of a member's content with padding, as tar files consist of blocks."""
    return ceil_div(size, tarfile.BLOCKSIZE) * tarfile.BLOCKSIZE


def _text(manifest: Manifest) -> bytes:
    # Older releases refuse unknown fields, so optional fields that are not set are left out.
    return manifest.model_dump_json(indent=2, exclude_none=True).encode() + b"\n"


def _header(name: str, size: int, moment: int) -> bytes:
    info = tarfile.TarInfo(name)
    info.size = size
    info.mtime = moment
    info.mode = 0o600
    # The GNU format stores sizes of 8 GiB and more in a single header.
    return info.tobuf(tarfile.GNU_FORMAT, "ascii", "strict")


def _content(name: str, file: BinaryIO, size: int) -> Iterator[bytes]:
    left = size
    while left:
        piece = file.read(min(PIECE_BYTES, left))
        if not piece:
            raise ArchiveError(f"{name} is {left} bytes too short")
        left -= len(piece)
        yield piece
    yield bytes(padded(size) - size)
