"""Fingerprints of the sources that a learner divides, with which the controller checks that they really are the same.

A fingerprint is a MinHash signature (Broder 1997) of a table's rows, or of a folder's files. Two sources agree in about
as large a share of the signature as they have items in common, so a few new rows or files make little difference. Each
part is an HMAC with a key that the controller does not have, so the controller learns nothing but that share.
"""

import hashlib
import hmac
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.sources import FINGERPRINT_PARTS

_PART_BYTES = 8
_READ_BYTES = 1 << 20


@dataclass
class Fingerprints:
    """Collects a fingerprint for each parameter whose source a learner divides. Without a `key`, there are none."""

    key: str = field(default="", repr=False)
    _found: dict[str, pb.SourceFingerprint] = field(default_factory=dict)

    @property
    def messages(self) -> list[pb.SourceFingerprint]:
        return list(self._found.values())

    def add_rows(self, parameter: str, digests: NDArray[np.uint64]) -> None:
        """Take the fingerprint of a table from the digests of its rows, which depend neither on their order nor on the
        file's format."""
        if self._needs(parameter):
            self._add(parameter, digests, lambda row: digests[row].tobytes())

    def add_path(self, parameter: str, path: str | os.PathLike[str]) -> None:
        """Take the fingerprint of a file or folder, unless it cannot be read. It covers the names of all files, and the
        size and the beginning of a few."""
        if not self._needs(parameter):
            return
        root = Path(path)
        with suppress(OSError):
            names = ["."] if root.is_file() else list(_files_below(root))
            digests = np.array([_digest(os.fsencode(name)) for name in names], dtype=np.uint64)
            self._add(parameter, digests, lambda item: digests[item].tobytes() + _beginning(root / names[item]))

    def _needs(self, parameter: str) -> bool:
        return bool(self.key) and parameter not in self._found

    def _add(self, parameter: str, digests: NDArray[np.uint64], content_of: Callable[[int], bytes]) -> None:
        if not len(digests):
            return
        parts = []
        for number in range(FINGERPRINT_PARTS):
            # An odd factor permutes the digests, so each part chooses another item.
            factor = np.uint64(int.from_bytes(self._sign(f"factor {number}".encode())) | 1)
            item = int(np.argmin(digests * factor))
            parts.append(self._sign(f"part {number} ".encode() + content_of(item)))
        self._found[parameter] = pb.SourceFingerprint(parameter=parameter, key_id=self._sign(b"key"), parts=parts)

    def _sign(self, content: bytes) -> bytes:
        return hmac.digest(self.key.encode(), content, "sha256")[:_PART_BYTES]


def _files_below(folder: Path, prefix: str = "") -> Iterator[str]:
    """Yield the relative paths of the files in a folder. Hidden files and Python's caches are no data."""
    with os.scandir(folder) as entries:
        visible = [entry for entry in entries if not entry.name.startswith(".") and entry.name != "__pycache__"]
    for entry in visible:
        # The folders of classes may be links. Deeper links could form a cycle.
        if not entry.is_dir(follow_symlinks=not prefix):
            yield prefix + entry.name
        elif os.access(entry, os.R_OK):
            yield from _files_below(Path(entry), f"{prefix}{entry.name}/")


def _digest(content: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(content, digest_size=8).digest())


def _beginning(file: Path) -> bytes:
    """Return the size and the first bytes of a regular file. Raises OSError."""
    if not file.is_file():
        return b""
    with file.open("rb") as stream:
        return f"{file.stat().st_size} ".encode() + stream.read(_READ_BYTES)
