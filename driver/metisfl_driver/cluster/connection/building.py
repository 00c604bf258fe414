"""Builds the connection to an API server, and builds it again when its credentials no longer hold."""

import os
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from threading import Lock
from typing import Any, Self

import certifi
from urllib3 import HTTPConnectionPool, HTTPHeaderDict, Retry, Timeout
from urllib3.connection import HTTPConnection
from urllib3.exceptions import HTTPError
from websocket import WebSocket

from metisfl.host.memory_files import memory_path
from metisfl_driver.cluster.connection import proxies
from metisfl_driver.cluster.connection.credentials import Credentials, impersonation, obtain_credentials
from metisfl_driver.cluster.connection.kubeconfig import Context, KubeconfigError, Server
from metisfl_driver.cluster.connection.proxies import Address

_IDLE_SOCKETS = 16
_HANDSHAKE_SECONDS = 20
_LONGEST_PAUSE_SECONDS = 10


class _RetryWhileBusy(Retry):
    """Repeats a request that gets the status 429 with the header Retry-After. The server has not acted on it."""

    RETRY_AFTER_STATUS_CODES = frozenset([429])

    def parse_retry_after(self, retry_after: str) -> float:
        return min(super().parse_retry_after(retry_after), _LONGEST_PAUSE_SECONDS)

    def increment(self, *arguments: Any, **options: Any) -> Self:
        """Count an attempt. The error of a broken connection is raised as it is, and not as "Max retries exceeded"."""
        if error := options.get("error"):
            raise error
        return super().increment(*arguments, **options)


_WHILE_BUSY = _RetryWhileBusy(total=10, allowed_methods=None, raise_on_status=False)


class NotConnectedError(HTTPError):
    """No socket to the API server could be opened. The message names the server, and the proxy if there is one."""


@dataclass(frozen=True)
class _Route:
    """The way to an API server, which requests and websockets share."""

    server: Address
    proxy: Address | None
    tls: ssl.SSLContext
    tls_server_name: str

    @property
    def forwarding_proxy(self) -> Address | None:
        """The proxy that is sent the requests themselves, because many allow no tunnel to a server without TLS."""
        if self.proxy and self.proxy.scheme.startswith("http") and self.server.scheme == "http":
            return self.proxy
        return None

    def open_socket(self, *, for_requests: bool) -> socket.socket:
        """Raises NotConnectedError."""
        try:
            if self.proxy is None:
                return proxies.open_socket(self.server, self.tls, self.tls_server_name)
            if for_requests and self.forwarding_proxy:
                return proxies.open_socket(self.proxy, self.tls)
            tunnel = proxies.open_tunnel(self.proxy, self.server, self.tls)
            return proxies.secured(tunnel, self.server, self.tls, self.tls_server_name)
        except (OSError, UnicodeError) as error:
            through = f" through the proxy {self.proxy}" if self.proxy else ""
            raise NotConnectedError(f"{self.server}{through}: {error}") from error


class _RoutedConnection(HTTPConnection):
    """An HTTP connection whose socket comes from a route."""

    def __init__(self, route: _Route, **options: Any) -> None:
        super().__init__(**options)
        self._route = route

    def connect(self) -> None:
        self.sock = self._route.open_socket(for_requests=True)
        self.sock.settimeout(self.timeout)


@dataclass(frozen=True)
class Connection:
    """Sends requests and opens websockets with one set of credentials. A `target` is a path with its query."""

    _route: _Route
    _pool: HTTPConnectionPool
    _headers: HTTPHeaderDict = field(repr=False)
    expires_at: float

    def request(self, method: str, target: str, headers: Mapping[str, str], body: Any, timeout: Timeout) -> Any:
        """Send a request, and return urllib3's response with its body unread. Raises HTTPError.

        As with kubectl, the request is repeated if a busy API server asks for that.
        """
        server = self._route.server
        all_headers = self._headers.copy()
        all_headers.update({"Host": server.host_and_port.removesuffix(_default_port(server)), **headers})
        url = server.path + target
        if proxy := self._route.forwarding_proxy:
            all_headers.update(proxies.proxy_headers(proxy))
            url = f"{server}{target}"
        return self._pool.urlopen(
            method, url, body, all_headers, retries=_WHILE_BUSY, redirect=False, timeout=timeout, preload_content=False
        )

    def websocket(self, target: str, protocol: str) -> WebSocket:
        """Open a websocket, which has no time limit once it is open. Raises HTTPError, OSError, WebSocketException."""
        url = "ws" + f"{self._route.server}{target}".removeprefix("http")
        headers = [f"{name}: {value}" for name, value in self._headers.items()]
        headers.append(f"Sec-WebSocket-Protocol: {protocol}")
        connection = self._route.open_socket(for_requests=False)
        connection.settimeout(_HANDSHAKE_SECONDS)
        websocket = WebSocket()
        # The library would follow a redirect with its own proxies and certificates, and take the credentials along.
        websocket.connect(url, socket=connection, header=headers, redirect_limit=0)  # type: ignore[no-untyped-call]
        connection.settimeout(None)
        return websocket


def _default_port(server: Address) -> str:
    return ":443" if server.scheme == "https" else ":80"


def build_connection(context: Context) -> Connection:
    """Build the connection of a context, which may run a plug-in. Raises KubeconfigError and CredentialsError."""
    server = proxies.server_address(context.server.server)
    proxy = proxies.choose_proxy(server, context.server.proxy_url, os.environ)
    credentials = Credentials()
    if server.scheme == "https":  # As with kubectl, a URL that lacks its https:// must not expose a token.
        credentials = obtain_credentials(context.user, context.server)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if server.scheme == "https" or (proxy and proxy.scheme == "https"):
        _trust(tls, context.server)
        _present(tls, credentials)
    route = _Route(server, proxy, tls, context.server.tls_server_name)

    pool = HTTPConnectionPool(server.host, server.port, maxsize=_IDLE_SOCKETS)
    pool.ConnectionCls = partial(_RoutedConnection, route)  # type: ignore[assignment]
    headers = HTTPHeaderDict(impersonation(context.user))
    if credentials.authorization:
        headers["Authorization"] = credentials.authorization
    return Connection(route, pool, headers, credentials.expires_at)


def _trust(tls: ssl.SSLContext, server: Server) -> None:
    """Verify the server's certificate and its name as kubectl does. Raises KubeconfigError.

    Python's default context would differ: since 3.13, it refuses an authority that has no key usage.
    """
    if server.insecure_skip_tls_verify:
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
        return
    tls.hostname_checks_common_name = False
    tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # The authority need not be a root.
    if authority := server.authority():
        try:
            tls.load_verify_locations(cadata=authority.decode("ascii", errors="ignore"))
        except (ssl.SSLError, ValueError) as error:
            raise KubeconfigError("the cluster's certificate authority is not a certificate in PEM") from error
    else:
        tls.load_default_certs()
        tls.load_verify_locations(certifi.where())  # Some builds of Python do not find the system's authorities.


def _present(tls: ssl.SSLContext, credentials: Credentials) -> None:
    """Use the client certificate, if there is one. Python only reads it from a file. Raises KubeconfigError."""
    if not credentials.certificate:
        return
    with memory_path(credentials.certificate) as file:
        try:
            tls.load_cert_chain(file, password="")
        except ssl.SSLError as error:
            raise KubeconfigError("the user's client certificate and key are damaged, or do not match") from error


class Connector:
    """Keeps the connection of a context up to date. Thread-safe. All methods raise as `build_connection`.

    `read_context` is called for each connection, because a login in another terminal changes the kubeconfig.
    """

    def __init__(self, read_context: Callable[[], Context]) -> None:
        self._read_context = read_context
        self._lock = Lock()
        self._connection = build_connection(read_context())

    def connection(self, refused: Connection | None = None) -> Connection:
        """Return the connection, after building it again if it has expired or is the one that was `refused`.

        Responses that are still being read keep their sockets.
        """
        with self._lock:
            if self._connection is refused or time.time() >= self._connection.expires_at:
                self._connection = build_connection(self._read_context())
            return self._connection
