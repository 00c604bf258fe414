"""A folder on a mounted volume as a destination."""

import asyncio
import threading
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO
from urllib.parse import unquote, urlsplit

from metisfl.host.durability import make_directory
from metisfl.host.files import remove_left_overs, replacing
from metisfl.host.platforms import sync_data
from metisfl_controller.output.destination import DestinationError, ExistsError, ForbiddenError

_PIECE_BYTES = 32 << 20
"""Files are synced in pieces of this size, because dirty pages of a large file could fill a container's memory."""


class Folder:
    """A folder on a volume as a `Destination`. Other processes must not write to it."""

    def __init__(self, url: str, folder: str) -> None:
        """Use `folder` below a file: URL. Raises DestinationError if the URL names another machine."""
        parts = urlsplit(url)
        if parts.netloc not in ("", "localhost"):
            raise DestinationError(f"{url} contains the host '{parts.netloc}'; a folder's URL is file:///path")
        self._path = Path(unquote(parts.path)) / folder

    async def read(self, name: str) -> bytes | None:
        path = self._path / name
        return await _in_thread(lambda: path.read_bytes() if path.exists() else None)

    async def write(self, name: str, content: Path | BinaryIO | bytes) -> None:
        given_up = threading.Event()
        try:
            await _in_thread(lambda: self._write(name, content, given_up))
        finally:
            given_up.set()

    async def create(self, name: str, content: bytes) -> None:
        if await _in_thread((self._path / name).exists):
            raise ExistsError(f"{self._path / name} exists")
        await self.write(name, content)

    def _write(self, name: str, content: Path | BinaryIO | bytes, given_up: threading.Event) -> None:
        """Write a file atomically. This blocks, and stops early if `given_up` is set."""
        make_directory((self._path / name).parent)
        remove_left_overs(self._path / name)  # of a controller that was killed
        with replacing(self._path / name) as file:
            if isinstance(content, bytes):
                file.write(content)
                return
            with content.open("rb") if isinstance(content, Path) else content as source:
                while piece := source.read(_PIECE_BYTES):
                    if given_up.is_set():
                        raise InterruptedError(f"{name} is no longer needed")
                    file.write(piece)
                    file.flush()
                    sync_data(file.fileno())


async def _in_thread[T](call: Callable[[], T]) -> T:
    """Run a call in a thread, because the volume may be a slow network file system. Raises DestinationError."""
    try:
        return await asyncio.to_thread(call)
    except PermissionError as error:
        raise ForbiddenError(str(error)) from error
    except OSError as error:
        raise DestinationError(str(error)) from error
