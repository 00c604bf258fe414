"""A TCP relay on loopback whose connections can be cut."""

import socket
import threading
from contextlib import suppress


class Relay:
    """Passes everything between clients and `target`, a port of this machine, except while it is `broken`."""

    def __init__(self, target: int) -> None:
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._connections: list[socket.socket] = []
        self._lock = threading.Lock()
        self.broken = False
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Break all connections, and every new one until `mend`."""
        with self._lock:
            self.broken = True
            for connection in self._connections:
                _end(connection)
            self._connections.clear()

    def mend(self) -> None:
        self.broken = False

    def close(self) -> None:
        self.cut()
        _end(self._listener)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                with self._lock:
                    server = None if self.broken else self._connect()
                    if server is None:
                        client.close()
                        continue
                    self._connections += [client, server]
                for source, sink in ((client, server), (server, client)):
                    threading.Thread(target=_copy, args=(source, sink), daemon=True).start()

    def _connect(self) -> socket.socket | None:
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", self._target))
        return None


def _end(connection: socket.socket) -> None:
    """Also for threads that wait for it."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)
