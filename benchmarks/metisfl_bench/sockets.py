"""What the machine itself can do: every model out and every update back over TCP connections, with or without TLS."""

from __future__ import annotations

import json
import socket
import ssl
import sys
import time
from pathlib import Path

from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from metisfl_bench.references import CIPHER_SUITE, Exchange, Tls

_DONE = b"\n"


def _serve(exchange: Exchange) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        connections = [_secured(listener.accept()[0], exchange.tls, server=True) for _ in range(exchange.count)]
    model, update = memoryview(bytes(exchange.nbytes)), memoryview(bytearray(exchange.nbytes))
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
    model, done = memoryview(bytearray(exchange.nbytes)), memoryview(bytearray(len(_DONE)))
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


def _secured(connection: socket.socket, tls: Tls | None, *, server: bool) -> socket.socket:
    """The connection after a handshake in which both sides show their certificates; without `tls`, as it is."""
    if tls is None:
        return connection
    # As gRPC does. Otherwise, the last record of a model may wait for a delayed acknowledgement.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    folder = Path(tls["controller"] if server else tls["learners"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(folder / CA_FILE)
    context.load_cert_chain(folder / CERTIFICATE_FILE, folder / KEY_FILE)
    secured = context.wrap_socket(connection, server, server_hostname=None if server else tls["server_name"])
    if (cipher := secured.cipher()) is None or cipher[0] != CIPHER_SUITE:
        raise ConnectionError(f"the sockets use {cipher}, and gRPC uses {CIPHER_SUITE}")
    return secured


def _receive(connection: socket.socket, buffer: memoryview) -> None:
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
