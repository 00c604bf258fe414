"""Tells a controller who has opened a connection that a router on the same machine passes on.

The controller only sees the router's port on loopback. The router cannot add the caller's address to the connection,
because gRPC expects TLS from the first byte. It therefore keeps a symbolic link for each connection in the controller's
state directory. The link is named after the router's port, and its target is the caller's address.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_FOLDER = "callers"
_LOOPBACK = ("ipv4:127.0.0.1", "ipv6:%5B::ffff:127.0.0.1%5D", "ipv6:[::ffff:127.0.0.1]")


class Callers:
    """The callers of the controller with this state directory. No method fails if the disk does."""

    def __init__(self, state_dir: Path) -> None:
        self._folder = state_dir / _FOLDER

    def forget_all(self) -> None:
        """Remove the links that a killed router has left."""
        shutil.rmtree(self._folder, ignore_errors=True)

    @contextmanager
    def noted(self, router_port: int, host: str, port: int) -> Iterator[None]:
        """Record for the duration of the block that the connection from `router_port` was opened by host:port."""
        link = self._folder / str(router_port)
        with suppress(OSError):
            self._folder.mkdir(exist_ok=True)
            link.symlink_to(f"ipv6:[{host}]:{port}" if ":" in host else f"ipv4:{host}:{port}")
        try:
            yield
        finally:
            with suppress(OSError):
                link.unlink()

    def behind(self, peer: str) -> str:
        """Return the caller behind gRPC's address of a peer. If no router has noted one, that is the peer itself."""
        host, _, port = peer.rpartition(":")
        if host in _LOOPBACK:
            with suppress(OSError):
                return str((self._folder / port).readlink())
        return peer
