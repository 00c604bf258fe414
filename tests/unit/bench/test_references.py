"""Bare sockets and streams must not wait or work more than a round does, which would otherwise look faster."""

import asyncio
import random
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import ANY, AsyncMock, Mock

import pytest

from metisfl_bench import sockets, stream
from metisfl_bench.certificates import for_references, prepared
from metisfl_bench.references import Exchange


def test_clear_sockets_do_not_wait_for_acknowledgements() -> None:
    with socket.socket() as connection:
        sockets._secured(connection, None, server=False)
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_tls_sockets_send_many_records_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sockets, "CIPHER_SUITE", ANY)  # Only a new process can choose it.
    tls = for_references(prepared(tmp_path, "a"), "a")
    model, received = random.Random(0).randbytes(1_000_000), memoryview(bytearray(1_000_000))
    with (
        ThreadPoolExecutor(1) as thread,
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname(), 60) as near,
        listener.accept()[0] as far,
    ):
        accepting = thread.submit(sockets._secured, far, tls, server=True)
        line = Mock(wraps=near)
        client, server = sockets._secured(line, tls, server=False), accepting.result()
        line.reset_mock()
        thread.submit(client.sendall, model)
        sockets._receive(server, received)
        assert (received == model, line.sendall.call_count) == (True, 4)
        near.shutdown(socket.SHUT_WR)
        with pytest.raises((ConnectionError, ssl.SSLError)):
            sockets._receive(server, received)


async def test_a_small_model_takes_three_messages_of_the_stream() -> None:
    context = AsyncMock()
    context.read.return_value = bytes(40_000)
    await stream._serve_learner(Exchange(1, 40_000, cycles=2), asyncio.Barrier(1), None, context)
    assert [call[0] for call in context.mock_calls] == ["write", "read", "write"] * 2
