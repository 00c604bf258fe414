"""The loopback addresses of this machine, which may lack IPv6."""

import socket
from contextlib import suppress

LOOPBACKS = ["127.0.0.1"]
with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
    LOOPBACKS.append("::1")


def answering(port: int) -> list[str]:
    """The loopback addresses on which this port accepts a connection."""
    found = []
    for host in LOOPBACKS:
        with suppress(OSError), socket.create_connection((host, port), 10):
            found.append(host)
    return found
