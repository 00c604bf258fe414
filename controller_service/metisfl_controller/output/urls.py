"""Creates the destination for `spec.output.url`."""

from __future__ import annotations

from metisfl_controller.output.destination import Destination
from metisfl_controller.output.folder import Folder
from metisfl_controller.output.object_store import ObjectStore


def open_destination(url: str, folder: str) -> Destination:
    """Open the `folder` below a URL. Raises DestinationError."""
    return Folder(url, folder) if url.startswith("file:") else ObjectStore(url, folder)
