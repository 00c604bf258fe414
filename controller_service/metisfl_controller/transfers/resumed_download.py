"""Downloads a file by HTTP, and resumes after interruptions."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import BinaryIO

import httpx

from metisfl.host.downloads import SHA256_HEADER, DownloadError
from metisfl.logs import ContextLogger

ATTEMPTS = 6
FIRST_DELAY = 1.0
"""Seconds before the second attempt. The delay doubles with each further attempt."""

TIMEOUT_SECONDS = 60.0
"""Time limit for a response, and for each part of it."""


async def download(url: str, headers: Mapping[str, str], file: BinaryIO, log: ContextLogger) -> str | None:
    """Download to the file, resuming after interruptions. Returns the SHA-256 in the server's response, if any.

    Raises DownloadError after the last attempt, and OSError."""
    async with httpx.AsyncClient(headers=headers, timeout=TIMEOUT_SECONDS, follow_redirects=True) as client:
        return await _fetch(client, url, file, log)


async def _fetch(client: httpx.AsyncClient, url: str, file: BinaryIO, log: ContextLogger) -> str | None:
    for attempt in range(1, ATTEMPTS + 1):
        try:
            start = file.tell()
            async with client.stream("GET", url, headers=_rest(start)) as response:
                response.raise_for_status()
                if response.status_code != httpx.codes.PARTIAL_CONTENT:
                    file.seek(0)
                    file.truncate()
                async for piece in response.aiter_raw():
                    await asyncio.to_thread(file.write, piece)
                announced: str | None = response.headers.get(SHA256_HEADER)
                return announced
        except httpx.HTTPError as error:
            final = isinstance(error, httpx.HTTPStatusError) and error.response.is_client_error
            if final or attempt == ATTEMPTS:
                raise DownloadError(f"{url} cannot be downloaded: {_words(error)}") from error
            delay = FIRST_DELAY * 2 ** (attempt - 1)
            log.warning("the initial model did not arrive, next attempt in %g s: %s", delay, _words(error))
            await asyncio.sleep(delay)
    raise AssertionError("the last attempt returns or raises")


def _rest(start: int) -> dict[str, str]:
    # Without compression, because a compressed response could not be resumed.
    return {"Accept-Encoding": "identity", **({"Range": f"bytes={start}-"} if start else {})}


def _words(error: httpx.HTTPError) -> str:
    if isinstance(error, httpx.HTTPStatusError):
        return f"status {error.response.status_code}"
    return str(error) or type(error).__name__
