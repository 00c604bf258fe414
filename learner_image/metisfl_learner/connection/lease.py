"""The lease that a learner gets when it joins, and that its calls need."""

import asyncio

from metisfl.proto.v1 import controller_pb2 as pb


class Lease:
    """The lease of the last Join. Code that needs the lease while there is none waits until the session has joined
    again."""

    def __init__(self) -> None:
        self._joined = asyncio.Event()
        self._lease: pb.Lease | None = None
        self.seconds = 0.0
        """How long the controller waits for a message from the learner, according to the last Join."""

    @property
    def id(self) -> str | None:
        """The id of the lease; None before the first Join, and after the lease was lost."""
        return None if self._lease is None else self._lease.id

    async def current(self) -> pb.Lease:
        while self._lease is None:
            await self._joined.wait()
        return self._lease

    def renew(self, lease: pb.Lease) -> None:
        self._lease = lease
        self.seconds = float(lease.seconds)
        self._joined.set()

    def lost(self) -> None:
        self._lease = None
        self._joined.clear()
