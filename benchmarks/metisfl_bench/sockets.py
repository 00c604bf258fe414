"""What the machine itself can do: every model out and every update back over TCP connections, with or without TLS."""

import json
import socket
import ssl
import sys
import time
from pathlib import Path
from typing import cast

from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from metisfl_bench.references import CIPHER_SUITE, Exchange, Tls

_DONE = b"\n"

_BATCH_BYTES = 256 << 10


class _TlsSocket:
    """Sends and receives many records with one system call, as gRPC does. `ssl.SSLSocket` takes three calls for each
    record of 16 KiB, which makes it slower than gRPC."""

    def __init__(self, connection: socket.socket, context: ssl.SSLContext, server_name: str | None) -> None:
        """Does the handshake. `server_name` is None on the server's side."""
        self._connection = connection
        self._batch = memoryview(bytearray(_BATCH_BYTES))
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_name is None, server_name)
        while True:
            try:
                self._tls.do_handshake()
                break
            except ssl.SSLWantReadError:
                self._flush()
                self._fill()
        self._flush()
        if (cipher := self._tls.cipher()) is None or cipher[0] != CIPHER_SUITE:
            raise ConnectionError(f"the sockets use {cipher}, and gRPC uses {CIPHER_SUITE}")

    def sendall(self, data: bytes | memoryview) -> None:
        while data:
            data = data[self._tls.write(data[:_BATCH_BYTES]) :]
            self._flush()

    def recv_into(self, buffer: memoryview) -> int:
        while True:
            try:
                # With a buffer, it returns the number of bytes.
                return cast("int", self._tls.read(_BATCH_BYTES, cast("bytearray", buffer)))
            except ssl.SSLWantReadError:
                self._fill()

    def _flush(self) -> None:
        self._connection.sendall(self._outgoing.read())

    def _fill(self) -> None:
        if received := self._connection.recv_into(self._batch):
            self._incoming.write(self._batch[:received])
        else:
            self._incoming.write_eof()


def _serve(exchange: Exchange) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        connections = [_secured(listener.accept()[0], exchange.tls, server=True) for _ in range(exchange.count)]
    model = memoryview(bytes(exchange.nbytes))
    update = memoryview(bytearray(exchange.nbytes))
    for _ in range(exchange.cycles):
        for connection in connections:
            connection.sendall(model)
        for connection in connections:
            _receive(connection, update)
        connections[0].sendall(_DONE)


def _drive(port: int, exchange: Exchange) -> list[float]:
    address = ("127.0.0.1", port)
    connections = [
        _secured(socket.create_connection(address), exchange.tls, server=False) for _ in range(exchange.count)
    ]
    model = memoryview(bytearray(exchange.nbytes))
    done = memoryview(bytearray(len(_DONE)))
    seconds = []
    for _ in range(exchange.cycles):
        started = time.perf_counter()
        for connection in connections:
            _receive(connection, model)
        for connection in connections:
            connection.sendall(model)
        _receive(connections[0], done)
        seconds.append(time.perf_counter() - started)
    return seconds


def _secured(connection: socket.socket, tls: Tls | None, *, server: bool) -> socket.socket | _TlsSocket:
    """The connection after a handshake in which both sides show their certificates; without `tls`, in clear text."""
    # As gRPC does. Otherwise, the end of a model may wait 40 ms for a delayed acknowledgement.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if tls is None:
        return connection
    folder = Path(tls["controller"] if server else tls["learners"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(folder / CA_FILE)
    context.load_cert_chain(folder / CERTIFICATE_FILE, folder / KEY_FILE)
    return _TlsSocket(connection, context, None if server else tls["server_name"])


def _receive(connection: socket.socket | _TlsSocket, buffer: memoryview) -> None:
    """Fill the buffer."""
    missing = buffer
    while missing:
        received = connection.recv_into(missing)
        if not received:
            raise ConnectionError("the other side closed the connection")
        missing = missing[received:]


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        _serve(Exchange(**json.loads(sys.argv[2])))
    else:
        print(json.dumps(_drive(int(sys.argv[1]), Exchange(**json.loads(sys.argv[2])))), flush=True)
