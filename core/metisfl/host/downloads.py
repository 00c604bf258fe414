"""Saves a model that arrives in pieces. The file is complete and verified, or not written at all."""

import hashlib
from collections.abc import Iterable
from pathlib import Path

from metisfl.host.files import replacing

SHA256_HEADER = "X-Metisfl-Sha256"
VERSION_HEADER = "X-Metisfl-Version"
RESULT_HEADER = "X-Metisfl-Result-Version"


class DownloadError(Exception):
    """The model could not be received, or the received data differ from what was sent."""


def save(chunks: Iterable[bytes], target: Path, sha256: str | None) -> int:
    """Write `chunks` to a temporary file next to `target`, then rename it. Returns the size in bytes.

    Raises DownloadError if the SHA-256 differs from `sha256`, unless that is None, and OSError if the file cannot be
    written. `target` is then unchanged.
    """
    digest = hashlib.sha256()
    size = 0
    with replacing(target) as file:
        for chunk in chunks:
            file.write(chunk)
            if sha256 is not None:
                digest.update(chunk)
            size += len(chunk)
        if sha256 is not None and digest.hexdigest() != sha256.lower():
            raise DownloadError(f"the model arrived damaged: its SHA-256 is {digest.hexdigest()}, not {sha256}")
    return size
