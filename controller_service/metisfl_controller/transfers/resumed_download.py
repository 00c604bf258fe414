"""Downloads a file by HTTP, and resumes after interruptions.

httpx only repeats attempts to connect. It does not repeat a request whose body has broken off, nor ask for the rest.
"""

import asyncio
import gzip
import shutil
import tempfile
import time
import zlib
from asyncio import sleep
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from email.utils import mktime_tz, parsedate_tz
from pathlib import Path
from typing import BinaryIO

import httpx

from metisfl.backoff import Backoff
from metisfl.host.downloads import DownloadError
from metisfl.host.urls import redacted
from metisfl.logs import ContextLogger
from metisfl_controller.transfers.proxy_transport import ProxyTransport

ATTEMPTS = 6
"""Limit of consecutive attempts that get no further than an earlier one."""

BACKOFF = Backoff(first=1.0, longest=30.0)
MAX_RETRY_AFTER_SECONDS = 600.0

TIMEOUT_SECONDS = 60.0
"""Time limit for a response, and for each part of it."""

_TEMPORARY = (httpx.codes.REQUEST_TIMEOUT, httpx.codes.TOO_MANY_REQUESTS)
_IDENTITY = "identity"


async def download(
    url: str, headers: Mapping[str, str], proxies: Mapping[str, str], folder: Path, log: ContextLogger
) -> tuple[BinaryIO, Mapping[str, str]]:
    """Download a URL into an unlinked file in `folder`. Returns that file, which the caller closes, and the headers.

    `proxies`: an environment with proxy variables. Raises DownloadError and OSError."""
    with ExitStack() as files:
        body = _Body(files.enter_context(tempfile.TemporaryFile(dir=folder)))
        async with httpx.AsyncClient(
            headers=headers, timeout=TIMEOUT_SECONDS, follow_redirects=True, transport=ProxyTransport(proxies)
        ) as client:
            await _fetch(client, url, body, log)
        file = body.file
        if body.encoding != _IDENTITY:
            file = files.enter_context(tempfile.TemporaryFile(dir=folder))
            await asyncio.to_thread(_decode, url, body, file)
        files.pop_all()
        return file, body.headers


@dataclass
class _Body:
    """What has arrived, still encoded, because ranges count the encoded bytes (RFC 9110, section 14.1.2)."""

    file: BinaryIO
    encoding: str = _IDENTITY
    headers: Mapping[str, str] = field(default_factory=dict)

    async def receive_rest(self, client: httpx.AsyncClient, url: str) -> None:
        """Make one attempt to receive the rest of the file, or all of it if the server cannot resume.

        Raises httpx.HTTPError.
        """
        start = self.file.tell()
        # What is compressed on the fly cannot be resumed. Object stores send what was stored, whatever is asked for.
        headers = {"Accept-Encoding": _IDENTITY, **({"Range": f"bytes={start}-"} if start else {})}
        async with client.stream("GET", url, headers=headers) as response:
            encoding = response.headers.get("Content-Encoding", "").lower() or _IDENTITY
            is_partial = response.status_code == httpx.codes.PARTIAL_CONTENT
            begins_at_start = response.headers.get("Content-Range", f"bytes {start}-").startswith(f"bytes {start}-")
            is_range_refused = response.status_code == httpx.codes.REQUESTED_RANGE_NOT_SATISFIABLE
            continues_file = begins_at_start and encoding == self.encoding
            if is_range_refused or (is_partial and not continues_file):
                self._discard()
                raise httpx.RemoteProtocolError("the server does not continue where the download stopped")
            response.raise_for_status()

            if not is_partial:
                self._discard()
            self.encoding = encoding
            self.headers = response.headers
            async for piece in response.aiter_raw():
                await asyncio.to_thread(self.file.write, piece)

    def _discard(self) -> None:
        self.file.seek(0)
        self.file.truncate()


async def _fetch(client: httpx.AsyncClient, url: str, body: _Body, log: ContextLogger) -> None:
    """Receive the whole body, and retry after temporary failures. Raises DownloadError if that makes no progress."""
    most_bytes = failures = 0
    while True:
        try:
            return await body.receive_rest(client, url)
        except httpx.HTTPStatusError as error:
            response = error.response
            problem = f"status {response.status_code}"
            retry_after_seconds = _retry_after(response)
            if response.is_client_error and response.status_code not in _TEMPORARY:
                # Without the cause, which quotes the whole URL.
                raise _failure(url, problem) from None
        except httpx.HTTPError as error:
            problem = redacted(str(error)) or type(error).__name__
            retry_after_seconds = 0.0
        except (httpx.InvalidURL, UnicodeError) as error:
            raise _failure(url, str(error)) from None
        if retry_after_seconds > MAX_RETRY_AFTER_SECONDS:
            raise _failure(url, f"{problem}, and the server asks to try again in {retry_after_seconds:.0f} s")

        # Only attempts in a row that get no further than before count as failures.
        failures = 0 if body.file.tell() > most_bytes else failures + 1
        most_bytes = max(most_bytes, body.file.tell())
        if failures == ATTEMPTS:
            raise _failure(url, problem)

        delay = max(retry_after_seconds, BACKOFF.delay(max(failures - 1, 0)))
        log.warning("the initial model did not arrive, next attempt in %.0f s: %s", delay, problem)
        await sleep(delay)


def _retry_after(response: httpx.Response) -> float:
    """Seconds to wait according to the header, which has a number or a date; 0 if it is missing or invalid."""
    value = response.headers.get("Retry-After", "")
    if value.isdecimal():
        return float(value)
    try:
        date = parsedate_tz(value)
        return mktime_tz(date) - time.time() if date else 0.0
    except ValueError, OverflowError:
        return 0.0


def _decode(url: str, body: _Body, target: BinaryIO) -> None:
    """Copy the body to `target`, decompressed if it is gzip, and close its file. Raises DownloadError and OSError."""
    body.file.seek(0)
    with body.file:
        # Stored objects can have any text here, such as "aws-chunked". The checksum shows if the content is encoded.
        source = gzip.GzipFile(fileobj=body.file, mode="rb") if "gzip" in body.encoding else body.file
        try:
            shutil.copyfileobj(source, target)
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise _failure(url, f"its gzip encoding is damaged: {error}") from error


def _failure(url: str, problem: str) -> DownloadError:
    return DownloadError(f"{redacted(url)} cannot be downloaded: {redacted(problem)}")
