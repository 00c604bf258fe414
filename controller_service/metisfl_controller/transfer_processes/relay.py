"""A transfer process's side of the calls: it carries out the records of the main process."""

import asyncio
import itertools
import time
from collections import deque
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any

import grpc

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import frames, rpc
from metisfl.wire.layout import Buffer
from metisfl_controller.security.authorization import OpenAuthorizer
from metisfl_controller.server.call_limits import MAX_CALLS, CallLimits, quiet_on_broken_link
from metisfl_controller.server.calls import Context, Received
from metisfl_controller.server.download_turns import DownloadTurns
from metisfl_controller.transfer_processes.filling import Filling
from metisfl_controller.transfer_processes.link import Link, Piece, Record, Target

REPORT_SECONDS = 0.1
"""How long a transfer goes on without the main process, which checks the lease and counts the bytes."""

_CACHED_MESSAGES = 16
"""gRPC only sends `bytes`. A process keeps this many copies of messages, for learners that download together."""

_decode = frames.decoder(pb.UploadRequest, verify=False)


class Relay:
    """All calls of a transfer process. `memory` is the whole shared memory."""

    def __init__(self, memory: Buffer, log: ContextLogger) -> None:
        self.memory = memory
        self.log = log
        self.link = Link(self._handle)
        self.attachment = b""
        self.must_stop = asyncio.Event()
        self._calls: dict[int, _Call] = {}
        self._numbers = itertools.count(1)
        self._limits = CallLimits(OpenAuthorizer())
        self._turns: DownloadTurns | None = None
        self.message_in = lru_cache(_CACHED_MESSAGES)(lambda start, stop, serial: memory[start:stop].tobytes())

    def handler(self) -> grpc.GenericRpcHandler:
        """Return the handlers of all methods. They do not parse messages."""
        handlers = {
            method.name: grpc.stream_stream_rpc_method_handler(quiet_on_broken_link(partial(self._accept, method)))
            for method in rpc.METHODS
        }
        return grpc.method_handlers_generic_handler(rpc.SERVICE, handlers)

    def turns(self, streams: int) -> DownloadTurns:
        """Return the turns that all downloads of this process share."""
        if self._turns is None:
            self._turns = DownloadTurns(streams)
        return self._turns

    async def _accept(self, method: rpc.Method, _: object, context: Context) -> None:
        certificates = context.auth_context().get("x509_pem_cert")
        certificate = bytes(certificates[0]) if certificates else b""
        if method is rpc.ENROLL:
            # Enrolments that waited for a round trip to the main process would overlap, and exceed their limit.
            request = await self._limits.enrolment_request(Received(context), context)
            await self._serve(method, context, certificate, request)
        elif certificate:
            # The main process does not count calls that it has ended, but whose last messages the client leaves unread.
            async with self._limits.under_way(certificate.decode(), 2 * MAX_CALLS, context):
                await self._serve(method, context, certificate)
        else:
            await self._serve(method, context, certificate)

    async def _serve(
        self, method: rpc.Method, context: Context, certificate: bytes, request: bytes | None = None
    ) -> None:
        number = next(self._numbers)
        call = self._calls[number] = _Call(self, number, context, is_upload=method is rpc.UPLOAD)
        self.link.send("open", number, method.name, context.peer(), certificate, request)
        try:
            await call.write_until_end()
        finally:
            del self._calls[number]
            call.close()
            self.link.send("closed", number)

    def _handle(self, record: Record) -> None:
        kind, number, *values = record
        if call := self._calls.get(number):
            call.handle(kind, values)
        elif kind == "attachment":
            (self.attachment,) = values
        elif kind == "stop":
            self.must_stop.set()


class _Call:
    """One call. Its own task writes, and another one reads whenever the main process asks for a message."""

    def __init__(self, relay: Relay, number: int, context: Context, *, is_upload: bool) -> None:
        self._relay = relay
        self._link = relay.link
        self._number = number
        self._context = context
        self._is_upload = is_upload
        self._task = asyncio.current_task()
        self._outgoing: asyncio.Queue[tuple[str, Sequence[Any]]] = asyncio.Queue()
        self._reader: asyncio.Task[None] | None = None
        self._attached: deque[memoryview] = deque()
        self._filling: Filling | None = None
        self._report_timer: asyncio.TimerHandle | None = None

    def handle(self, kind: str, values: Sequence[Any]) -> None:
        """Carry out a record of the main process, or queue it behind the earlier writes."""
        if kind == "read":
            attached, target = values
            if target is not None:
                self._filling = Filling(self._relay.memory, Target(*target))
            self._reader = asyncio.create_task(self._read(attached))
        elif kind == "fence":
            self._stop_filling()
        elif kind == "write":
            message, has_attachment = values
            self._outgoing.put_nowait((kind, (message, self._relay.attachment if has_attachment else b"")))
        else:
            self._outgoing.put_nowait((kind, values))

    def close(self) -> None:
        self._stop_filling()
        if self._reader is not None:
            self._reader.cancel()

    # ---- writing

    async def write_until_end(self) -> None:
        """Write what the main process queues, and finally the call's status."""
        while await self._write_next():
            pass

    async def _write_next(self) -> bool:
        """Carry out one record, whose values are freed before the stream is idle. Returns whether more follow."""
        kind, values = await self._outgoing.get()
        if kind == "write":
            await self._context.write(values[0] + values[1])
        elif kind == "send":
            await self._send(*values)
        elif (code := grpc.StatusCode[values[0]]) is not grpc.StatusCode.OK:
            await self._context.abort(code, values[1])
        return kind != "end"

    async def _send(self, window: list[Piece], streams: int) -> None:
        """Write messages of a download for up to REPORT_SECONDS, so that a revoked learner does not get the rest."""
        deadline = time.monotonic() + REPORT_SECONDS
        count = 0
        try:
            for piece in window:
                message = piece if isinstance(piece, bytes) else self._relay.message_in(*piece)
                if streams:
                    await self._relay.turns(streams).write(self._context, message)
                else:
                    await self._context.write(message)
                count += 1
                if time.monotonic() > deadline:
                    return
        finally:
            self._link.send("sent", self._number, count)

    # ---- reading

    async def _read(self, attached: bool) -> None:
        """Store chunks while that is permitted, and pass the first other message on to the main process."""
        try:
            while (wire := await self._next(attached)) is not None and await self._stores(wire):
                if self._report_timer is None and not attached:
                    self._report_timer = asyncio.get_running_loop().call_later(REPORT_SECONDS, self._report)
        except Exception as error:
            if not isinstance(error, grpc.aio.BaseError):
                self._relay.log.exception("a message could not be received")
            assert self._task is not None
            self._task.cancel()
            return

        self._stop_filling()
        if wire is not None and self._is_upload and not attached:
            wire, messages = frames.detach(wire)
            self._attached = deque(messages)
        has_attached = bool(self._attached) and not attached
        self._link.send("message", self._number, None if wire is None else wire.tobytes(), has_attached)

    async def _next(self, attached: bool) -> memoryview | None:
        if attached:
            return self._attached.popleft() if self._attached else None
        self._attached.clear()
        wire = await self._context.read()
        return None if wire is grpc.aio.EOF else memoryview(wire)

    async def _stores(self, wire: memoryview) -> bool:
        """Store a message if it is the next chunk, and return whether it was."""
        if self._filling is None:
            return False
        message = _decode(wire)
        try:
            if isinstance(message, frames.PackedChunk):
                message = await asyncio.to_thread(message.unpacked)
            # The slot may have been fenced while the chunk was unpacked.
            return self._filling is not None and isinstance(message, frames.ChunkFrame) and self._filling.store(message)
        except frames.FrameError:
            return False

    def _report(self, *, has_stopped: bool = False) -> None:
        assert self._filling is not None
        if self._report_timer is not None:
            self._report_timer.cancel()
            self._report_timer = None
        self._link.send("stored", self._number, *self._filling.take_report(), has_stopped)

    def _stop_filling(self) -> None:
        if self._filling is not None:
            self._report(has_stopped=True)
            self._filling = None
