"""The Upload call. Each upload consists of a header, a grant once there is space, chunks, and a receipt.

Until the grant, nothing is read from the stream, and neither while chunks are written to disk. So learners are slowed
down if there is no space, but never refused. If the task has granted the upload in advance, the chunks follow the
header at once or are attached to it.

Copying a model evicts the interpreter's code and objects from the processor's cache. So uploads that have arrived
together take each step together: see `_wait_for_other_calls`.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

import grpc

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.frames import Attached, Chunk, ChunkFrame, FrameError, PackedChunk, WholeUpload
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_controller.conductor.learner_calls import Arriving, Attempt, LearnerCalls, NotTakenError, TooEarlyError
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.security.authorization import Authorizer
from metisfl_controller.server.calls import STALLED_SECONDS, Context, Progress, abort, first_message, next_message
from metisfl_controller.server.leases import holder
from metisfl_controller.state.registry import Learner, UnknownLeaseError
from metisfl_controller.transfers.checks import UploadError

LAST_SECONDS = 0.2
"""Delay between the last receipt of a stream and its end, because HAProxy may otherwise lose what was sent just before
the end."""

_OUTCOMES = {number: name.removeprefix("OUTCOME_").lower() for name, number in pb.Outcome.items()}

type Message = pb.UploadRequest | WholeUpload | Chunk | FrameError
type Messages = AsyncIterator[Message]
type Begin = Callable[[Messages, Context], Awaitable[Message | None]]


class UploadCall:
    """Receives uploads for a conductor."""

    def __init__(self, calls: LearnerCalls, authorizer: Authorizer) -> None:
        self._calls = calls
        self._authorizer = authorizer

    async def serve(self, messages: Messages, context: Context) -> None:
        begin: Begin = first_message
        while await self._receive_one(begin, messages, context):
            begin = next_message
        await asyncio.sleep(LAST_SECONDS)

    async def _receive_one(self, begin: Begin, messages: Messages, context: Context) -> bool:
        """Receive one upload. Returns whether another one may follow on this stream. The header is read in this method,
        so that it and its layout are freed while the stream is idle."""
        first = await begin(messages, context)
        if first is None:
            return False
        if not (isinstance(first, WholeUpload) or (isinstance(first, pb.UploadRequest) and first.HasField("header"))):
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, "an upload must begin with its header")

        await _wait_for_other_calls()
        calls = self._calls
        header = first.header
        has_received_chunks = False
        attempt = Attempt(await holder(self._calls, self._authorizer, header.lease_id, context), header.lease_id)
        task = await _task_of(header, attempt.learner, context)
        await calls.wait_for_round(task)

        try:
            upload = calls.begin_upload(attempt, task, header)
            try:
                if await calls.wait_for_space(attempt, upload):
                    chunks = await _grant(upload, attempt, first, messages, context)
                    await self._receive(upload, attempt, chunks, context)
                    has_received_chunks = True
                receipt = self._receipt(*await calls.finish_upload(upload))
                await _wait_for_other_calls()
                await context.write(receipt)
            finally:
                calls.end_upload(attempt, upload)
        except NotTakenError as error:
            await context.write(self._receipt(error.outcome, str(error)))
        except TooEarlyError as error:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(error))
        except UnknownLeaseError as error:
            await abort(context, grpc.StatusCode.UNAUTHENTICATED, str(error.args[0]))
        except UploadError as error:
            await abort(context, grpc.StatusCode.DATA_LOSS, str(error))
        except TimeoutError:
            await abort(context, grpc.StatusCode.DEADLINE_EXCEEDED, f"nothing arrived for {STALLED_SECONDS:g} s")
        except OSError as error:
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, f"no room to stage the upload: {error}")
        return has_received_chunks

    async def _receive(self, upload: Arriving, attempt: Attempt, messages: Messages, context: Context) -> None:
        """Receive all chunks. Raises TimeoutError if no data arrive, UploadError for unexpected messages, and the
        errors of `continue_upload` and of the disk."""
        # Attached messages have already arrived, so they need no timer.
        is_attached = isinstance(messages, Attached)
        async with asyncio.timeout(None if is_attached else STALLED_SECONDS) as stall:

            def count_stored(nbytes: int) -> None:
                _extend(stall)
                self._calls.received(attempt, nbytes)

            progress = Progress(partial(self._calls.continue_upload, attempt, upload), count_stored)
            async for message in context.receive(messages, upload, progress):
                if is_attached:
                    await _wait_for_other_calls()
                else:
                    _extend(stall)
                self._calls.continue_upload(attempt, upload)
                try:
                    if isinstance(message, PackedChunk):
                        message = await asyncio.to_thread(message.unpacked)
                        self._calls.continue_upload(attempt, upload)
                    if isinstance(message, ChunkFrame):
                        await upload.take(message)
                        self._calls.received(attempt, message.payload)
                        continue
                    if isinstance(message, FrameError):
                        raise message
                    if isinstance(message, WholeUpload) or not message.HasField("finish"):
                        raise UploadError("a header must be sent once, as the first message")
                    stall.reschedule(None)
                    await upload.settled()
                    # A stream that has taken over in the meantime may overwrite the data.
                    attempt.check_not_taken_over(upload)
                    upload.finish(message.finish)
                    return
                except (UploadError, FrameError) as error:
                    # Data that were damaged during the transfer can be sent again, so the task stays open.
                    attempt.start_again(upload)
                    raise UploadError(str(error)) from error
                except OSError:
                    attempt.start_again(upload)
                    raise
        raise UploadError("the stream ended before the upload was complete")

    def _receipt(self, outcome: pb.Outcome.ValueType, message: str) -> pb.UploadResponse:
        self._calls.metrics.upload(_OUTCOMES[outcome])
        return pb.UploadResponse(receipt=pb.Receipt(outcome=outcome, message=message[:MAX_ERROR_CHARACTERS]))


def _wait_for_other_calls() -> Awaitable[None]:
    """Let the calls that are ready take the step that this one has just taken, while its code is in the cache."""
    return asyncio.sleep(0)


async def _grant(
    upload: Arriving, attempt: Attempt, first: pb.UploadRequest | WholeUpload, messages: Messages, context: Context
) -> Messages:
    """Tell the learner at which offsets to start, unless the upload was granted in advance.

    Returns the messages that contain the upload's chunks.
    """
    if not first.header.granted or first.header.kind == pb.UPLOAD_KIND_FROZEN:
        await context.write(pb.UploadResponse(grant=pb.Grant(offsets=upload.arriving.offsets)))
        return messages
    attempt.start_again(upload)
    return first.attached if isinstance(first, WholeUpload) else messages


def _extend(stall: asyncio.Timeout) -> None:
    """Extend the time limit after receiving data. Setting the timer costs as much as processing a chunk, so this is not
    done for each one."""
    now = asyncio.get_running_loop().time()
    deadline = stall.when()

    # The timer is only set again after a sixtieth of the limit has passed.
    if deadline is not None and deadline < now + STALLED_SECONDS * 59 / 60:
        stall.reschedule(now + STALLED_SECONDS)


async def _task_of(header: pb.UploadHeader, learner: Learner, context: Context) -> TaskId:
    try:
        task = TaskId.parse(header.task_id)
    except ValueError as error:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
    if task.learner != learner.id:
        await abort(context, grpc.StatusCode.PERMISSION_DENIED, f"the task belongs to {task.learner}")
    if task.base_version != header.base_version:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, "base_version is not the task's")
    return task
