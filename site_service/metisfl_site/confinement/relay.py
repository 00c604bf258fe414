"""Carries a confined learner's connections to its controller, and to no other address. TLS ends in the learner."""

import base64
import fcntl
import os
import socket
import sys
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from urllib.parse import unquote, urlsplit

from metisfl.host.proxies import proxy_of_grpc

_CONNECT_SECONDS = 20
_PIECE_BYTES = 1 << 20
_MAX_ANSWER_BYTES = 16_384


class Relay:
    """Forwards connections to `endpoint` (host:port), through the proxy that `environment` names, if any.

    `warn` is called with each new reason for a failed connection.
    """

    def __init__(self, endpoint: str, environment: Mapping[str, str], warn: Callable[[str], None]) -> None:
        self._endpoint = endpoint
        self._warn = warn
        self._proxy = proxy_of_grpc(endpoint, environment)
        self._problem = ""

    def handle(self, learner: socket.socket, /) -> None:
        """Forward one connection, and return when either side has closed it."""
        try:
            controller = self._connect()
        except (OSError, ValueError) as error:
            how = " through the proxy" if self._proxy else ""
            problem = f"cannot connect to {self._endpoint}{how}: {error}"
            if problem != self._problem:
                self._warn(problem)
            self._problem = problem
            return
        self._problem = ""
        with controller:
            controller.settimeout(None)
            controller.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            learner.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _PIECE_BYTES)
            downloads = threading.Thread(target=_carry, args=(controller, learner), daemon=True)
            downloads.start()
            _carry(learner, controller)
            downloads.join()

    def _connect(self) -> socket.socket:
        """Open a connection to the controller, directly or through a tunnel of the HTTP proxy."""
        if self._proxy is None:
            host, _, port = self._endpoint.rpartition(":")
            return socket.create_connection((host.strip("[]"), int(port)), _CONNECT_SECONDS)

        proxy = urlsplit(self._proxy)
        if proxy.scheme != "http" or not proxy.hostname:
            raise ValueError("its address must begin with http://")
        lines = [f"CONNECT {self._endpoint} HTTP/1.1", f"Host: {self._endpoint}"]
        if user_and_password := proxy.netloc.rpartition("@")[0]:
            credentials = base64.b64encode(unquote(user_and_password).encode()).decode()
            lines.append(f"Proxy-Authorization: Basic {credentials}")

        connection = socket.create_connection((proxy.hostname, proxy.port or 443), _CONNECT_SECONDS)  # as gRPC does
        try:
            connection.sendall("\r\n".join([*lines, "", ""]).encode())
            _await_tunnel(connection)
        except OSError:
            connection.close()
            raise
        return connection


def _await_tunnel(proxy: socket.socket) -> None:
    """Read the proxy's response to CONNECT. Raises ConnectionError unless it reports success.

    The tunnel of `http.client` reads ahead, and loses the bytes that the controller sends at once.
    """
    answer = b""
    while not answer.endswith((b"\r\n\r\n", b"\n\n")):
        if len(answer) > _MAX_ANSWER_BYTES or not (byte := proxy.recv(1)):
            raise ConnectionError("its answer is incomplete")
        answer += byte
    status_line = answer.splitlines()[0]
    status = status_line.partition(b" ")[2]
    if not status.startswith(b"2"):
        raise ConnectionError(f"it has answered {status[:80].decode('latin-1')!r}")


def _carry(source: socket.socket, target: socket.socket) -> None:
    """Copy bytes from `source` to `target` until either is closed, and then shut both down."""
    with suppress(OSError):
        _copy(source, target)
    for connection in (source, target):
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


def _copy(source: socket.socket, target: socket.socket) -> None:
    if sys.platform == "linux":
        # Through a pipe, the kernel passes the pages on without copying them.
        read_end, write_end = os.pipe()
        try:
            with suppress(OSError):
                fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, _PIECE_BYTES)
            while bytes_in_pipe := os.splice(source.fileno(), write_end, _PIECE_BYTES):
                while bytes_in_pipe:
                    bytes_in_pipe -= os.splice(read_end, target.fileno(), bytes_in_pipe)
        finally:
            os.close(read_end)
            os.close(write_end)
    else:
        while piece := source.recv(_PIECE_BYTES):
            target.sendall(piece)
