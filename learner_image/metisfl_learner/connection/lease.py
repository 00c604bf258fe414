"""The lease that a learner gets when it joins, and that its calls need."""

from __future__ import annotations

import asyncio

from metisfl.proto.v1 import controller_pb2 as pb


class Lease:
    """The response to the last Join. Code that needs the lease while there is none waits until the session has joined
    again."""

    def __init__(self) -> None:
        self._joined = asyncio.Event()
        self._terms: pb.JoinResponse | None = None
        self.seconds = 0.0
        """How long the controller waits for a message from the learner, according to the last Join."""

    @property
    def id(self) -> str | None:
        """None before the first Join, and after the lease was lost."""
        return None if self._terms is None else self._terms.lease.id

    async def terms(self) -> pb.JoinResponse:
        while self._terms is None:
            await self._joined.wait()
        return self._terms

    def renew(self, terms: pb.JoinResponse) -> None:
        self._terms = terms
        self.seconds = float(terms.lease.seconds)
        self._joined.set()

    def lost(self) -> None:
        self._terms = None
        self._joined.clear()
