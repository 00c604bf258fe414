"""Downloads and uploads that continue after lost connections and leases."""

import asyncio
import math
from collections.abc import Awaitable, Callable

import grpc
import grpc.aio

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.compression import Zstd
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.connection.lease import Lease
from metisfl_learner.connection.retry import REFUSALS, Retries
from metisfl_learner.connection.transfers import Incoming, TransferError
from metisfl_learner.updates.results import Result

# Transfers that failed with these codes will not succeed later. A lost lease and a lost connection are not included.
_PERMANENT = REFUSALS | {grpc.StatusCode.NOT_FOUND, grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.ALREADY_EXISTS}


class RefusedError(Exception):
    """The controller refuses what a task needs, or the learner refuses the task."""


class PersistentTransfers:
    """Retries a transfer until it succeeds, is refused, or is cancelled with its task at the end of the round."""

    def __init__(self, client: GrpcClient, lease: Lease) -> None:
        self._client = client
        self._lease = lease
        self._granted = ""

    def expect(self, task: pb.Task) -> None:
        """Note whether a new task already grants the upload of its result, which then need not ask first."""
        self._granted = task.task_id if task.granted else ""

    async def download(self, into: Incoming, log: ContextLogger) -> None:
        """Complete a download. Raises RefusedError."""
        await self._retry(f"download of {into.what}", lambda lease_id: self._client.download(lease_id, into), log)

    async def upload(self, result: Result, packer: Zstd | None, log: ContextLogger) -> pb.Receipt:
        """Upload a result, and return its receipt. Raises RefusedError."""

        def attempt(lease_id: str) -> Awaitable[pb.Receipt]:
            # The task's grant is used only once. Later attempts ask what has arrived, and whether the controller has
            # room.
            granted = self._granted == result.task_id
            if granted:
                self._granted = ""
            return self._client.upload(lease_id, result, packer, granted=granted)

        return await self._retry(f"upload of task {result.task_id}", attempt, log)

    async def _retry[T](self, what: str, attempt: Callable[[str], Awaitable[T]], log: ContextLogger) -> T:
        retries = Retries(give_up_after=math.inf)
        while True:
            lease = await self._lease.current()
            try:
                return await attempt(lease.id)
            except grpc.aio.AioRpcError as error:
                if error.code() in _PERMANENT:
                    raise RefusedError(f"{what}: {error.details()}") from error
                reason = f"{error.code().name}: {error.details()}"
            except TransferError as error:
                reason = str(error)
            except asyncio.CancelledError:
                # gRPC also raises this if the channel is closed, for example after renewing the certificate.
                task = asyncio.current_task()
                if task is None or task.cancelling():
                    raise
                reason = "the connection was replaced"
            delay = retries.delay() or 0.0
            log.warning("%s was interrupted, continuing in %.1f s: %s", what, delay, reason)
            await asyncio.sleep(delay)
