"""A forwarded port, with a thread that sends what a kubelet would."""

import hashlib
import socket
import struct
import threading
import tracemalloc
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain, repeat

import pytest
from urllib3.exceptions import ProtocolError
from websocket import WebSocket

from metisfl_driver.cluster.forwarding import ForwardedPort, ForwardingError
from tests.support.waiting import HANG_SECONDS

DATA, ERROR = b"\0", b"\1"
CLOSE = b"\x88\x02\x03\xe8"


def frame(channel: bytes, content: bytes) -> bytes:
    """A binary message from a server (RFC 6455, section 5.2)."""
    length = len(content) + 1
    return b"\x82" + (bytes([length]) if length < 126 else struct.pack(">BH", 126, length)) + channel + content


def head(size: int) -> bytes:
    return frame(DATA, b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % size)


@contextmanager
def forwarded(frames: Iterable[bytes]) -> Iterator[ForwardedPort]:
    websocket = WebSocket()
    websocket.sock, kubelet = socket.socketpair()
    websocket.connected = True

    def send() -> None:
        port = struct.pack("<H", 8080)
        with suppress(OSError):
            for content in chain([frame(DATA, port), frame(ERROR, port)], frames):
                kubelet.sendall(content)

    thread = threading.Thread(target=send)
    thread.start()
    with kubelet:
        with ForwardedPort(websocket, 8080) as port:
            yield port
        thread.join()


def test_a_large_response_needs_little_memory() -> None:
    piece, count = bytes(range(256)) * 128, 1000
    digest = hashlib.sha256()
    tracemalloc.start()
    try:
        with forwarded(chain([head(count * len(piece))], repeat(frame(DATA, piece), count))) as port:
            for chunk in port.get("/", {}, HANG_SECONDS).stream(100_000):
                digest.update(chunk)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert digest.digest() == hashlib.sha256(piece * count).digest()
    assert peak < 2 << 20


def test_events_are_read_as_they_arrive() -> None:
    chunked = frame(DATA, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
    with forwarded([chunked]) as port:
        assert next(port.get("/", {}, HANG_SECONDS).stream(None)) == b"first"


def test_a_response_that_is_cut_off_is_an_error() -> None:
    with forwarded([head(10), frame(DATA, b"half"), CLOSE]) as port, pytest.raises(ProtocolError):
        list(port.get("/", {}, HANG_SECONDS).stream(100))


def test_closing_an_unread_response_closes_the_connection() -> None:
    with forwarded([head(10)]) as port:
        port.get("/", {}, HANG_SECONDS).close()
        assert port.closed


@pytest.mark.parametrize(
    ("frames", "seconds", "expected"),
    [([frame(ERROR, b"connection refused")], HANG_SECONDS, "connection refused"), ([], 0.01, "timed out")],
)
def test_the_cause_of_a_missing_response_is_told(frames: list[bytes], seconds: float, expected: str) -> None:
    with forwarded(frames) as port, pytest.raises(ForwardingError, match=expected):
        port.get("/", {}, seconds)
