"""The one port, with servers on loopback in place of controllers."""

import os
import random
import socket
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from metisfl.host.callers import Callers
from metisfl_controller.open_files import raise_limit
from metisfl_coordinator.folder import CoordinatorFolder
from metisfl_coordinator.inbox_server import InboxServer
from metisfl_coordinator.router import Limits, Route, Router
from metisfl_coordinator.settings import Certificate
from metisfl_site.offers import OfferError
from metisfl_site.offers.format.inbox import Inbox, InboxError
from metisfl_site.offers.format.inbox_tls import inbox_certificate
from metisfl_site.offers.format.keys import new_signing_key
from tests.support.standing_coordinator import NEEDS_LINUX
from tests.support.waiting import eventually
from tests.unit.coordinator.hellos import hello_for, in_records

pytestmark = pytest.mark.skipif(**NEEDS_LINUX)

PATIENT = {"hello_seconds": 600, "handshake_seconds": 600}


class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        with suppress(OSError):
            while piece := self.request.recv(1 << 16):
                self.request.sendall(piece)


class EchoServer(socketserver.ThreadingTCPServer):
    request_queue_size = 1024


class Port:
    def __init__(self, stack, state_dir, **limits):
        self.stack = stack
        server = stack.enter_context(EchoServer(("127.0.0.1", 0), Echo))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)
        self.router = Router("127.0.0.1", 0, Limits(**limits))
        self.router.routes = {"study.test": Route(server.server_address[1], Callers(state_dir))}
        stack.enter_context(self.router.running())

    def connect(self, data=b"", source="127.0.0.1"):
        connection = socket.create_connection(("127.0.0.1", self.router.port), 30, (source, 0))
        self.stack.enter_context(connection).sendall(data)
        return connection

    def join(self, source="127.0.0.1"):
        hello = in_records(hello_for("study.test"), 100)
        connection = self.connect(hello, source)
        assert receive(connection, len(hello)) == hello
        return connection


@pytest.fixture
def port(tmp_path):
    with ExitStack() as stack:
        yield lambda **limits: Port(stack, tmp_path, **limits)


def receive(connection, count):
    """Fewer bytes mean that the connection was closed."""
    data = bytearray()
    with suppress(ConnectionResetError):
        while len(data) < count and (piece := connection.recv(count - len(data))):
            data += piece
    return bytes(data)


def echoes(connection, data=b"still there"):
    with ThreadPoolExecutor(1) as sender:
        sender.submit(connection.sendall, data)
        return receive(connection, len(data)) == data


def is_closed(connection):
    connection.setblocking(False)
    try:
        while connection.recv(1 << 16):
            pass
    except BlockingIOError:
        return False
    except ConnectionResetError:
        pass
    return True


def open_files():
    return len(list(Path("/proc/self/fd").iterdir()))


def test_concurrent_transfers_arrive_unchanged_although_another_breaks_off_with_bytes_in_its_pipe(port):
    served = port(**PATIENT)
    stalled = served.join()
    stalled.settimeout(0.2)
    with pytest.raises(TimeoutError):
        stalled.sendall(bytes(200_000_000))
    connections = [served.join() for _ in range(3)]
    stalled.close()
    payloads = [random.Random(number).randbytes(6_000_000) for number in range(3)]
    with ThreadPoolExecutor(3) as pool:
        assert all(pool.map(echoes, connections, payloads))


def test_the_controller_can_name_the_caller_for_as_long_as_it_is_connected(port, tmp_path):
    connection = port().join("127.0.0.7")
    (link,) = (tmp_path / "callers").iterdir()
    peer = f"ipv4:127.0.0.1:{link.name}"
    assert Callers(tmp_path).behind(peer) == f"ipv4:127.0.0.7:{connection.getsockname()[1]}"
    assert Callers(tmp_path).behind(f"ipv4:10.0.0.1:{link.name}") == f"ipv4:10.0.0.1:{link.name}"
    connection.close()
    eventually(lambda: Callers(tmp_path).behind(peer) == peer, "the caller is forgotten")


def test_garbage_unknown_names_and_huge_hellos_are_refused_without_a_wait(port):
    served = port(**PATIENT)
    for data in (b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\xff\xff", b"\x00" * 100):
        assert receive(served.connect(data), 1) == b""
    for name in ("other.test", None):
        assert receive(served.connect(hello_for(name)), 100) == bytes.fromhex("15 0303 0002 02 70")
    assert echoes(served.join())


def test_a_hello_that_never_ends_is_refused(port):
    served = port(hello_seconds=0.2)
    assert [receive(served.connect(data), 1) for data in (b"", hello_for("study.test")[:-1])] == [b"", b""]


@pytest.mark.extended
@pytest.mark.parametrize("sent", [b"", hello_for("study.test")], ids=["silent", "with a study's name"])
def test_thousands_of_idle_connections_neither_stay_nor_keep_sites_out(port, sent):
    raise_limit()
    served = port(**PATIENT, hellos=40, handshakes=40)
    earlier = served.join()
    files_before = open_files()
    idle = [served.connect(sent, "127.0.0.2") for _ in range(2000)]
    assert echoes(served.join())
    assert echoes(earlier)
    eventually(lambda: sum(not is_closed(connection) for connection in idle) <= 40, "the others are closed")
    eventually(lambda: open_files() - files_before - len(idle) <= 3 * 40 + 20, "their files are closed")


def test_a_connection_that_has_outlasted_the_handshake_does_not_count(port):
    served = port(handshake_seconds=0, handshakes=1)
    assert all(map(echoes, [served.join() for _ in range(4)]))


@pytest.mark.extended
@pytest.mark.parametrize(("host", "name"), [("127.0.0.1", ""), ("localhost", "localhost")])
def test_a_site_needs_only_the_coordinators_key_to_read_the_inbox(port, tmp_path, monkeypatch, host, name):
    monkeypatch.setenv("no_proxy", "*")
    folder = CoordinatorFolder(tmp_path)
    key = new_signing_key(folder.signing_key)
    folder.inbox.mkdir()
    offer = os.urandom(3_000_000)
    Inbox(str(folder.inbox), "a").put("one.0123abcd", offer)
    served, server, now = port(**PATIENT), InboxServer(folder, host), datetime.now(UTC)
    served.router.routes = {name: Route(server.port)}
    url = f"https://{host}:{served.router.port}"
    with server.running():
        server.update_certificate(None, now - timedelta(days=100))
        with pytest.raises(InboxError, match="expired"):
            Inbox(url, "a", key).index()
        server.update_certificate(None, now)
        assert list(Inbox(url, "a", key).index()) == ["one.0123abcd"]
        assert Inbox(url, "a", key).get("one.0123abcd") == offer
        assert Inbox(url, "b", key).index() == {}
        eventually(lambda: server.fetched_at("a", "one"), "the download is noted")

        other = Ed25519PrivateKey.generate()
        with pytest.raises(InboxError, match="CERTIFICATE_VERIFY_FAILED"):
            Inbox(url, "a", other.public_key()).index()
        with pytest.raises(httpx.TransportError):
            httpx.get(f"{url}/a/index", headers={"Long": "x" * 5000}, verify=False)

        given = inbox_certificate(other, host, now)
        (tmp_path / "given.crt").write_bytes(given.certificate)
        (tmp_path / "given.key").write_bytes(given.key)
        server.update_certificate(Certificate(file="given.crt", key="given.key"), now)
        with pytest.raises(OfferError, match="not a certificate and its key"):
            server.update_certificate(Certificate(file="given.crt", key="coordinator"), now)
        assert Inbox(url, "a", other.public_key()).index()
        assert server.expires == given.certificates[0].not_valid_after_utc
