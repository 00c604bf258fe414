"""The interface of destinations for models, and their errors."""

from pathlib import Path
from typing import BinaryIO, Protocol


class DestinationError(Exception):
    """The destination cannot be read or written. The message is one line without secrets."""


class ForbiddenError(DestinationError):
    """The object may not be read. If the credentials do not allow listing objects, stores also report this for objects
    that do not exist."""


class ExistsError(DestinationError):
    """An object of this name exists, or is just being created."""


class Destination(Protocol):
    """A folder of objects. An object only becomes visible when it is complete, and is durable after it was written. All
    methods raise DestinationError. Requests to a store have time limits."""

    async def read(self, name: str) -> bytes | None:
        """The content of an object; None if it does not exist. Raises ForbiddenError."""
        ...

    async def write(self, name: str, content: Path | BinaryIO | bytes) -> None:
        """Create or replace an object. Closes `content` if it is a file object."""
        ...

    async def create(self, name: str, content: bytes) -> None:
        """Create an object. Raises ExistsError if it already exists."""
        ...
