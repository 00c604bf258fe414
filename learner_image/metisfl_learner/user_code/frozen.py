"""Tensors that never change, such as a pretrained model with an adapter.

They are sent as one safetensors file. Each learner has its own copy, and compares its checksum with the federation's.
Only learners with other values download the file, and keep it in the state directory if there is one.
"""

import hashlib
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.tensor_files import content
from metisfl.wire.unsent import FrozenTensors

_FILE = "frozen.safetensors"


def without(ties: Mapping[str, str], weights: Mapping[str, NDArray[Any]]) -> dict[str, NDArray[Any]]:
    """Return these weights without the additional names of tied tensors."""
    return {name: array for name, array in weights.items() if name not in ties}


def describe(weights: Mapping[str, NDArray[Any]]) -> FrozenTensors | None:
    """Return the description of the file with these tensors, without writing it; None if there are none. Raises
    LayoutError."""
    if not weights:
        return None
    layout = Layout.of(weights, frozen=weights)
    digest = hashlib.sha256()
    nbytes = 0
    for piece in content(weights, {}):
        digest.update(piece.data)
        nbytes += piece.size
    return FrozenTensors(layout, digest.hexdigest(), nbytes)


def file_of(weights: Mapping[str, NDArray[Any]], folder: Path | None) -> Buffer:
    """Return a file with these tensors as a memory map. It uses space in `folder` as long as there are references to
    the result. Raises OSError."""
    if folder is not None:
        folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryFile(dir=folder) as file:
        for piece in content(weights, {}):
            file.write(piece.data)
        file.flush()
        return np.memmap(file, np.uint8, "r")


class FederationCopy:
    """The federation's frozen tensors on this machine."""

    def __init__(self, folder: Path | None, sha256: str) -> None:
        self._folder = folder
        self._sha256 = sha256

    def kept(self) -> BinaryIO | None:
        """Return the file that an earlier process has downloaded, if it is the right one."""
        if self._folder is not None:
            with suppress(OSError):
                file = (self._folder / _FILE).open("rb")
                if self.is_whole(file):
                    return file
                file.close()
        return None

    def new(self) -> BinaryIO:
        """Return an empty file for the download. Raises OSError."""
        if self._folder is None:
            return tempfile.TemporaryFile()
        self._folder.mkdir(parents=True, exist_ok=True)
        return self._unfinished(self._folder).open("w+b")

    def is_whole(self, file: BinaryIO) -> bool:
        """Return whether a file has the expected content."""
        file.seek(0)
        return hashlib.file_digest(file, "sha256").hexdigest() == self._sha256  # type: ignore[call-overload, no-any-return]

    def keep(self) -> None:
        """Store the completely downloaded file for later processes. Raises OSError."""
        if self._folder is not None:
            self._unfinished(self._folder).replace(self._folder / _FILE)

    @staticmethod
    def _unfinished(folder: Path) -> Path:
        return (folder / _FILE).with_suffix(".tmp")
