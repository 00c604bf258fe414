"""Chooses the proxy for an API server as kubectl does, and opens sockets through it."""

import http.client
import socket
import ssl
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from multiprocessing.connection import wait
from threading import Thread
from urllib.parse import unquote, urlsplit

from websocket import DEFAULT_SOCKET_OPTION

from metisfl_driver.cluster.connection.credentials import basic
from metisfl_driver.cluster.connection.kubeconfig import KubeconfigError

CONNECT_SECONDS = 10
"""The time limit for each step of opening a connection."""

_SERVER_PORTS = {"http": 80, "https": 443}
_PROXY_PORTS = {**_SERVER_PORTS, "socks5": 1080, "socks5h": 1080}
_RELAY_BYTES = 1 << 16
"""More than a TLS record holds, so that no decrypted data stays behind where `select` cannot see it."""


@dataclass(frozen=True)
class Address:
    """The URL of an API server or a proxy."""

    scheme: str
    host: str
    port: int
    path: str = ""
    username: str = ""
    password: str = field(default="", repr=False)

    @property
    def host_and_port(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def __str__(self) -> str:
        return f"{self.scheme}://{self.host_and_port}{self.path}"


def server_address(url: str) -> Address:
    """Parse the `server` of a cluster. Raises KubeconfigError."""
    return _parse(url, "the cluster's server", _SERVER_PORTS)


def choose_proxy(server: Address, proxy_url: str, environment: Mapping[str, str]) -> Address | None:
    """Return the cluster's `proxy-url`, or else the proxy of the environment, if any. Raises KubeconfigError.

    The environment's proxy does not apply to loopback addresses, on which local clusters such as kind listen.
    """
    if proxy_url:
        return _parse(proxy_url, "the cluster's proxy-url", _PROXY_PORTS)
    variable = f"{server.scheme.upper()}_PROXY"
    url = environment.get(variable) or environment.get(variable.lower())
    exceptions = environment.get("NO_PROXY") or environment.get("no_proxy") or ""
    rules = ["127.0.0.0/8", "::1", *exceptions.lower().split(",")]
    if not url or server.host == "localhost" or any(_matches(rule.strip(), server) for rule in rules):
        return None
    return _parse(url, variable, _PROXY_PORTS)


def _matches(rule: str, server: Address) -> bool:
    """Whether an entry of NO_PROXY covers the server, by the rules of Go's package httpproxy."""
    if rule == "*":
        return True
    host = rule.removesuffix(f":{server.port}").strip("[]")
    try:
        address = ip_address(server.host)
    except ValueError:
        subdomains = "." + host.removeprefix("*").removeprefix(".")
        return bool(host) and (server.host == host or server.host.endswith(subdomains))
    try:
        return address in ip_network(host, strict=False)
    except ValueError:
        return False


def _parse(url: str, subject: str, ports: Mapping[str, int]) -> Address:
    """Parse a URL whose scheme is in `ports`, by default http. Errors do not quote it, as it may have a password."""
    with suppress(ValueError):
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme in ports and parts.hostname:
            port = parts.port or ports[parts.scheme]
            username = unquote(parts.username or "")
            password = unquote(parts.password or "")
            return Address(parts.scheme, parts.hostname, port, parts.path.rstrip("/"), username, password)
    raise KubeconfigError(f"{subject} is not a valid URL with one of the schemes {', '.join(ports)}")


def proxy_headers(proxy: Address) -> dict[str, str]:
    """Return the headers that authenticate at an HTTP proxy."""
    return {"Proxy-Authorization": basic(proxy.username, proxy.password)} if proxy.username else {}


def open_socket(address: Address, tls: ssl.SSLContext, name: str = "") -> socket.socket:
    """Connect directly, with TLS if the scheme is https. `name` replaces the host in TLS. Raises OSError."""
    connection = socket.create_connection((address.host, address.port), CONNECT_SECONDS)
    return secured(_with_keepalive(connection), address, tls, name)


def secured(connection: socket.socket, address: Address, tls: ssl.SSLContext, name: str) -> socket.socket:
    """Start TLS on a connection to `address`, if its scheme is https. Raises OSError, after closing the socket."""
    if address.scheme != "https":
        return connection
    with connection:  # The new socket takes over the descriptor.
        return tls.wrap_socket(connection, server_hostname=name or address.host)


def open_tunnel(proxy: Address, server: Address, tls: ssl.SSLContext) -> socket.socket:
    """Return a plain socket that leads through the proxy to the server, whose name the proxy resolves.

    As with kubectl, the certificate of an HTTPS proxy is verified with the cluster's `tls`. Raises OSError.
    """
    if proxy.scheme.startswith("socks"):
        import socks

        through_socks = socks.create_connection(
            (server.host, server.port),
            timeout=CONNECT_SECONDS,
            proxy_type=socks.SOCKS5,
            proxy_addr=proxy.host,
            proxy_port=proxy.port,
            proxy_rdns=True,
            proxy_username=proxy.username,
            proxy_password=proxy.password,
        )
        return _with_keepalive(through_socks)

    with ExitStack() as on_error:
        connection = on_error.enter_context(open_socket(proxy, tls))
        _request_tunnel(connection, proxy, server)
        on_error.pop_all()
    if not isinstance(connection, ssl.SSLSocket):
        return connection
    # Python cannot start TLS on a socket that already has it, so a thread removes the outer layer.
    near_end, far_end = socket.socketpair()
    near_end.settimeout(CONNECT_SECONDS)
    connection.settimeout(None)
    Thread(target=_relay, args=(connection, far_end), name="https-proxy", daemon=True).start()
    return near_end


def _request_tunnel(connection: socket.socket, proxy: Address, server: Address) -> None:
    """Send CONNECT to an HTTP proxy, and read its response. Raises OSError."""
    headers = {"Host": server.host_and_port, **proxy_headers(proxy)}
    lines = [f"CONNECT {server.host_and_port} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    connection.sendall("\r\n".join([*lines, "", ""]).encode())
    with http.client.HTTPResponse(connection, method="CONNECT") as response:
        try:
            response.begin()
        except http.client.HTTPException as error:
            raise OSError("the proxy does not answer with HTTP; check the scheme in its URL") from error
    if response.status == http.client.PROXY_AUTHENTICATION_REQUIRED:
        raise OSError("the proxy answers with status 407; check the user name and password in its URL")
    if response.status != http.client.OK:
        raise OSError(f"the proxy answers {response.status} {response.reason}")


def _with_keepalive(connection: socket.socket) -> socket.socket:
    """Send small writes at once, and notice a dead connection even while a log is followed without a time limit."""
    for option in DEFAULT_SOCKET_OPTION:
        connection.setsockopt(*option)
    return connection


def _relay(one: socket.socket, other: socket.socket) -> None:
    """Copy data in both directions until one of the sockets ends, and then close both."""
    peers = {one: other, other: one}
    with one, other, suppress(OSError):
        while True:
            for source in wait(peers):
                assert isinstance(source, socket.socket)
                data = source.recv(_RELAY_BYTES)
                if not data:
                    return
                peers[source].sendall(data)
