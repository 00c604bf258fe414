"""The learner's client for the controller: its calls with time limits, on one connection.

Unary calls have a time limit each. The transfer of a model can take as long as necessary, but each of its messages has
a time limit. Its stream stays open for the next transfer. The Tasks stream exists as long as the federation. HTTP/2
keepalive detects a controller that is gone.
"""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Self
from urllib.parse import quote

import grpc
import grpc.aio

from metisfl import logs
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tls.names import LearnerIdentity
from metisfl.wire import rpc
from metisfl.wire.compression import Zstd
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_learner.connection import transfers
from metisfl_learner.connection.certificates import CertificateStore
from metisfl_learner.connection.lease import Lease
from metisfl_learner.privacy.ledger import Ledger
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.results import Result

ENROLL_SECONDS = 20.0
JOIN_SECONDS = 20.0
LEAVE_SECONDS = 2.0
WRITE_SECONDS = 60.0


class StreamClosedError(Exception):
    """The controller closed a Tasks stream normally, as it does when it shuts down."""


class TaskStream:
    """An open Tasks stream."""

    def __init__(self, call: Any, ledger: Ledger) -> None:
        self._call = call
        self._ledger = ledger
        self._tasks: AsyncIterator[pb.Task] = aiter(call)

    async def send(self, message: pb.LearnerMessage) -> None:
        """Enter a message in the ledger, and send it to the controller.

        Raises AioRpcError or asyncio.InvalidStateError if the stream is broken.
        """
        await self._ledger.message(message)
        async with asyncio.timeout(WRITE_SECONDS):
            await self._call.write(message)

    async def receive(self) -> pb.Task:
        """Return the next task. Raises AioRpcError if the stream is broken, and StreamClosedError if it was closed."""
        try:
            return await anext(self._tasks)
        except StopAsyncIteration:
            raise StreamClosedError("the controller closed the stream") from None

    def close(self) -> None:
        self._call.cancel()


class SumStream:
    """An open Sums stream. Closing it ends the lease. Cancelling `send` or `receive` does not close it, because a
    learner that is stopped needs its lease to leave."""

    def __init__(self, call: Any, ledger: Ledger) -> None:
        self._call = call
        self._ledger = ledger

    async def send(self, message: pb.SumMessage) -> None:
        """Record and send a message. If the stream is broken, `receive` says why."""
        await self._ledger.sum(message)
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                await asyncio.shield(self._call.write(message))
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            return
        except TimeoutError:
            raise StreamClosedError("the controller accepts no messages") from None

    async def receive(self) -> pb.SumTask:
        """Wait for the controller's next task for a sum.

        Raises AioRpcError if the stream is broken, and StreamClosedError if it was closed.
        """
        task = await asyncio.shield(self._call.read())
        if not isinstance(task, pb.SumTask):
            raise StreamClosedError("the controller closed the stream")
        return task

    def close(self) -> None:
        self._call.cancel()


class GrpcClient:
    """All calls of `metisfl.v1.Controller`. Errors are raised as grpc.aio.AioRpcError with the server's message."""

    def __init__(
        self,
        address: str,
        certificates: CertificateStore | None = None,
        ledger: Ledger | None = None,
        relay: Path | None = None,
    ) -> None:
        """Open a channel to the controller at `address`.

        With `certificates`, the connection uses mutual TLS, and `certify` must be called before all other calls.
        `ledger` records the terms of each Join, and each message before it is sent. `relay` is a Unix socket that leads
        to the address.
        """
        self._ledger = ledger or Ledger()
        self.address = address
        self.sent_fractions: dict[str, float] = {}
        """The fraction that has been sent of each upload in progress, by the id of its task."""
        self._target = address if relay is None else f"unix:{quote(str(relay))}"
        self._certificates = certificates
        self._sum_stream: SumStream | None = None
        # They use the channel that is current when a stream is opened.
        self._downloads = transfers.ReusableStream(lambda: self._download())
        self._uploads = transfers.ReusableStream(lambda: self._upload())
        if certificates is None or certificates.usable():
            self._use(self._certified_channel())
        else:
            self._use(self._bootstrap_channel())

    def _use(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel
        self._enroll = rpc.ENROLL.stub(self._channel)
        self._join = rpc.JOIN.stub(self._channel)
        self._tasks = rpc.TASKS.stub(self._channel)
        self._download = rpc.DOWNLOAD.stub(self._channel)
        self._upload = rpc.UPLOAD.stub(self._channel)
        self._sums = rpc.SUMS.stub(self._channel)
        self._leave = rpc.LEAVE.stub(self._channel)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()

    # ---- certificates; without a store there are none, and nothing happens here

    @property
    def identity(self) -> LearnerIdentity | None:
        """The identity in this learner's certificate."""
        certified = self._certificates.certified if self._certificates else None
        return certified.identity if certified else None

    @property
    def has_enrolled(self) -> bool:
        """Whether this learner has reached its controller before, also in an earlier process. Its address and
        certificates are then known to be right, so a server with another certificate only has the address for now."""
        return self._certificates is not None and self._certificates.has_enrolled

    async def certify(self) -> None:
        """Make sure that there is a certificate that the controller should accept, and enrol if necessary. Also raises
        FatalError."""
        if self._certificates is not None and not self._certificates.usable():
            await self._replace(self._bootstrap_channel())
            await self._certificates.enrol(self._ask)
            await self._replace(self._certified_channel())

    async def renewal_due(self) -> None:
        """Wait until the certificate is due for renewal. Without TLS, this never returns."""
        if self._certificates is None:
            await asyncio.Event().wait()
            return
        await asyncio.sleep(max(0.0, self._certificates.seconds_to_renewal))

    @property
    def renewal_urgent(self) -> bool:
        """Whether half of the time for a renewal has passed."""
        return self._certificates is not None and self._certificates.renewal_urgent

    async def renew(self) -> None:
        """Request the next certificate. Call `reopen` to use it. Also raises FatalError."""
        if self._certificates is not None:
            await self._certificates.enrol(self._ask)

    async def reopen(self) -> None:
        """Use a new connection, because a channel keeps its certificate. Calls on the old connection are
        interrupted. Without a usable certificate, `certify` replaces the connection instead."""
        if self._certificates is None or self._certificates.usable():
            await self._replace(self._certified_channel())

    def forget_certificate(self) -> None:
        """Forget a certificate that the controller does not know, so that `certify` enrols again."""
        if self._certificates is not None:
            self._certificates.discard()

    async def _ask(self, request: pb.EnrollRequest) -> pb.EnrollResponse:
        response: pb.EnrollResponse = await self._enroll(request, timeout=ENROLL_SECONDS)
        return response

    async def _replace(self, channel: grpc.aio.Channel) -> None:
        before = self._channel
        self._use(channel)
        await before.close()

    def _certified_channel(self) -> grpc.aio.Channel:
        if self._certificates is None:
            named = ("grpc.default_authority", self.address)
            return grpc.aio.insecure_channel(self._target, options=(*rpc.CHANNEL_OPTIONS, named))
        return self._secure_channel(self._certificates, self._certificates.credentials())

    def _bootstrap_channel(self) -> grpc.aio.Channel:
        assert self._certificates is not None
        return self._secure_channel(self._certificates, self._certificates.bootstrap())

    def _secure_channel(self, certificates: CertificateStore, credentials: grpc.ChannelCredentials) -> grpc.aio.Channel:
        # Sent as SNI and expected in the certificate, whatever name or address the learner connects to.
        named = ("grpc.ssl_target_name_override", certificates.trust.server_name)
        return grpc.aio.secure_channel(self._target, credentials, options=(*rpc.CHANNEL_OPTIONS, named))

    # ---- taking part

    async def join(self, request: pb.JoinRequest) -> pb.JoinResponse:
        response: pb.JoinResponse = await self._join(request, timeout=JOIN_SECONDS)
        await self._ledger.joined(response)
        return response

    def tasks(self) -> TaskStream:
        return TaskStream(self._tasks(), self._ledger)

    def sums(self) -> SumStream:
        """Open a Sums stream. It stays open until it is closed or replaced, or until this client is closed."""
        self._sum_stream = SumStream(self._sums(), self._ledger)  # gRPC cancels a call that has no reference.
        return self._sum_stream

    async def download(self, lease_id: str, into: transfers.Incoming) -> None:
        """Start or resume a download. Also raises TransferError."""
        await self._downloads.transfer(lambda call: transfers.receive(call, lease_id, into))

    async def upload(self, lease_id: str, result: Result, packer: Zstd | None, *, granted: bool = False) -> pb.Receipt:
        """Upload a result, preceded by its frozen tensors if it has any, and return the receipt.

        The upload starts at the offset that the controller asks for. If the task has already `granted` the upload, it
        starts at once. Raises AioRpcError and TransferError.
        """
        if result.frozen is not None:
            receipt = await self._send(lease_id, result, result.frozen, None)
            if receipt.outcome not in (pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE):
                return receipt
        return await self._send(lease_id, result, result.content, packer, granted=granted)

    async def _send(
        self, lease_id: str, result: Result, content: Content, packer: Zstd | None, *, granted: bool = False
    ) -> pb.Receipt:
        await self._ledger.upload(result, content)
        first = pb.UploadRequest(header=result.header(content, lease_id, granted=granted))

        def report(fraction: float) -> None:
            self.sent_fractions[result.task_id] = fraction

        try:
            return await self._uploads.transfer(lambda call: transfers.send(call, first, content, packer, report))
        finally:
            self.sent_fractions.pop(result.task_id, None)

    async def leave(
        self, lease_id: str, error: str = "", reason: pb.LeaveReason.ValueType = pb.LEAVE_REASON_UNSPECIFIED
    ) -> None:
        """End a lease. `error` is cut to the length that the controller keeps. Raises AioRpcError."""
        error = error[:MAX_ERROR_CHARACTERS]
        await self._ledger.leaving(error, reason)
        await self._leave(pb.LeaveRequest(lease_id=lease_id, error=error, reason=reason), timeout=LEAVE_SECONDS)

    async def try_to_leave(
        self, lease: Lease, error: str, reason: pb.LeaveReason.ValueType = pb.LEAVE_REASON_UNSPECIFIED
    ) -> bool:
        """Call `leave` for a learner that ends in any case. Returns False if it has no lease or the call fails."""
        if lease.id is None:
            return False
        try:
            await self.leave(lease.id, error, reason)
        except grpc.aio.AioRpcError as failure:
            logs.logger(__name__).debug("could not leave: %s", failure.details())
            return False
        lease.lost()
        return True
