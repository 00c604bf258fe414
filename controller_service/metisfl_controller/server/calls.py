"""The interface through which handlers use a call, and functions that read its messages with time limits."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, Self

import grpc
from google.protobuf.message import DecodeError

if TYPE_CHECKING:  # Transfer processes import this module, and need none of these.
    from metisfl.proto.v1 import controller_pb2 as pb
    from metisfl_controller.conductor.learner_calls import Arriving
    from metisfl_controller.server.download_turns import DownloadTurns
    from metisfl_controller.transfers.chunks import Chunk

STALLED_SECONDS = 60.0
"""A stream is ended if an expected message does not arrive within this time."""

IDLE_SECONDS = 240.0
"""A model stream stays open between two transfers, because opening one takes longer than transferring a small model. It
is closed after this time, because many proxies close connections that are idle for five minutes."""


@dataclass(slots=True)
class Progress:
    """How a handler follows a transfer that its context carries out."""

    check: Callable[[], None]
    """Raises an error if the transfer must not go on. The handler gets that error."""
    count: Callable[[int], None]
    """Gets the size on the wire of further payloads that have been transferred."""


class Context(Protocol):
    """One call of a learner, on a gRPC server in this process or in a transfer process.

    The first five methods are those of gRPC's context. If the client goes away, the handler is cancelled.
    """

    def peer(self) -> str: ...

    def auth_context(self) -> Mapping[str, Sequence[bytes]]: ...

    async def read(self) -> Any:
        """Return the next message, or `grpc.aio.EOF`. A handler that cancels this must not read again."""

    async def write(self, message: Any) -> None: ...

    async def abort(self, code: grpc.StatusCode, details: str) -> None: ...

    async def write_attached(self, task: pb.Task, pieces: Sequence[bytes]) -> None:
        """Write a task with the pieces of an attached model."""

    async def send(self, chunks: AsyncIterator[Chunk], progress: Progress, turns: DownloadTurns | None) -> None:
        """Write the messages of a download. With `turns`, they share gRPC's buffers with other downloads."""

    def receive(self, messages: AsyncIterator[Any], upload: Arriving, progress: Progress) -> AsyncIterator[Any]:
        """Return the messages of an upload that are left to the handler. The context may store chunks itself."""


class Received:
    """The messages of a call. gRPC's own iterator keeps each message until the next one arrives, so every idle learner
    would occupy the memory of its last attached upload."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        if (message := await self._context.read()) is grpc.aio.EOF:
            raise StopAsyncIteration
        return message


async def first_message[M](messages: AsyncIterator[M], context: Context, seconds: float = STALLED_SECONDS) -> M:
    try:
        async with asyncio.timeout(seconds):
            return await anext(messages)
    except StopAsyncIteration:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, "the stream ended before its first message")
    except TimeoutError:
        # The message can be a whole upload, so this status must let the learner try again.
        await abort(context, grpc.StatusCode.DEADLINE_EXCEEDED, f"the first message took longer than {seconds:g} s")
    except DecodeError as error:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))


async def next_message[M](messages: AsyncIterator[M], context: Context) -> M | None:
    """The first message of the next transfer on a stream; None if there is none within the time limit."""
    try:
        async with asyncio.timeout(IDLE_SECONDS):
            return await anext(messages)
    except StopAsyncIteration, TimeoutError:
        return None
    except DecodeError as error:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))


async def abort(context: Context, code: grpc.StatusCode, message: str) -> NoReturn:
    await context.abort(code, message)
    raise AssertionError("abort raises")
