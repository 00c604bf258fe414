"""The one port of the coordinator's service. It reads a connection's server name, and then only passes bytes on.

Anybody can connect, so each connection counts against a limit until it is known to be a site's. The router cannot see
a client's certificate. However, a controller closes a connection whose handshake has not succeeded within 30 seconds,
so a connection that lasts longer is a site's. Such a connection is never closed to make room for another one.
"""

import asyncio
import socket
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from ipaddress import IPv6Address, IPv6Network, ip_address

from metisfl.host.callers import Callers
from metisfl.host.listening import listen
from metisfl_coordinator.forwarding import Forwarder
from metisfl_coordinator.hello import Hello, HelloError
from metisfl_driver.local.plan import LOOPBACK

_BACKLOG = 4096
_PIECE_BYTES = 4096
_ACCEPT_PAUSE_SECONDS = 0.1
_UNACKNOWLEDGED_SECONDS = 120
_UNRECOGNISED_NAME = b"\x15\x03\x03\x00\x02\x02\x70"
"""A TLS record with the fatal alert unrecognized_name."""


@dataclass(frozen=True)
class Limits:
    """How long a connection may stay in each of three phases, and how many connections may be in it."""

    hello_seconds: float = 5
    hellos: int = 256
    handshake_seconds: float = 35
    handshakes: int = 512
    download_seconds: float = 130
    downloads: int = 128


@dataclass(frozen=True)
class Route:
    """A server on a port of loopback."""

    port: int
    callers: Callers | None = None
    """Where a controller looks up who has connected. The inbox has none, and admits everybody."""


class _Quota:
    """Limits a number of connections. If there are too many, the network that has the most of them loses one."""

    def __init__(self, most: int, *, keeps_oldest: bool) -> None:
        self._most = most
        self._keeps_oldest = keeps_oldest
        self._count = 0
        self._by_network: dict[str, list[asyncio.Task[None]]] = {}

    def add(self, network: str, connection: asyncio.Task[None]) -> None:
        self._by_network.setdefault(network, []).append(connection)
        self._count += 1
        if self._count > self._most:
            # Of equals, `max` returns the first.
            networks = reversed(self._by_network) if self._keeps_oldest else iter(self._by_network)
            busiest = max(networks, key=lambda name: len(self._by_network[name]))
            closed = self._by_network[busiest][-1 if self._keeps_oldest else 0]
            self.discard(busiest, closed)
            closed.cancel()

    def discard(self, network: str, connection: asyncio.Task[None]) -> None:
        if connection in self._by_network.get(network, ()):
            self._by_network[network].remove(connection)
            self._count -= 1
            if not self._by_network[network]:
                del self._by_network[network]


class Router:
    """Listens on an address. Creating it raises OSError."""

    def __init__(self, host: str, port: int, limits: Limits | None = None) -> None:
        self.routes: Mapping[str, Route] = {}
        """The routes by server name. Any thread may replace the mapping."""
        self._limits = limits or Limits()
        self._listener = listen(host, port)
        self._listener.listen(_BACKLOG)
        self._listener.setblocking(False)
        self.port: int = self._listener.getsockname()[1]
        self._forwarder = Forwarder()
        self._connections: set[asyncio.Task[None]] = set()
        # A site sends its hello at once, but has to stay for the whole time of a handshake or a download.
        self._hellos = _Quota(self._limits.hellos, keeps_oldest=False)
        self._handshakes = _Quota(self._limits.handshakes, keeps_oldest=True)
        self._downloads = _Quota(self._limits.downloads, keeps_oldest=True)

    @contextmanager
    def running(self) -> Iterator[threading.Thread]:
        """Serve in a thread, which is yielded. At the end of the block, the port and all connections are closed."""
        loop = asyncio.new_event_loop()
        stop = asyncio.Event()
        thread = threading.Thread(target=loop.run_until_complete, args=(self._serve(stop),), daemon=True)
        thread.start()
        try:
            yield thread
        finally:
            loop.call_soon_threadsafe(stop.set)
            thread.join()
            loop.close()
            self._forwarder.close()
            self._listener.close()

    async def _serve(self, stop: asyncio.Event) -> None:
        async with asyncio.TaskGroup() as group:
            accepting = group.create_task(self._accept())
            await stop.wait()
            accepting.cancel()
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, address = await loop.sock_accept(self._listener)
            except OSError:  # For example, there are too many open files.
                await asyncio.sleep(_ACCEPT_PAUSE_SECONDS)
                continue
            connection = asyncio.create_task(self._handle(client, _plain_host(address[0]), address[1]))
            self._connections.add(connection)
            connection.add_done_callback(self._connections.discard)
            # Accepting does not wait while connections are queued, and must not keep the others from being served.
            await asyncio.sleep(0)

    async def _handle(self, client: socket.socket, host: str, port: int) -> None:
        connection = asyncio.current_task()
        assert connection is not None
        loop = asyncio.get_running_loop()
        network = _network_of(host)
        with suppress(OSError, HelloError), client, ExitStack() as stack:
            for quota in (self._hellos, self._handshakes, self._downloads):
                stack.callback(quota.discard, network, connection)

            self._hellos.add(network, connection)
            async with asyncio.timeout(self._limits.hello_seconds):
                name, hello = await _read_hello(client)
            self._hellos.discard(network, connection)
            if (route := self.routes.get(name)) is None:
                client.send(_UNRECOGNISED_NAME)
                return

            if route.callers is None:
                self._downloads.add(network, connection)
                timer = loop.call_later(self._limits.download_seconds, connection.cancel)
            else:
                self._handshakes.add(network, connection)
                timer = loop.call_later(self._limits.handshake_seconds, self._handshakes.discard, network, connection)
            stack.callback(timer.cancel)
            await asyncio.sleep(0)  # If the quota has refused this connection, it ends here.

            server = stack.enter_context(socket.socket())
            _configure(client)
            _configure(server)
            async with asyncio.timeout(self._limits.hello_seconds):
                await loop.sock_connect(server, (LOOPBACK, route.port))
                if route.callers is not None:
                    stack.enter_context(route.callers.noted(server.getsockname()[1], host, port))
                await loop.sock_sendall(server, hello)
            await self._forwarder.connect(client, server)


async def _read_hello(client: socket.socket) -> tuple[str, bytes]:
    """Return the server name, and the bytes that were read for it. Raises HelloError and OSError."""
    hello = Hello()
    while piece := await asyncio.get_running_loop().sock_recv(client, _PIECE_BYTES):
        if (name := hello.add(piece)) is not None:
            return name, bytes(hello.received)
    raise HelloError("the client has closed the connection")


def _configure(connection: socket.socket) -> None:
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if sys.platform == "linux":
        # While the router waits to write to one side, it does not notice that the other has closed the connection.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * _UNACKNOWLEDGED_SECONDS)


def _plain_host(host: str) -> str:
    """Return an IPv4 address in its own form, also if a socket of both families has accepted the connection."""
    address = ip_address(host)
    return str(address.ipv4_mapped or address) if isinstance(address, IPv6Address) else host


def _network_of(host: str) -> str:
    """Return what counts as one client: an IPv4 address, or a /64 of IPv6, because one machine can have all of that."""
    return str(IPv6Network((host.partition("%")[0], 64), strict=False)) if ":" in host else host
