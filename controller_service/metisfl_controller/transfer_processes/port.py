"""Reserves the learners' port for the transfer processes of one controller."""

import socket

from metisfl.host.listening import listen


def reserve_port(host: str, port: int) -> socket.socket:
    """Return a socket that keeps other controllers from the port, and accepts no connections. Raises OSError.

    The transfer processes listen with SO_REUSEPORT, with which those of a second controller would silently get half of
    the connections. So each controller first listens without that option, which fails if the port is in use or
    reserved. Port 0 picks a free one.
    """
    if not port:
        # Linux releases a port that it has picked as soon as the socket stops listening.
        with listen(host, 0) as probe:
            port = probe.getsockname()[1]
    reservation = listen(host, port)
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    reservation.shutdown(socket.SHUT_RD)
    return reservation
