"""The Upload call. Each upload consists of a header, a grant once there is space, chunks, and a receipt.

Until the grant, nothing is read from the stream, and neither while chunks are written to disk. So learners are slowed
down if there is no space, but never refused. If the task has granted the upload in advance, the chunks follow the
header at once or are attached to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Protocol, TypeAlias

import grpc

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.frames import Attached, Chunk, ChunkFrame, FrameError, PackedChunk
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.reassembly import Reassembly
from metisfl.wire.unsent import FrozenTensors
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.security.gate import Gate
from metisfl_controller.server.calls import STALLED_SECONDS, Context, abort, first_message, holder, next_message
from metisfl_controller.state.registry import Learner, UnknownLeaseError
from metisfl_controller.transfers.checks import UploadError, check_evaluation
from metisfl_controller.transfers.frozen import announced
from metisfl_controller.transfers.uploads import Upload

POLL_SECONDS = 1.0
"""Interval for checking whether an upload that waits for space is still needed."""

LAST_SECONDS = 0.2
"""Delay between the last receipt of a stream and its end, because HAProxy may otherwise lose what was sent just before
the end."""

Message: TypeAlias = pb.UploadRequest | Chunk | FrameError
Messages: TypeAlias = AsyncIterator[Message]
Begin: TypeAlias = Callable[[Messages, Context], Awaitable[Message | None]]


class NotNeededError(Exception):
    """The upload is not needed any more, or has moved to another stream. The text says why."""


@dataclass(eq=False)
class Stream:
    """One attempt at an upload: the learner and its lease."""

    learner: Learner
    lease: str


class Arriving(Protocol):
    """An upload that a stream fills: an `Upload` or a `FrozenUpload`."""

    task: TaskId
    stream: object
    arriving: Reassembly

    async def take(self, chunk: ChunkFrame) -> None: ...

    async def settled(self) -> None: ...


class UploadCall:
    """Receives uploads for a conductor."""

    def __init__(self, conductor: Conductor, gate: Gate) -> None:
        self._conductor = conductor
        self._gate = gate

    async def serve(self, messages: Messages, context: Context) -> None:
        begin: Begin = first_message
        while await self._receive_one(begin, messages, context):
            begin = next_message
        await asyncio.sleep(LAST_SECONDS)

    def _take_evaluation(self, learner: Learner, report: pb.TrainingReport) -> None:
        """If the upload has overtaken its task's evaluation, the round could close without that."""
        if report.HasField("evaluation") and report.evaluation.task_id != learner.evaluated_task:
            with suppress(UploadError):  # reported when the same message arrives on the task stream
                check_evaluation(report.evaluation)
                self._conductor.evaluated(learner, report.evaluation)

    async def _receive_one(self, begin: Begin, messages: Messages, context: Context) -> bool:
        """Receive one upload. Returns whether another one may follow on this stream. The header is read in this method,
        so that it and its layout are freed while the stream is idle."""
        first = await begin(messages, context)
        if first is None:
            return False
        if not isinstance(first, pb.UploadRequest) or first.WhichOneof("part") != "header":
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, "an upload must begin with its header")
        conductor, header = self._conductor, first.header
        stream = Stream(await holder(conductor, self._gate, header.lease_id, context), header.lease_id)
        task = await _task_of(header, stream.learner, context)
        if conductor.validator.was_accepted(task) or conductor.committed.counted.get(task.learner) == str(task):
            await context.write(self._receipt(pb.OUTCOME_DUPLICATE, "this task was already accepted"))
            return False
        if conductor.machine.will_expect(task):
            await abort(context, grpc.StatusCode.UNAVAILABLE, "the round has not started yet; try again")
        if conductor.machine.expects(task):
            self._take_evaluation(stream.learner, header.report)  # may end the federation
        if not conductor.machine.expects(task):
            await context.write(self._receipt(pb.OUTCOME_LATE, conductor.machine.why_late(task)))
            return False
        try:
            if header.kind == pb.UPLOAD_KIND_FROZEN:
                return await self._take_frozen(task, announced(task, header), stream, messages, context)
            committed = conductor.committed
            upload = conductor.uploads.begin(task, header, committed.uploads, stream, committed.layout)
        except UploadError as error:
            conductor.validator.reject(task, str(error))
            await context.write(self._receipt(pb.OUTCOME_REJECTED, str(error)))
            return False
        if not conductor.frozen.has(upload.unsent.frozen):
            # They were received before this controller was restarted.
            conductor.uploads.drop(upload)
            await abort(context, grpc.StatusCode.UNAVAILABLE, "the frozen tensors have to come first")
        whole = False
        try:
            async with self._reporting_failures(context):
                if upload.validation is None:
                    await self._wait_for_space(upload, stream)
                    conductor.uploads.end_grant(header.task_id)
                    rest = await self._grant(upload, stream, first, messages, context)
                    await self._receive(upload, stream, rest)
                    whole = True
                outcome, message = await conductor.validator.validate(upload)
                await context.write(self._receipt(outcome, message))
        finally:
            self._release(upload, stream)
        return whole

    async def _grant(
        self, upload: Upload, stream: Stream, first: pb.UploadRequest, messages: Messages, context: Context
    ) -> Messages:
        """Agree on where the upload starts. Returns its further messages."""
        if not first.header.granted:
            await context.write(pb.UploadResponse(grant=pb.Grant(offsets=upload.arriving.offsets)))
            return messages
        self._start_again(upload, stream)
        return Attached(pb.UploadRequest, first.attached) if first.attached else messages

    async def _take_frozen(
        self, task: TaskId, tensors: FrozenTensors, stream: Stream, messages: Messages, context: Context
    ) -> bool:
        """Receive the frozen tensors, unless they are already stored. Returns whether another upload may follow on this
        stream."""
        frozen, whole = self._conductor.frozen, False
        async with self._reporting_failures(context):
            upload = frozen.begin(task, tensors, stream)
            if upload is None:
                await context.write(self._receipt(pb.OUTCOME_DUPLICATE, "these frozen tensors are there already"))
                return False
            await context.write(pb.UploadResponse(grant=pb.Grant(offsets=upload.arriving.offsets)))
            await self._receive(upload, stream, messages)
            flaw, whole = await frozen.finish(upload), True
            if flaw is not None:
                self._conductor.validator.reject(task, flaw)
            await context.write(self._receipt(pb.OUTCOME_REJECTED if flaw else pb.OUTCOME_ACCEPTED, flaw or ""))
        return whole

    @asynccontextmanager
    async def _reporting_failures(self, context: Context) -> AsyncIterator[None]:
        """Converts errors that end an upload early to responses for the learner."""
        try:
            yield
        except NotNeededError as error:
            await context.write(self._receipt(pb.OUTCOME_LATE, str(error)))
        except UnknownLeaseError as error:
            await abort(context, grpc.StatusCode.UNAUTHENTICATED, str(error.args[0]))
        except UploadError as error:
            await abort(context, grpc.StatusCode.DATA_LOSS, str(error))
        except TimeoutError:
            await abort(context, grpc.StatusCode.DEADLINE_EXCEEDED, f"nothing arrived for {STALLED_SECONDS:g} s")
        except OSError as error:
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, f"no room to stage the upload: {error}")

    async def _wait_for_space(self, upload: Upload, stream: Stream) -> None:
        """Return when data can be received. Raises NotNeededError, UnknownLeaseError, and OSError if there is not
        enough space."""
        admitted = upload.slot.admitted
        self._check(upload, stream)
        while not admitted.done():
            await asyncio.wait({admitted}, timeout=POLL_SECONDS)
            self._check(upload, stream)
            # The learner is connected, and waits for the controller, so its lease is extended.
            stream.learner.last_seen = self._conductor.clock()
        admitted.result()
        await self._settled(upload, stream)

    async def _receive(self, upload: Arriving, stream: Stream, messages: Messages) -> None:
        """Receive all chunks. Raises TimeoutError if no data arrive, UploadError for unexpected messages, and the
        errors of `_check` and of the disk."""
        conductor = self._conductor
        async with asyncio.timeout(STALLED_SECONDS) as stall:
            async for message in messages:
                self._check(upload, stream)
                _extend(stall)
                stream.learner.last_seen = conductor.clock()
                try:
                    if isinstance(message, PackedChunk):
                        message = await asyncio.to_thread(message.unpacked)
                        self._check(upload, stream)
                    if isinstance(message, ChunkFrame):
                        await upload.take(message)
                        conductor.metrics.received(message.payload)
                        continue
                    if isinstance(message, FrameError):
                        raise message
                    if message.WhichOneof("part") != "finish":
                        raise UploadError("a header must be sent once, as the first message")
                    upload.arriving.finish(message.finish)
                except (UploadError, FrameError) as error:
                    # Data that were damaged during the transfer can be sent again, so the task stays open.
                    self._start_again(upload, stream)
                    raise UploadError(str(error)) from error
                except OSError:
                    self._start_again(upload, stream)
                    raise
                stall.reschedule(None)
                await self._settled(upload, stream)
                # A stream that has taken over in the meantime may overwrite the data.
                _check_not_taken_over(upload, stream)
                return
        raise UploadError("the stream ended before the upload was complete")

    def _check(self, upload: Arriving, stream: Stream) -> None:
        _check_not_taken_over(upload, stream)
        if not self._conductor.validator.is_needed(upload.task):
            raise NotNeededError(self._conductor.machine.why_late(upload.task))
        if stream.learner.lease != stream.lease:
            raise UnknownLeaseError("the lease has ended: join again")

    async def _settled(self, upload: Arriving, stream: Stream) -> None:
        """Wait until all received data have been stored. Raises OSError if the disk fails."""
        try:
            await upload.settled()
        except OSError:
            self._start_again(upload, stream)
            raise

    def _start_again(self, upload: Arriving, stream: Stream) -> None:
        """Discard the received data, unless another stream has taken over the upload."""
        if upload.stream is stream:
            upload.arriving.start_again()

    def _release(self, upload: Upload, stream: Stream) -> None:
        """Keep an interrupted upload, so that it can be resumed, or free its slot if it is not needed."""
        if upload.stream is not stream:
            return
        if upload.validation is None:
            self._conductor.uploads.leave_to_be_resumed(upload)
        upload.stream = None
        if not self._conductor.validator.is_needed(upload.task):
            self._conductor.uploads.drop(upload)

    def _receipt(self, outcome: pb.Outcome.ValueType, message: str) -> pb.UploadResponse:
        self._conductor.metrics.upload(pb.Outcome.Name(outcome).removeprefix("OUTCOME_").lower())
        return pb.UploadResponse(receipt=pb.Receipt(outcome=outcome, message=message[:MAX_ERROR_CHARACTERS]))


def _check_not_taken_over(upload: Arriving, stream: Stream) -> None:
    if upload.stream is not stream:
        raise NotNeededError("another stream has taken over this upload")


def _extend(stall: asyncio.Timeout) -> None:
    """Extend the time limit after receiving data. Setting the timer costs as much as processing a chunk, so this is not
    done for each one."""
    now, when = asyncio.get_running_loop().time(), stall.when()
    if when is not None and when < now + STALLED_SECONDS * 59 / 60:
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
