"""Connects to a port of a pod, as `kubectl port-forward` would.

The connection is opened inside the pod's own network, so no NetworkPolicy applies to it. The API server's proxy instead
connects from an address that depends on the cluster's network plugin, which a policy cannot know.
"""

from __future__ import annotations

import http.client
import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import BinaryIO

from kubernetes.stream import ws_client
from urllib3 import HTTPResponse
from urllib3.exceptions import HTTPError
from websocket import WebSocket, WebSocketBadStatusException, WebSocketConnectionClosedException, WebSocketException

from metisfl_driver.cluster.connection.building import Connection

_CLOSE_SECONDS = 2
_PROTOCOL = "v4.channel.k8s.io"
_DATA_CHANNEL = b"\0"
"""The first byte of the messages with a port's data. The first such message has the port's number."""
_MESSAGE_BYTES = 1 << 18


class ForwardingError(Exception):
    """The pod was not reached. `forbidden` is True if the user has no permission to forward ports."""

    def __init__(self, message: str, *, forbidden: bool = False) -> None:
        super().__init__(message)
        self.forbidden = forbidden


class UnauthorizedError(ForwardingError):
    """The API server does not accept the credentials."""


class ForwardedPort:
    """A connection to a port of a pod, for one HTTP request or another exchange. Close it afterwards.

    `pod` is the pod's path at the API server. Raises ForwardingError.
    """

    def __init__(self, connection: Connection, pod: str, port: int) -> None:
        self._port = port
        self._forward = _PortForward(_open(connection, pod, port), [port])
        self._socket = self._forward.socket(port)

    def open_socket(self) -> socket.socket:
        """Return a socket of the connection. The caller closes it, but the connection stays open until `close`."""
        duplicate: socket.socket = self._socket.dup()
        return duplicate

    def error(self) -> str | None:
        """Return what the pod's node has reported about the connection, such as that nothing listens on the port."""
        return self._forward.error(self._port) or None

    def get(self, target: str, headers: Mapping[str, str], seconds: float) -> HTTPResponse:
        """Send a GET request, and return the response with its body unread.

        `seconds` limits each read. Raises ForwardingError.
        """
        connection = http.client.HTTPConnection("localhost", self._port)
        connection.sock = self.open_socket()
        connection.sock.settimeout(seconds)
        try:
            with connection.sock:
                connection.request("GET", target, headers=dict(headers))
                response = connection.getresponse()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise ForwardingError(self.error() or str(error)) from error
        return HTTPResponse(
            body=response,
            headers=dict(response.getheaders()),
            status=response.status,
            reason=response.reason,
            preload_content=False,
            original_response=response,
        )

    def close(self) -> None:
        """Close the connection. Pending data is read first, because the library's thread crashes otherwise."""
        with suppress(OSError):
            self._socket.settimeout(_CLOSE_SECONDS)
            self._socket.shutdown(socket.SHUT_WR)
            while self._socket.recv(1 << 16):
                pass
        self._socket.close()


def upload(
    connection: Connection, pod: str, port: int, content: BinaryIO, size: int, seconds: float
) -> tuple[int, bytes]:
    """PUT a file to a server in a pod, and return the status and the body of its response.

    `seconds` limits each write and read. This does not use `ForwardedPort`, whose library would take the whole file
    into memory if the network is slower than the disk. Raises ForwardingError.
    """
    websocket = _open(connection, pod, port)
    piece = f"PUT / HTTP/1.0\r\nContent-Length: {size}\r\n\r\n".encode()
    received = b""
    try:
        websocket.settimeout(seconds)
        while piece:
            websocket.send_binary(_DATA_CHANNEL + piece)
            piece = content.read(_MESSAGE_BYTES)
        with suppress(WebSocketConnectionClosedException, ConnectionError):
            while isinstance(message := websocket.recv(), bytes):
                if message.startswith(_DATA_CHANNEL):
                    received += message.removeprefix(_DATA_CHANNEL)
    except (OSError, WebSocketException) as error:
        raise ForwardingError(str(error)) from error
    finally:
        websocket.shutdown()  # type: ignore[no-untyped-call]
    response = re.search(rb"HTTP/1\.\d (\d{3}).*?\r\n\r\n(.*)", received, re.DOTALL)
    if response is None:
        raise ForwardingError("the pod has closed the connection without a response")
    return int(response[1]), response[2]


class _PortForward(ws_client.PortForward):  # type: ignore[misc]
    """The library's class, whose thread would print a traceback if the connection breaks, and leave readers waiting."""

    def _proxy(self) -> None:
        try:
            with suppress(OSError):
                super()._proxy()
        finally:
            self.websocket.shutdown()  # The library leaves the socket open if the server has closed first.
            for port in self.local_ports.values():
                port.python.close()


def _open(connection: Connection, pod: str, port: int) -> WebSocket:
    """Open the websocket of a forwarded port. Raises ForwardingError."""
    try:
        return connection.websocket(f"{pod}/portforward?ports={port}", _PROTOCOL)
    except WebSocketBadStatusException as error:
        if error.status_code == 401:
            raise UnauthorizedError("the API server does not accept your credentials; log in again") from error
        if error.status_code == 403:
            message = "you have no permission to get and create pods/portforward"
            raise ForwardingError(message, forbidden=True) from error
        # The rest of the library's text quotes the response.
        raise ForwardingError(str(error).partition(" -+-+- ")[0]) from error
    except (HTTPError, OSError, WebSocketException) as error:
        raise ForwardingError(str(error)) from error
