"""The main process's side of a call that a transfer process serves."""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NoReturn, Self

import grpc

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import rpc
from metisfl.wire.frames import Attached, WholeUpload
from metisfl_controller.conductor.learner_calls import Arriving
from metisfl_controller.server.calls import Progress
from metisfl_controller.server.download_turns import DownloadTurns
from metisfl_controller.transfer_processes.link import Link, Piece, Record
from metisfl_controller.transfers.chunks import BATCH, Chunk
from metisfl_controller.transfers.shared_memory import Block, SharedMemory
from metisfl_controller.transfers.uploads import Upload

WINDOW = 32
"""The number of messages of a download that a transfer process gets at a time."""

_INLINE_BYTES = 32 << 10
"""Smaller messages of a download are sent over the link, instead of being copied to shared memory."""

_HELD: Attached[pb.UploadRequest] = Attached(pb.UploadRequest, ())
"""Stands for the messages that are attached to an upload's header. They stay in the transfer process."""


@dataclass
class Remote:
    """What the calls of one transfer process share. `processes` is the number of all transfer processes."""

    link: Link
    memory: SharedMemory
    processes: int
    attachment: Sequence[bytes] = ()
    """The attachment that the process has."""


class _SlotWriter:
    """A transfer process that stores the chunks of an upload. See `staging.Writer`."""

    def __init__(self, upload: Upload, ask_to_stop: Callable[[], None]) -> None:
        self.upload = upload
        self._ask_to_stop = ask_to_stop
        self._stopped: asyncio.Future[None] | None = None
        upload.slot.writer = self

    def stop(self) -> asyncio.Future[None]:
        if self._stopped is None:
            self._stopped = asyncio.get_running_loop().create_future()
            self._ask_to_stop()
        return self._stopped

    def confirm_stop(self) -> None:
        self.upload.slot.writer = None
        if self._stopped is not None:
            self._stopped.set_result(None)


class ProxyContext:
    """Implements `Context` with records to a transfer process.

    It must be kept until `release`, because it refers to the shared memory that the process may still use.
    """

    def __init__(
        self, remote: Remote, number: int, method: rpc.Method, peer: str, certificate: bytes, request: bytes | None
    ) -> None:
        self._remote = remote
        self._link = remote.link
        self._number = number
        self._method = method
        self._peer = peer
        self._auth = {"x509_pem_cert": [certificate]} if certificate else {}
        self._request = request
        self._loop = asyncio.get_running_loop()
        self._message: asyncio.Future[tuple[bytes | None, bool]] | None = None
        self._sent: asyncio.Future[None] | None = None
        self._writer: _SlotWriter | None = None
        self._progress: Progress | None = None
        self._window: deque[tuple[Chunk, bool]] = deque()
        """The unsent messages of a download, and for each whether it was copied for this call."""
        self._has_ended = False

    # ---- for the handler

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        return self._auth

    async def read(self, *, attached: bool = False, target: Record | None = None) -> Any:
        """Return the next message, or the next attached one. The chunks before it go to `target`, if there is one."""
        if self._request is not None:
            request, self._request = self._request, None
            return self._method.decode_request(request)

        self._message = self._loop.create_future()
        self._link.send("read", self._number, attached, target)
        try:
            wire, has_attached = await self._message
        finally:
            self._message = None
        if wire is None:
            return grpc.aio.EOF
        message = self._method.decode_request(wire)
        if has_attached and isinstance(message, pb.UploadRequest):
            return WholeUpload(message.header, _HELD)
        return message

    async def write(self, message: Any) -> None:
        """Queue a message. Only downloads are large enough to be worth a confirmation."""
        self._link.send("write", self._number, self._method.encode_response(message), False)

    async def write_attached(self, task: pb.Task, pieces: Sequence[bytes]) -> None:
        if pieces is not self._remote.attachment:
            self._remote.attachment = pieces
            self._link.send("attachment", 0, b"".join(pieces))
        self._link.send("write", self._number, task.SerializeToString(), True)

    async def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        self.end(code, details)
        raise grpc.aio.AbortError(details)

    async def send(self, chunks: AsyncIterator[Chunk], progress: Progress, turns: DownloadTurns | None) -> None:
        streams = 0 if turns is None else math.ceil(turns.streams / self._remote.processes)
        self._progress = progress
        await self._fill_window(chunks)
        while self._window:
            progress.check()
            self._sent = self._loop.create_future()
            self._link.send("send", self._number, [_piece(chunk) for chunk, _ in self._window], streams)
            await self._sent
            await self._fill_window(chunks)
        self._progress = None

    async def _fill_window(self, chunks: AsyncIterator[Chunk]) -> None:
        """Add messages to the window. Those that are created for each learner take memory, so it only gets a few."""
        copies = sum(is_copy for _, is_copy in self._window)
        while len(self._window) < WINDOW and copies < BATCH and (chunk := await anext(chunks, None)):
            is_copy = False
            if isinstance(chunk.message, bytes) and len(chunk.message) > _INLINE_BYTES:
                chunk = replace(chunk, message=self._remote.memory.join([chunk.message]))
                is_copy = True
            self._window.append((chunk, is_copy))
            copies += is_copy

    def receive(self, messages: AsyncIterator[Any], upload: Arriving, progress: Progress) -> AsyncIterator[Any]:
        is_in_this_process = isinstance(messages, Attached) and messages is not _HELD
        return messages if is_in_this_process else _Unstored(self, upload, progress, attached=messages is _HELD)

    async def store_chunks(self, upload: Upload, progress: Progress, *, attached: bool) -> Any:
        """Let the process store chunks in the upload's slot, and return the first message that it does not store."""
        # Only the attempt that owns the upload may write, and it has waited for the writers of earlier ones.
        progress.check()
        assert upload.slot.writer is None
        slot = self._remote.memory.position_of(upload.slot.buffer)
        starts = [slot + start for start in upload.sections.starts]
        planes = [search.planes for search in upload.searches]
        target = (starts, list(upload.sections.sizes), list(upload.arriving.offsets), planes)

        self._writer = _SlotWriter(upload, lambda: self._link.send("fence", self._number))
        self._progress = progress
        try:
            return await self.read(attached=attached, target=target)
        finally:
            self._progress = None
            if self._writer is not None:
                self._writer.stop()

    def end(self, code: grpc.StatusCode, details: str = "") -> None:
        """End the call with this status, unless it has one."""
        if not self._has_ended:
            self._has_ended = True
            self._link.send("end", self._number, code.name, details)

    # ---- for the link

    def handle(self, kind: str, values: Sequence[Any]) -> None:
        """Handle a record of the transfer process for this call."""
        if kind == "stored":
            self._on_stored(*values)
        elif kind == "sent":
            self._on_sent(*values)
        elif self._message is not None and not self._message.done():
            self._message.set_result((values[0], values[1]))

    def release(self) -> None:
        """Free what the call has used, after the process has closed it or has been reaped."""
        self._window.clear()
        self._confirm_stop()

    def _on_stored(self, checksums: list[int], payload: int, is_sound: bool, has_stopped: bool) -> None:
        assert self._writer is not None
        self._writer.upload.take_stored(checksums, is_sound=is_sound)
        if has_stopped:
            self._confirm_stop()
        if checksums and self._progress is not None and self._message is not None and not self._message.done():
            try:
                self._progress.count(payload)
                self._progress.check()
            except Exception as error:  # noqa: BLE001 - the handler gets it
                self._message.set_exception(error)

    def _on_sent(self, count: int) -> None:
        assert self._progress is not None
        assert self._sent is not None
        self._progress.count(sum(self._window.popleft()[0].payload for _ in range(count)))
        if not self._sent.done():
            self._sent.set_result(None)

    def _confirm_stop(self) -> None:
        if self._writer is not None:
            self._writer.confirm_stop()
            self._writer = None


class _Unstored:
    """The messages of an upload that the transfer process does not store itself. Usually, that is only the last one."""

    def __init__(self, context: ProxyContext, upload: Arriving, progress: Progress, *, attached: bool) -> None:
        self._context = context
        self._upload: Arriving | None = upload
        self._progress = progress
        self._attached = attached

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        # A process that was stopped gets no second turn, because the upload is then about to move to a file.
        upload, self._upload = self._upload, None
        if isinstance(upload, Upload) and upload.slot.in_memory:
            message = await self._context.store_chunks(upload, self._progress, attached=self._attached)
        else:
            message = await self._context.read(attached=self._attached)
        if message is grpc.aio.EOF:
            raise StopAsyncIteration
        return message


def _piece(chunk: Chunk) -> Piece:
    message = chunk.message
    return (message.start, message.stop, message.serial) if isinstance(message, Block) else message
