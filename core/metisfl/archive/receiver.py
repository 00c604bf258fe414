"""`python -m metisfl.archive.receiver`: receives one archive over HTTP and unpacks it on the volume of its pod.

It needs no secret, because it only accepts the archive with the expected size and SHA-256. After unpacking it, the
process exits with status 0.
"""

from __future__ import annotations

import argparse
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from metisfl.archive.manifest import ArchiveError
from metisfl.archive.reading import ArchiveStream, unpack
from metisfl.archive.writing import PIECE_BYTES
from metisfl.host.first_process import end_on_sigterm
from metisfl.host.listening import ALL_ADDRESSES, HttpServer

SILENCE_SECONDS = 300
"""Maximum time without data from the sender."""


class Receiver(HttpServer):
    """An HTTP server that receives one archive.

    GET returns 200. PUT with the archive returns 200 once it is durable, 422 if it is not the expected archive, and 507
    if the disk fails. A failed PUT can be repeated.
    """

    def __init__(self, address: tuple[str, int], directory: Path, size: int, sha256: str) -> None:
        super().__init__(address, _Handler)
        self._directory = directory
        self._sha256 = sha256
        self._unpack_lock = threading.Lock()
        self.size = size

    def take(self, source: ArchiveStream) -> tuple[int, str]:
        """Unpack the archive. Returns the HTTP status and a message."""
        with self._unpack_lock:
            try:
                manifest = unpack(source, self._directory, self._sha256)
            except ArchiveError as error:
                return 422, f"the archive cannot be restored: {error}"
            except OSError as error:
                return 507, f"the volume cannot be written: {error}"
        return 200, f"{manifest.content} of {manifest.federation}"


class _Body:
    """The content of a request with a known length."""

    def __init__(self, file: ArchiveStream, size: int) -> None:
        self._file = file
        self._remaining_bytes = size

    def read(self, size: int, /) -> bytes:
        part = self._file.read(min(size, self._remaining_bytes))
        self._remaining_bytes -= len(part)
        return part


class _Handler(BaseHTTPRequestHandler):
    server: Receiver
    timeout = SILENCE_SECONDS
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self._answer(200, "ready")

    def do_PUT(self) -> None:
        if self.headers.get("Content-Length") != str(self.server.size):
            self.close_connection = True
            self._answer(422, f"an archive of {self.server.size} bytes is expected")
            return
        body = _Body(self.rfile, self.server.size)
        status, message = self.server.take(body)
        # Read the rest of the body first, because a client that is still sending does not read the response.
        while body.read(PIECE_BYTES):
            pass
        self._answer(status, message)
        if status == 200:
            self.server.shutdown()

    def _answer(self, code: int, said: str) -> None:
        text = json.dumps({"detail": said}).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)
        self.wfile.flush()

    def log_message(self, format: str, *args: Any) -> None:
        """Do not log probes."""


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="metisfl.archive.receiver")
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--bytes", type=int, required=True)
    parser.add_argument("--sha256", required=True)
    parser.add_argument("--port", type=int, required=True)
    options = parser.parse_args(arguments)
    with Receiver((ALL_ADDRESSES, options.port), options.directory, options.bytes, options.sha256) as receiver:
        receiver.serve_forever()
    return 0


if __name__ == "__main__":
    end_on_sigterm(143)
    sys.exit(main(sys.argv[1:]))
