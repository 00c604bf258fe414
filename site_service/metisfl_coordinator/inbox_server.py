"""Serves the files of the inbox with HTTPS, on a port of loopback behind the router.

The router limits the number and the duration of connections. `http.server` is not used, because it would keep
megabytes of headers for each of them.
"""

import os
import re
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from metisfl.host.files import regular_file
from metisfl.host.memory_files import memory_path
from metisfl.tls.pem import PemError, read_certificates, renewal_time
from metisfl_coordinator.folder import CoordinatorFolder
from metisfl_coordinator.settings import Certificate
from metisfl_driver.local.plan import LOOPBACK
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.inbox_tls import inbox_certificate
from metisfl_site.offers.format.keys import read_signing_key

_REQUEST = re.compile(rb"GET /([a-z0-9][-a-z0-9]{0,62})/([a-z0-9][-a-z0-9.]{0,99}) HTTP/1\.[01]\r\n")
_MAX_REQUEST_BYTES = 4096
_SILENCE_SECONDS = 10
_ACCEPT_PAUSE_SECONDS = 0.1


class InboxServer:
    """The server for the inbox at `host`. It refuses connections until `update_certificate` has succeeded."""

    def __init__(self, folder: CoordinatorFolder, host: str) -> None:
        self._folder = folder
        self._host = host
        self._listener = socket.create_server((LOOPBACK, 0))
        self.port: int = self._listener.getsockname()[1]
        self._context: ssl.SSLContext | None = None
        self._source: object = None
        self._renew_at: datetime | None = None
        self.expires: datetime | None = None
        """When the certificate expires, unless the service renews it itself."""
        self._fetched: dict[tuple[str, str], float] = {}

    def fetched_at(self, site: str, study: str) -> float:
        """Return the monotonic time at which a site has last downloaded a study's offer, or 0."""
        return self._fetched.get((site, study), 0)

    def update_certificate(self, given: Certificate | None, now: datetime) -> None:
        """Load the `given` certificate if it has changed, or else sign one if that is due.

        Raises OfferError and OSError. The previous certificate then stays in use.
        """
        if given is not None:
            self._load_given(self._folder.root / given.file, self._folder.root / given.key)
        elif self._renew_at is None or now >= self._renew_at:
            own = inbox_certificate(read_signing_key(self._folder.signing_key), self._host, now)
            self._context = _context_of(own.certificate + own.key)
            self._renew_at = renewal_time(own.certificates[0])
            self._source = self.expires = None

    def _load_given(self, file: Path, key_file: Path) -> None:
        source = (file.read_bytes(), key_file.read_bytes())
        if source == self._source:
            return
        try:
            expires = read_certificates(source[0])[0].not_valid_after_utc
            self._context = _context_of(b"\n".join(source))
        except (PemError, ssl.SSLError) as error:
            raise OfferError(f"{file} and {key_file} are not a certificate and its key in PEM format") from error
        self._source = source
        self.expires = expires
        self._renew_at = None

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = threading.Event()
        thread = threading.Thread(target=self._accept, args=(stop,), daemon=True)
        thread.start()
        with self._listener:
            try:
                yield
            finally:
                stop.set()
                self._listener.shutdown(socket.SHUT_RDWR)
                thread.join()

    def _accept(self, stop: threading.Event) -> None:
        while not stop.is_set():
            try:
                client, _ = self._listener.accept()
                threading.Thread(target=self._answer, args=(client,), daemon=True).start()
            except OSError, RuntimeError:  # There are too many files or threads.
                stop.wait(_ACCEPT_PAUSE_SECONDS)

    def _answer(self, client: socket.socket) -> None:
        with suppress(OSError), client:
            if self._context is None:
                return
            client.settimeout(_SILENCE_SECONDS)
            with self._context.wrap_socket(client, server_side=True) as connection:
                self._send_file(connection, requested_file(_read_request(connection)))

    def _send_file(self, connection: ssl.SSLSocket, requested: tuple[str, str] | None) -> None:
        if requested is None or not (path := self._folder.inbox.joinpath(*requested)).is_file():
            connection.sendall(_head("404 Not Found", 0))
            return
        with regular_file(path) as file:
            connection.sendall(_head("200 OK", os.fstat(file.fileno()).st_size))
            connection.sendfile(file)
        site, name = requested
        if name.endswith(".offer"):
            self._fetched[site, name.partition(".")[0]] = time.monotonic()


def requested_file(request: bytes) -> tuple[str, str] | None:
    """Return the site and the name of the file that an HTTP request asks for, or None for any other request."""
    match = _REQUEST.match(request)
    return (match[1].decode(), match[2].decode()) if match else None


def _read_request(connection: ssl.SSLSocket) -> bytes:
    request = b""
    while b"\r\n\r\n" not in request:
        piece = connection.recv(_MAX_REQUEST_BYTES)
        request += piece
        if not piece or len(request) > _MAX_REQUEST_BYTES:
            raise ConnectionError("the request is incomplete or too long")
    return request


def _head(status: str, length: int) -> bytes:
    lines = [f"HTTP/1.1 {status}", f"Content-Length: {length}", "Cache-Control: no-store", "Connection: close"]
    return "\r\n".join([*lines, "", ""]).encode()


def _context_of(pem: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # The module only reads keys from files. Without a password, it would ask for one on the terminal.
    with memory_path(pem) as file:
        context.load_cert_chain(file, password="")
    return context
