"""Reads and writes model files. A file with its final name is always complete.

Files are read and written in pieces, directly from and to the flat buffer, so there is never a second copy of the model
in memory.
"""

import hashlib
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from io import BufferedReader
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.host.durability import make_directory, sync
from metisfl.host.files import renaming
from metisfl.host.platforms import drop_cached, sync_data
from metisfl.text import shortened
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.tensor_files import TensorLocation, content, pieces, read_header
from metisfl_controller.aggregation.mapped import WRITTEN_BACK_BYTES, is_mapped, mapped_file, release
from metisfl_controller.aggregation.memory import LARGE_MODEL_BYTES

type Allocate = Callable[[int], Buffer]
"""Allocates a zeroed, aligned buffer with this number of bytes."""

_UNFINISHED = re.compile(r"(v[0-9-]+(-rule)?|frozen)\.tmp")
"""Temporary files of versions, rules' states, stored updates, and frozen tensors."""

_HASHED_BESIDE_BYTES = 1 << 20
"""From this size on, a second thread computes the checksum while the file is written and synced."""


def write_model(path: Path, layout: Layout, model: Buffer, metadata: dict[str, str]) -> tuple[str, int]:
    """Write a file, sync it, and rename it. Returns its SHA-256 and its size in bytes. Raises OSError."""
    return write_tensors(path, layout.views(model), metadata)


def write_tensors(path: Path, tensors: Mapping[str, NDArray[Any]], metadata: dict[str, str]) -> tuple[str, int]:
    """Write a file of contiguous arrays, sync it, and rename it. Returns its SHA-256 and its size in bytes."""
    # Hash a large model in another thread while it is written, unless that would read mapped files twice.
    if _total_bytes(tensors) >= _HASHED_BESIDE_BYTES and not any(map(is_mapped, tensors.values())):
        sha256, size = write_while_hashing(path, tensors, metadata)
        return sha256.result(), size
    digest = hashlib.sha256()
    size = _write_durably(path, _hashed(digest.update, content(tensors, metadata)), _total_bytes(tensors))
    return digest.hexdigest(), size


def write_while_hashing(
    path: Path, tensors: Mapping[str, NDArray[Any]], metadata: dict[str, str]
) -> tuple[Future[str], int]:
    """Write a file as `write_tensors` does, but do not wait for its SHA-256. The arrays must not change until then."""

    def sha256() -> str:
        digest = hashlib.sha256()
        for piece in content(tensors, metadata):
            digest.update(piece.data)
        return digest.hexdigest()

    hashing = in_hashing_thread(sha256)
    return hashing, _write_durably(path, content(tensors, metadata), _total_bytes(tensors))


def in_hashing_thread[T](call: Callable[[], T]) -> Future[T]:
    """Call a function in a thread of its own, which ends with it."""
    thread = ThreadPoolExecutor(1, thread_name_prefix="hashing")
    result = thread.submit(call)
    thread.shutdown(wait=False)
    return result


def _total_bytes(tensors: Mapping[str, NDArray[Any]]) -> int:
    return sum(tensor.nbytes for tensor in tensors.values())


def _write_durably(path: Path, content: Iterable[Buffer], nbytes: int) -> int:
    """Write a file with about `nbytes` under a temporary name, sync it, and rename it. Returns its size."""
    make_directory(path.parent)
    unfinished = path.with_suffix(".tmp")
    with renaming(unfinished, path):
        size = _write(unfinished, content, large=nbytes >= LARGE_MODEL_BYTES)
    sync(path.parent)
    return size


def _hashed(update: Callable[[memoryview], None], content: Iterable[Buffer]) -> Iterator[Buffer]:
    """Yield the pieces of `content`, and pass each to a digest's `update` first."""
    for piece in content:
        update(piece.data)
        yield piece


def _write(path: Path, content: Iterable[Buffer], *, large: bool) -> int:
    """Write a file and sync it. Returns its size.

    A `large` file is synced while it is written, because dirty pages could fill a container's memory. Its synced pages
    then leave the cache, so that the next ones reuse them: new pages cost more time than the disk.
    """
    size = synced_size = 0
    with path.open("wb") as file:
        for piece in content:
            file.write(piece.data)
            release(piece, written=False)
            size += piece.size
            if large and size - synced_size >= WRITTEN_BACK_BYTES:
                file.flush()
                sync_data(file.fileno())
                drop_cached(file.fileno())
                synced_size = size
        file.flush()
        os.fsync(file.fileno())
    return size


def remove_unfinished(directory: Path) -> None:
    """Remove temporary files of `write_tensors` whose process was killed. No process may be writing to the directory.
    Raises OSError."""
    for unfinished in directory.glob("*.tmp"):
        if _UNFINISHED.fullmatch(unfinished.name):
            unfinished.unlink(missing_ok=True)


def read_model(path: Path, layout: Layout, sha256: str, allocate: Allocate = aligned_zeros) -> Buffer:
    """The model as a flat buffer. Raises OSError or ValueError if the file is missing, damaged, or has another
    layout."""
    with _open_verified(path, sha256) as file:
        return _read_into_buffer(file, layout, allocate)


def read_buffers(path: Path, sha256: str, allocate: Allocate = aligned_zeros) -> dict[str, Buffer]:
    """The flat byte arrays that `write_tensors` has written. Raises OSError or ValueError if the file is missing,
    damaged, or has other content."""
    with _open_verified(path, sha256) as file:
        buffers = {}
        for name, location in read_header(file).locations.items():
            if location.tensor.dtype != "uint8" or len(location.tensor.shape) != 1:
                raise ValueError(f"'{name}' is {location.tensor}, expected bytes")
            buffers[name] = allocate(location.nbytes)
            fill(file, location, buffers[name])
        return buffers


def map_buffers(path: Path, sha256: str) -> dict[str, Buffer]:
    """Return the arrays that `read_buffers` would read as read-only views of the file, which take nothing of the memory
    budget."""
    with _open_verified(path, sha256) as file:
        whole = mapped_file(path, os.fstat(file.fileno()).st_size)
        return {
            name: whole[location.start : location.start + location.nbytes]
            for name, location in read_header(file).locations.items()
        }


def read_metadata(path: Path) -> Mapping[str, str]:
    """The metadata in the file. Raises OSError or ValueError if the file is missing or invalid."""
    with path.open("rb") as file:
        return read_header(file).metadata


def fill(file: BufferedReader, location: TensorLocation, tensor: NDArray[np.generic]) -> None:
    """Read a tensor's bytes. Raises ValueError if the file is too short."""
    file.seek(location.start)
    for piece in pieces(tensor):
        if file.readinto(piece.data) != piece.size:
            raise ValueError(f"the file ends within tensor '{location.tensor.name}'")
        release(piece, written=True)


@contextmanager
def _open_verified(path: Path, sha256: str) -> Iterator[BufferedReader]:
    """Opens a file and verifies its checksum. Errors name the file. Raises OSError or ValueError."""
    with path.open("rb") as file:
        actual_sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        if actual_sha256 != sha256:
            raise ValueError(f"{path.name} is damaged: its SHA-256 is {actual_sha256}, expected {sha256}")
        try:
            yield file
        except ValueError as error:
            raise ValueError(f"{path.name}: {error}") from error


def _read_into_buffer(file: BufferedReader, layout: Layout, allocate: Allocate) -> Buffer:
    """Read a model file into a flat buffer. Raises ValueError if its tensors do not match the layout."""
    locations = read_header(file).locations
    names = {tensor.name for tensor in layout.tensors}
    problems = [f"tensor '{name}' is not part of the model" for name in locations if name not in names]
    for tensor in layout.tensors:
        location = locations.get(tensor.name)
        if location is None:
            problems.append(f"tensor '{tensor.name}' is missing")
        elif (location.tensor.dtype, location.tensor.shape) != (tensor.dtype, tensor.shape):
            problems.append(f"tensor '{tensor.name}' is {location.tensor}, expected {tensor}")
    if problems:
        raise ValueError("; ".join(shortened(problems, 5)))

    model = allocate(layout.nbytes)
    for name, view in layout.views(model).items():
        fill(file, locations[name], view)
    return model
