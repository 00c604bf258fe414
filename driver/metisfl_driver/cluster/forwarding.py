"""Connects to a port of a pod, as `kubectl port-forward` would.

The connection is opened inside the pod's own network, so no NetworkPolicy applies to it. The API server's proxy instead
connects from an address that depends on the cluster's network plugin, which a policy cannot know.

The Kubernetes client's `PortForward` is not used: its thread buffers whatever arrives, and copies that buffer for each
message, so the time of a download grows with the square of its size.
"""

import http.client
import io
from collections.abc import Mapping
from typing import Any

from urllib3 import HTTPResponse
from urllib3.exceptions import HTTPError
from websocket import (
    ABNF,
    WebSocket,
    WebSocketBadStatusException,
    WebSocketConnectionClosedException,
    WebSocketException,
    WebSocketTimeoutException,
)

from metisfl_driver.cluster.connection.building import Connection

_PROTOCOL = "v4.channel.k8s.io"
_DATA_CHANNEL = b"\0"
"""The first byte of the messages with a port's data. Those of the other channel have an error of the pod's node."""
_MESSAGE_BYTES = 1 << 18


class ForwardingError(Exception):
    """The pod was not reached. `forbidden` is True if the user has no permission to forward ports."""

    def __init__(self, message: str, *, forbidden: bool = False) -> None:
        super().__init__(message)
        self.forbidden = forbidden


class UnauthorizedError(ForwardingError):
    """The API server does not accept the credentials."""


class ForwardedPort(io.RawIOBase):
    """A connection to a port of a pod, with the main methods of a socket. Close it afterwards.

    It only receives while it is read, so it holds one message at most. Reading and sending raise OSError.
    """

    def __init__(self, websocket: WebSocket, port: int) -> None:
        self._websocket = websocket
        self._port = port
        self._started_channels: set[bytes] = set()
        self._unread = memoryview(b"")

    def settimeout(self, seconds: float) -> None:
        self._websocket.settimeout(seconds)

    def sendall(self, data: bytes, /) -> None:
        try:
            for start in range(0, len(data), _MESSAGE_BYTES):
                self._websocket.send_binary(_DATA_CHANNEL + data[start : start + _MESSAGE_BYTES])
        except WebSocketException as error:
            raise ConnectionError(str(error)) from error

    def recv(self, size: int, /) -> bytes:
        return self.read(size) or b""

    def makefile(self, _mode: str, /) -> io.BufferedReader:
        """Return a buffered reader. Closing it closes the connection."""
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        self._unread = self._unread or self._receive()
        count = min(len(buffer), len(self._unread))
        buffer[:count] = self._unread[:count]
        self._unread = self._unread[count:]
        return count

    def close(self) -> None:
        self._websocket.shutdown()  # type: ignore[no-untyped-call]
        super().close()

    def get(self, target: str, headers: Mapping[str, str], seconds: float) -> HTTPResponse:
        """Send a GET request, and return the response with its body unread. Closing that closes the connection.

        `seconds` limits each read. Raises ForwardingError.
        """
        self.settimeout(seconds)
        client = http.client.HTTPConnection("localhost", self._port)
        client.sock = self
        # `client.getresponse` would close the connection at once if the server announces that it will close it.
        response = http.client.HTTPResponse(self, method="GET")  # type: ignore[arg-type]
        try:
            client.request("GET", target, headers=dict(headers))
            response.begin()
        except (OSError, http.client.HTTPException) as error:
            response.close()
            raise ForwardingError(str(error)) from error
        return HTTPResponse(
            body=response,
            headers=dict(response.getheaders()),
            status=response.status,
            reason=response.reason,
            preload_content=False,
            original_response=response,
        )

    def _receive(self) -> memoryview:
        """Return the next data, or nothing if the connection has ended."""
        while self._websocket.connected:
            try:
                opcode, message = self._websocket.recv_data()
            except WebSocketConnectionClosedException:
                break
            except WebSocketTimeoutException as error:
                raise TimeoutError("timed out") from error
            except WebSocketException as error:
                raise ConnectionError(str(error)) from error
            channel, content = message[:1], memoryview(message)[1:]
            if opcode != ABNF.OPCODE_BINARY or not content:
                continue
            if channel not in self._started_channels:
                self._started_channels.add(channel)  # The first message of each channel has the port's number.
            elif channel == _DATA_CHANNEL:
                return content
            else:
                raise ConnectionError(str(content, errors="replace"))
        return memoryview(b"")


def forward_port(connection: Connection, pod: str, port: int) -> ForwardedPort:
    """Connect to a port of the pod with this path at the API server. Raises ForwardingError."""
    try:
        return ForwardedPort(connection.websocket(f"{pod}/portforward?ports={port}", _PROTOCOL), port)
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
