"""The loopback addresses of this machine, which may lack IPv6."""

import socket
from contextlib import suppress
from random import SystemRandom

_PORTS = iter(SystemRandom().sample(range(11_000, 30_000), 2000))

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


def free_port() -> int:
    """A port for a process that starts later. The system does not assign ports of this range, so the connections and
    servers of other tests do not take it meanwhile."""
    for port in _PORTS:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise AssertionError("no port is free")
