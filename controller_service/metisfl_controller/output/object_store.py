"""S3, Google Cloud Storage and Azure as destinations. Only this module imports obstore.

The time limit of a request includes sending its body, and is the same for all requests of a client. It is long, because
uplinks may be slow, and S3 may take minutes to assemble an object from its parts. TCP detects broken connections much
earlier.
"""

import asyncio
import io
import math
import re
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Literal

from metisfl.host.extras import how_to_install
from metisfl_controller.output.destination import DestinationError, ExistsError, ForbiddenError

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig

REQUEST_SECONDS = 900
PARTS_AT_ONCE = 4
MIN_PART_BYTES = 8 << 20
MAX_PARTS = 10_000
"""Limit of S3: docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html."""

_BRIEF_RETRIES: RetryConfig = {"max_retries": 2, "retry_timeout": timedelta(seconds=20)}
"""The retries for small objects. The delivery reports errors and tries again."""

_PATIENT_RETRIES: RetryConfig = {
    "max_retries": 1000,
    "retry_timeout": timedelta(minutes=10),
    "backoff": {"init_backoff": timedelta(milliseconds=100), "max_backoff": timedelta(seconds=15), "base": 3},
}
"""The retries for models, whose upload would have to start again from the beginning. Requests are repeated with the
same signature, which is not valid for much longer."""

_MAX_MESSAGE_CHARACTERS = 300


class ObjectStore:
    """A folder in an object store as a `Destination`. Credentials come from the environment."""

    def __init__(self, url: str, folder: str) -> None:
        """Create the clients for `folder` below a URL.

        Raises DestinationError if the URL or the environment is invalid.
        """
        try:
            import obstore
            from obstore import exceptions
            from obstore.store import from_url
        except ImportError as error:
            raise DestinationError(f"obstore is not installed; {how_to_install('output')}") from error
        self._obstore = obstore
        self._errors = (exceptions.BaseError, OSError, ValueError, NotImplementedError)
        self._forbidden = exceptions.PermissionDeniedError
        self._exists = exceptions.AlreadyExistsError
        self._folder = folder

        options: ClientConfig = {
            "connect_timeout": timedelta(seconds=10),
            "timeout": timedelta(seconds=REQUEST_SECONDS),
            # An endpoint with http:// is intended, for example for a store in the cluster.
            "allow_http": True,
        }
        # There is one client for small objects and one for models, because they differ in their retries.
        try:
            self._small = from_url(url, client_options=options, retry_config=_BRIEF_RETRIES)
            self._large = from_url(url, client_options=options, retry_config=_PATIENT_RETRIES)
        except self._errors as error:
            raise DestinationError(_words(error)) from error

    async def read(self, name: str) -> bytes | None:
        try:
            response = await self._obstore.get_async(self._small, f"{self._folder}/{name}")
            return bytes(await response.bytes_async())
        except FileNotFoundError:
            return None
        except self._forbidden as error:
            raise ForbiddenError(_words(error)) from error
        except self._errors as error:
            raise DestinationError(_words(error)) from error

    async def write(self, name: str, content: Path | BinaryIO | bytes) -> None:
        if isinstance(content, Path | bytes):
            await self._put(name, content)
        else:
            with content:
                await self._put(name, content)

    async def create(self, name: str, content: bytes) -> None:
        await self._put(name, content, mode="create")

    async def _put(
        self, name: str, content: Path | BinaryIO | bytes, mode: Literal["create", "overwrite"] = "overwrite"
    ) -> None:
        """Upload an object. Files are sent in parts, and are retried for longer than bytes."""
        try:
            if isinstance(content, bytes):
                client = self._small
                size = len(content)
            else:
                client = self._large
                size = await asyncio.to_thread(_size, content)
            await self._obstore.put_async(
                client,
                f"{self._folder}/{name}",
                content,
                mode=mode,
                chunk_size=part_bytes(size),
                max_concurrency=PARTS_AT_ONCE,
            )
        except self._exists as error:
            raise ExistsError(_words(error)) from error
        except self._errors as error:
            raise DestinationError(_words(error)) from error


def _size(content: Path | BinaryIO) -> int:
    if isinstance(content, Path):
        return content.stat().st_size
    size = content.seek(0, io.SEEK_END)
    content.seek(0)
    return size


def part_bytes(size: int) -> int:
    """Size of the parts in which an object of `size` bytes is sent: as small as the maximum number of parts allows."""
    return max(MIN_PART_BYTES, math.ceil(size / MAX_PARTS))


def _words(error: BaseException) -> str:
    """Return an error's first paragraph as one short line that is safe to log.

    Durations are removed, so that repeated errors have the same text. Query strings are removed, because signed URLs
    contain secrets there.
    """
    first_paragraph = str(error).strip().partition("\n\n")[0]
    text = re.sub(r"\?\S+", "?…", first_paragraph)
    text = re.sub(r" in [0-9.]+[mµn]?s\b(, after [^-]*[^- ])?", "", text)  # such as " in 1.5ms, after 2 retries"
    text = re.sub(r"\s+", " ", text) or type(error).__name__
    return text if len(text) <= _MAX_MESSAGE_CHARACTERS else f"{text[:_MAX_MESSAGE_CHARACTERS]}…"
