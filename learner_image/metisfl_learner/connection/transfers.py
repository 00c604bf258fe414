"""Downloads models and uploads results in verified chunks. Interrupted transfers are resumed."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any, BinaryIO, Protocol

import grpc.aio

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire import frames
from metisfl.wire.compression import Zstd
from metisfl.wire.frames import Attached, Chunk, ChunkFrame, FrameError, PackedChunk
from metisfl.wire.layout import Buffer, Layout, LayoutError, aligned_zeros
from metisfl.wire.limits import ATTACHED_BYTES, CHUNK_BYTES
from metisfl.wire.reassembly import Reassembly
from metisfl.wire.sections import Sections
from metisfl.wire.unsent import FrozenSection
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.results import ReceivedModel

STALL_SECONDS = 60.0
"""Time limit for sending or receiving one message of a stream."""

GRANT_SECONDS = 600.0
"""Time limit until the controller is ready to receive an upload, because it limits their number."""

RECEIPT_SECONDS = 300.0
"""Time limit for the receipt after the last byte."""


END_SECONDS = 5.0
"""Time limit for the controller to end a stream after its last message."""

# Status codes of gRPC for a stream that has ended unnoticed. It can be INTERNAL even if the stream ended normally.
_GONE = (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNAVAILABLE)


class TransferError(Exception):
    """A transfer was interrupted or received wrong data. It can be tried again."""


class StreamEndedError(TransferError):
    """The stream ended although a message was expected, or before anything could be sent."""


class ReusableStream:
    """A model stream that stays open for the next transfer. Concurrent transfers use separate streams."""

    def __init__(self, open_stream: Callable[[], Any]) -> None:
        self._open = open_stream
        self._idle: Any = None

    async def transfer[T](self, run: Callable[[Any], Awaitable[T]]) -> T:
        """Run a transfer on the stream. If it raises, the stream is closed."""
        call = self._idle
        self._idle = None
        if call is not None and not call.done():
            # The controller or a proxy may have closed it while it was idle, or may be closing it now.
            with suppress(StreamEndedError):
                return await self._transfer_on(call, run)
        return await self._transfer_on(self._open(), run)

    async def _transfer_on[T](self, call: Any, run: Callable[[Any], Awaitable[T]]) -> T:
        try:
            result = await run(call)
        except BaseException:
            call.cancel()
            raise
        if call.done():
            return result
        before = self._idle
        self._idle = call
        if before is not None:
            before.cancel()
        return result


class Incoming(Protocol):
    """The data that a Download stream receives."""

    arriving: Reassembly

    @property
    def what(self) -> str:
        """A description for messages."""
        ...

    def request(self, lease_id: str) -> pb.DownloadRequest: ...

    def header(self, message: pb.DownloadHeader) -> None: ...

    def chunk(self, chunk: ChunkFrame) -> None: ...


class Download:
    """The download of an encoded version. `arriving` has the progress of each section, from which another attempt
    continues."""

    def __init__(
        self, version: int, sections: Sections, allocate: Callable[[int], Buffer] = aligned_zeros, model: str = ""
    ) -> None:
        self.version = version
        self._model = model
        """The named model of the version; empty for its global model."""
        self.sections = sections
        self.buffer = allocate(sections.nbytes)
        self.arriving = Reassembly(*sections.sizes)

    @property
    def what(self) -> str:
        return f"version {self.version}"

    def received(self, allocate: Callable[[int], Buffer] = aligned_zeros) -> ReceivedModel:
        """Return the received model, decoded. See `ReceivedModel.decoded`."""
        contents = [part for _, _, part in self.sections.split(self.buffer)]
        return ReceivedModel.decoded(self.sections, contents, allocate)

    def request(self, lease_id: str) -> pb.DownloadRequest:
        """Return the request for the missing data."""
        return pb.DownloadRequest(
            lease_id=lease_id,
            model_version=self.version,
            codec=self.sections.model.codec.number,
            model=self._model,
            offsets=self.arriving.offsets,
        )

    def header(self, message: pb.DownloadHeader) -> None:
        """Check the header of a model's download.

        Raises TransferError if the header is for another version, and FatalError if the model cannot belong to this
        learner.
        """
        if message.model_version != self.version:
            raise TransferError(f"requested version {self.version}, but received something else")
        for (_, encoding), section in zip(self.sections.encodings, message.sections, strict=False):
            self._check_layout(encoding.layout, section.layout)
        mismatch = self.sections.mismatch(message.sections)
        if mismatch is not None:
            raise TransferError(f"version {self.version} does not have the agreed encoding: {mismatch}")

    def _check_layout(self, expected: Layout, announced: model_pb2.Layout) -> None:
        if expected.is_described_by(announced):
            return
        try:
            layout = Layout.from_proto(announced)
        except LayoutError as error:
            raise TransferError(f"version {self.version} has a layout that is not valid: {error}") from error
        if layout != expected:
            difference = "; ".join(expected.difference(layout))
            raise FatalError(
                ExitCode.REFUSED, f"model version {self.version} has another layout than this learner: {difference}"
            )

    def chunk(self, chunk: ChunkFrame) -> None:
        """Store a chunk. Raises FrameError unless it is the next one."""
        self.arriving.take(chunk)
        start = self.sections.starts[chunk.section] + chunk.offset
        self.buffer.data[start : start + len(chunk.data)] = chunk.data


class UnroundedDownload(Download):
    """The download of a version as it is stored, although the federation's codec rounds models."""

    def __init__(self, version: int, sections: Sections, allocate: Callable[[int], Buffer], model: str = "") -> None:
        super().__init__(version, sections.unrounded(), allocate, model)

    def request(self, lease_id: str) -> pb.DownloadRequest:
        request = super().request(lease_id)
        request.unrounded = True
        return request


class UpdateDownload(Download):
    """The download of another learner's encrypted update of this version."""

    def __init__(self, task_id: str, version: int, sections: Sections, allocate: Callable[[int], Buffer]) -> None:
        super().__init__(version, sections, allocate)
        self._task_id = task_id

    @property
    def what(self) -> str:
        return f"the update of task {self._task_id}"

    def request(self, lease_id: str) -> pb.DownloadRequest:
        return pb.DownloadRequest(lease_id=lease_id, update=self._task_id, offsets=self.arriving.offsets)


class FrozenDownload:
    """The download of the file with the federation's frozen tensors."""

    what = "the frozen tensors"

    def __init__(self, sha256: str, nbytes: int, file: BinaryIO) -> None:
        self.file = file
        self.arriving = Reassembly(nbytes)
        self._sha256 = sha256

    def request(self, lease_id: str) -> pb.DownloadRequest:
        """Return the request for the missing data."""
        return pb.DownloadRequest(
            lease_id=lease_id, frozen_sha256=bytes.fromhex(self._sha256), offsets=self.arriving.offsets
        )

    def header(self, message: pb.DownloadHeader) -> None:
        """Check the header of the frozen tensors' download. Raises TransferError if it is for something else."""
        if list(message.sections) != FrozenSection(self.arriving.nbytes).announce():
            raise TransferError("asked for the frozen tensors, and something else came")

    def chunk(self, chunk: ChunkFrame) -> None:
        """Store a chunk. Raises FrameError unless it is the next one."""
        self.arriving.take(chunk)
        self.file.seek(chunk.offset)
        self.file.write(chunk.data)


def fraction_of(incoming: Incoming) -> float:
    """Return the fraction that has been received."""
    return incoming.arriving.received / max(1, incoming.arriving.nbytes)


async def receive(call: Any, lease_id: str, into: Incoming) -> None:
    """Request and receive the missing data of `into` on a Download stream. Raises AioRpcError or TransferError.
    Received data are kept."""
    messages = aiter(call)
    await _begin(call, into.request(lease_id))
    await _receive(messages, into)


async def receive_attached(attached: Iterable[bytes], into: Incoming) -> None:
    """Receive a download that came with its task. Raises TransferError."""
    await _receive(Attached(pb.DownloadResponse, attached), into)


async def _receive(messages: AsyncIterator[pb.DownloadResponse | Chunk | FrameError], into: Incoming) -> None:
    try:
        first = await _next(messages, STALL_SECONDS)
        if not isinstance(first, pb.DownloadResponse) or first.WhichOneof("part") != "header":
            raise TransferError(f"a download must begin with its header, not with {_name(first)}")
        into.header(first.header)
        while isinstance(message := await _next(messages, STALL_SECONDS), Chunk):
            # In a thread, because heartbeats must not be delayed.
            if isinstance(message, PackedChunk):
                message = await asyncio.to_thread(message.unpacked)
            into.chunk(message)
        if not isinstance(message, pb.DownloadResponse) or message.WhichOneof("part") != "finish":
            raise TransferError(f"the download was interrupted by {_name(message)}")
        into.arriving.finish(message.finish)
    except FrameError as error:
        raise TransferError(f"the download of {into.what} was interrupted: {error}") from error


async def send(
    call: Any,
    first: pb.UploadRequest,
    content: Content,
    packer: Zstd | None = None,
    report: Callable[[float], None] = lambda _: None,
) -> pb.Receipt:
    """Send a result on an Upload stream and wait for the receipt. If the receipt arrives early, nothing more is sent.
    `report` gets the fraction that has been sent. Raises AioRpcError or TransferError."""
    replies: AsyncIterator[pb.UploadResponse] = aiter(call)

    # A small upload that needs no further grant is sent as one message.
    if first.header.granted and first.ByteSize() + sum(content.sections.sizes) <= ATTACHED_BYTES:
        await _begin(call, await _with_attached(first, content, packer))
        return _receipt(await _next(replies, GRANT_SECONDS))

    receipt: asyncio.Task[pb.UploadResponse] | None = None
    try:
        await _begin(call, first)
        offsets = [0] * len(content.buffers)
        if not first.header.granted:
            reply = await _next(replies, GRANT_SECONDS)
            if reply.WhichOneof("reply") == "receipt":
                await _ended(replies)
                return reply.receipt
            offsets = _granted(reply, content)

        # Read while sending, because the receipt may arrive early, and gRPC discards unread messages when a stream
        # ends.
        receipt = asyncio.create_task(_next(replies, None))
        has_sent_all = await _send_rest(call, content, packer, offsets, receipt, report)
        outcome = _receipt(await _within(RECEIPT_SECONDS, receipt, "no receipt was received"))
        if not has_sent_all:
            await _ended(replies)
        return outcome
    finally:
        if receipt is not None:
            receipt.cancel()
            await asyncio.gather(receipt, return_exceptions=True)


def _receipt(reply: pb.UploadResponse) -> pb.Receipt:
    if reply.WhichOneof("reply") != "receipt":
        raise TransferError("received a second grant instead of the receipt")
    return reply.receipt


async def _with_attached(first: pb.UploadRequest, content: Content, packer: Zstd | None) -> bytes:
    """Encode a whole upload as one message."""
    messages = [
        await _chunk(section, 0, buffer.data, packer) for section, buffer in enumerate(content.buffers) if buffer.size
    ]
    messages.append(_finish(content).SerializeToString())
    return b"".join((first.SerializeToString(), *frames.attachment(pb.UploadRequest.ATTACHED_FIELD_NUMBER, messages)))


async def _send_rest(
    call: Any,
    content: Content,
    packer: Zstd | None,
    offsets: list[int],
    receipt: asyncio.Task[pb.UploadResponse],
    report: Callable[[float], None],
) -> bool:
    """Send each section from its offset on. Returns False if the receipt arrived before everything was sent."""
    sent_bytes = sum(offsets)
    total_bytes = sum(content.sections.sizes)
    for section, (buffer, offset) in enumerate(zip(content.buffers, offsets, strict=True)):
        for start in range(offset, buffer.size, CHUNK_BYTES):
            if receipt.done():
                return False
            block = buffer.data[start : start + CHUNK_BYTES]
            await _write(call, await _chunk(section, start, block, packer))
            sent_bytes += len(block)
            report(sent_bytes / total_bytes)
    await _write(call, _finish(content))
    return True


async def _chunk(section: int, offset: int, block: memoryview, packer: Zstd | None) -> bytes:
    if packer is None:
        return frames.encode_chunk(section, offset, block)
    # In a thread, because high compression levels take half a second for each block, and heartbeats must not be
    # delayed.
    return await asyncio.to_thread(frames.encode_chunk, section, offset, block, packer)


def _finish(content: Content) -> pb.UploadRequest:
    return pb.UploadRequest(finish=model_pb2.Finish(section_checksums=content.checksums))


async def _begin(call: Any, message: pb.UploadRequest | pb.DownloadRequest | bytes) -> None:
    """Send the first message of a transfer. Raises StreamEndedError if it could not be sent, because the stream had
    already ended."""
    try:
        await _write(call, message)
    except grpc.aio.AioRpcError as error:
        if error.code() not in _GONE:
            raise
        raise StreamEndedError(f"{error.code().name}: {error.details()}") from error


async def _write(call: Any, message: pb.UploadRequest | pb.DownloadRequest | bytes) -> None:
    # InvalidStateError: the controller has ended the stream. Reading from it returns the reason.
    with suppress(asyncio.InvalidStateError):
        await _within(STALL_SECONDS, call.write(message), "the controller accepts no data")


def _granted(reply: pb.UploadResponse, content: Content) -> list[int]:
    """Return the offset at which the controller wants each section to continue."""
    sizes = content.sections.sizes
    offsets = list(reply.grant.offsets) or [0] * len(sizes)
    if (
        reply.WhichOneof("reply") != "grant"
        or len(offsets) != len(sizes)
        or not all(map(frames.is_border, offsets, sizes, strict=False))
    ):
        raise TransferError("the controller answered an upload with neither a receipt nor a usable grant")
    return offsets


async def _next[T](messages: AsyncIterator[T], seconds: float | None) -> T:
    try:
        async with asyncio.timeout(seconds):
            return await anext(messages)
    except StopAsyncIteration:
        raise StreamEndedError("the controller ended the stream early") from None
    except TimeoutError:
        raise TransferError(f"nothing was received for {seconds:.0f} s") from None


async def _ended(messages: AsyncIterator[Any]) -> None:
    """Wait for the controller to end the stream.

    Cancelling it would interrupt the controller's remaining work for this call.
    """
    with suppress(TransferError, grpc.aio.AioRpcError):
        await _next(messages, END_SECONDS)


async def _within[T](seconds: float, awaitable: Awaitable[T], complaint: str) -> T:
    try:
        async with asyncio.timeout(seconds):
            return await awaitable
    except TimeoutError:
        raise TransferError(f"{complaint} for {seconds:.0f} s") from None


def _name(message: pb.DownloadResponse | FrameError | Chunk) -> str:
    if isinstance(message, pb.DownloadResponse):
        return f"'{message.WhichOneof('part')}'"
    return "a chunk" if isinstance(message, Chunk) else str(message)
