"""Listens on IPv4 and IPv6, because a cluster may give its pods addresses of either family."""

import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ALL_ADDRESSES = "0.0.0.0"


def listen(host: str, port: int) -> socket.socket:
    """A listening TCP socket. Raises OSError.

    As in gRPC, both `0.0.0.0` and `::` stand for all addresses of the families that this machine has.
    """
    if host not in (ALL_ADDRESSES, "::"):
        return socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    if socket.has_dualstack_ipv6():
        return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server((ALL_ADDRESSES, port))


class HttpServer(ThreadingHTTPServer):
    """The standard library's server, on a socket from `listen`."""

    def __init__(self, address: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__(address, handler, bind_and_activate=False)
        self.socket.close()
        self.socket = listen(*address)
        self.server_address = self.socket.getsockname()[:2]
        self.server_port = self.server_address[1]
