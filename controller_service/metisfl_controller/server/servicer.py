"""The gRPC server: validates messages, passes them to the conductor, and converts errors to status codes.

INVALID_ARGUMENT and FAILED_PRECONDITION mean that trying again will not help. UNAUTHENTICATED means that the learner
has to join again. NOT_FOUND for a download means that the task has ended. DATA_LOSS for an upload means that it has to
be sent again.
"""

import asyncio
from collections.abc import AsyncIterator
from functools import cached_property

import grpc
from google.protobuf.message import DecodeError

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.input_names import InputNames
from metisfl.wire.layout import Layout, LayoutError
from metisfl.wire.limits import MAX_KEPT_RESULTS, PROTOCOL_VERSION
from metisfl.wire.model_choice import ModelId
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.aggregation.memory import TINY_BYTES
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.conductor.learners.connections import StreamRefusedError, TaskStream
from metisfl_controller.security.audit import Action, Audit
from metisfl_controller.security.authorization import Authorizer, NotAdmittedError
from metisfl_controller.server.attachments import AT_A_TIME, Attachments
from metisfl_controller.server.calls import Context, Progress, abort, first_message, next_message
from metisfl_controller.server.download_turns import DownloadTurns
from metisfl_controller.server.leases import admitted, holder
from metisfl_controller.server.outbox import Outbox
from metisfl_controller.state.records import DiskFailedError, StateError
from metisfl_controller.state.registry import JoinRefusedError, Learner, UnknownLeaseError
from metisfl_controller.transfers.checks import UploadError
from metisfl_controller.transfers.chunks import RetiredError
from metisfl_controller.transfers.downloads import Download


class DisconnectedError(Exception):
    """The learner has closed the task stream."""


class Servicer:
    """All calls of `metisfl.v1.Controller` except Enroll, Upload and Sums, which have separate modules."""

    def __init__(self, calls: LearnerCalls, authorizer: Authorizer, audit: Audit) -> None:
        self._calls = calls
        self._authorizer = authorizer
        self._audit = audit
        self._attaching = asyncio.Semaphore(AT_A_TIME)
        self._last_layout: Layout | None = None

    # ---- Join and Leave

    async def join(self, request: pb.JoinRequest, context: Context) -> pb.JoinResponse:
        """Check a learner's release, certificate and code, and answer with its lease and the federation's settings."""
        if request.protocol_version != PROTOCOL_VERSION:
            await abort(
                context,
                grpc.StatusCode.FAILED_PRECONDITION,
                f"this controller speaks protocol version {PROTOCOL_VERSION}, the learner "
                f"{request.protocol_version}: use learner and controller images of the same release",
            )

        name = f"{request.group}-{request.ordinal}"
        await admitted(self._authorizer, name, context)
        try:
            terms = await self._calls.admit(request)
        except JoinRefusedError as error:
            self._audit.record(Action.JOIN_REFUSED, name, context.peer(), str(error))
            await abort(context, grpc.StatusCode.FAILED_PRECONDITION, str(error))
        self._audit.record(Action.JOINED, name, context.peer())
        return terms

    async def leave(self, request: pb.LeaveRequest, context: Context) -> pb.LeaveResponse:
        learner = await holder(self._calls, self._authorizer, request.lease_id, context)
        self._calls.leave(learner, request.error, request.reason)
        if learner.has_left:
            await asyncio.shield(self._calls.save_departures())
        return pb.LeaveResponse()

    # ---- Tasks

    async def tasks(self, messages: AsyncIterator[pb.LearnerMessage], context: Context) -> None:
        """Send a learner its tasks, and handle its messages, until the stream or the lease ends."""
        outbox = Outbox(self._calls.clock)
        stream = await self._open(messages, context, outbox)
        reader = asyncio.ensure_future(self._read(stream, messages, context))
        attachments = Attachments(self._calls, stream.learner, self._attaching) if stream.learner.attachments else None
        try:
            while isinstance(item := await outbox.get(), pb.Task):
                pieces = await attachments.add_to(item) if attachments else []
                outbox.deduct_wait(item)
                await (context.write_attached(item, pieces) if pieces else context.write(item))
            match item:
                case DisconnectedError():
                    return
                case StreamRefusedError():
                    await abort(context, grpc.StatusCode.FAILED_PRECONDITION, str(item))
                case UploadError():
                    await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(item))
                case NotAdmittedError():
                    await abort(context, item.code, str(item))
                case _:
                    await abort(context, grpc.StatusCode.UNAUTHENTICATED, f"the lease has ended: {item}")
        finally:
            reader.cancel()
            if attachments:
                attachments.end_grant()
            self._calls.disconnect(stream)

    async def _open(self, messages: AsyncIterator[pb.LearnerMessage], context: Context, outbox: Outbox) -> TaskStream:
        """Read the Ready message that begins a task stream, check the learner's model, and open the stream."""
        first = await first_message(messages, context)
        if first.WhichOneof("message") != "ready":
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, "the first message of Tasks must be Ready")
        ready = first.ready
        learner = await holder(self._calls, self._authorizer, ready.lease_id, context)
        if len(ready.held_tasks) > MAX_KEPT_RESULTS:
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, f"more than {MAX_KEPT_RESULTS} held tasks")
        try:
            # Thousands of learners describe the same layout, so they share one object.
            if self._last_layout is None or not self._last_layout.is_described_by(ready.layout):
                self._last_layout = Layout.from_proto(ready.layout)
            unsent = UnsentTensors.from_proto(ready.unsent)
            input_names = InputNames.from_proto(ready.input_names)
            return self._calls.ready(learner, ready, (self._last_layout, unsent, input_names), outbox)
        except LayoutError as error:
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, f"the learner's model: {error}")
        except StreamRefusedError as error:
            await abort(context, grpc.StatusCode.FAILED_PRECONDITION, str(error))

    async def _read(self, stream: TaskStream, messages: AsyncIterator[pb.LearnerMessage], context: Context) -> None:
        """Read the learner's messages. When this ends, the reason is put into the stream's outbox."""
        lease = stream.learner.lease
        end: Exception = DisconnectedError()
        try:
            async for message in messages:
                learner = self._calls.holder(lease)
                # Checked again, because a stream may stay open after the certificate has expired.
                self._authorizer.admit(learner.id, context)
                self._calls.report(learner, message)
        except (UnknownLeaseError, UploadError, NotAdmittedError) as error:
            end = error
        except DecodeError as error:
            end = UploadError(str(error))
        stream.outbox.put_nowait(end)

    # ---- Download

    async def download(self, requests: AsyncIterator[pb.DownloadRequest], context: Context) -> None:
        request: pb.DownloadRequest | None = await first_message(requests, context)
        while request is not None:
            await self._send(request, context)
            request = await next_message(requests, context)

    async def _send(self, request: pb.DownloadRequest, context: Context) -> None:
        """Answer one download request with frozen tensors, the final model, a swarm's update, or a model version."""
        learner = await holder(self._calls, self._authorizer, request.lease_id, context)
        if request.frozen_sha256:
            await self._send_frozen(learner, request, context)
            return
        if request.published_sha256:
            await self._send_published(learner, request, context)
            return
        if request.update:
            await self._send_update(learner, request, context)
            return

        # A learner that holds an earlier version may only need the step from that one.
        if request.HasField("held"):
            step = self._calls.held_step(request.model_version, request.held)
            offered = pb.HeldStep() if step is None else step.step
            if request.resumes != offered:
                # The offsets belong to other content, so the download starts again.
                request.ClearField("offsets")
            if step is not None:
                await self._stream(step, learner, request, context)
                return
        await self._send_version(learner, request, context)

    async def _send_version(self, learner: Learner, request: pb.DownloadRequest, context: Context) -> None:
        """Send the requested model version. Aborts the call if it is not served, or if the codec is another one."""
        try:
            wanted = ModelId.from_wire(request.model_version, request.model)
            model = await self._calls.model(learner, wanted, unrounded=request.unrounded)
        except DiskFailedError as error:
            # The learner tries again. By then, the disk may work again.
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(error))
        except (StateError, OSError) as error:
            await abort(context, grpc.StatusCode.NOT_FOUND, str(error))
        if model is None:
            newest = self._calls.newest_version
            current = "there is none" if newest is None else f"the current one is {newest}"
            if request.model:
                current = "the rule must give a learner the same named model whenever it is asked"
            await abort(
                context,
                grpc.StatusCode.NOT_FOUND,
                f"model version {request.model_version} is not served; {current}",
            )
        encoding = model.sections.model
        if request.codec != encoding.codec.number:
            await abort(
                context,
                grpc.StatusCode.INVALID_ARGUMENT,
                f"codec {request.codec} was not agreed on at Join: models are sent in {encoding.codec}",
            )
        await self._stream(model, learner, request, context)

    async def _send_frozen(self, learner: Learner, request: pb.DownloadRequest, context: Context) -> None:
        try:
            model = self._calls.frozen(request.frozen_sha256)
        except (OSError, ValueError) as error:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(error))
        if model is None:
            await abort(context, grpc.StatusCode.NOT_FOUND, "the federation's model has no such frozen tensors")
        await self._stream(model, learner, request, context)

    async def _send_published(self, learner: Learner, request: pb.DownloadRequest, context: Context) -> None:
        try:
            model = await self._calls.published(learner, request.published_sha256)
        except (OSError, ValueError) as error:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(error))
        if model is None:
            await abort(context, grpc.StatusCode.NOT_FOUND, "the federation sends no such final model")
        await self._stream(model, learner, request, context)
        learner.model_sent = True

    async def _send_update(self, learner: Learner, request: pb.DownloadRequest, context: Context) -> None:
        async with self._calls.update(learner, request.update) as update:
            if update is None:
                await abort(context, grpc.StatusCode.NOT_FOUND, "this learner has no task to merge such an update")
            await self._stream(update, learner, request, context)

    @cached_property
    def _download_turns(self) -> DownloadTurns:
        """The turns that all downloads share. They are created for the first download, when the model's size is
        known."""
        return DownloadTurns(self._calls.max_downloads)

    async def _stream(self, model: Download, learner: Learner, request: pb.DownloadRequest, context: Context) -> None:
        """Write a download's messages from the requested offsets on. Aborts the call if the lease ends meanwhile."""
        if problem := model.problem(request.offsets):
            await abort(context, grpc.StatusCode.OUT_OF_RANGE, problem)

        def check_lease() -> None:
            if learner.lease != request.lease_id:  # The learner may have been revoked in the meantime.
                raise UnknownLeaseError("the lease has ended: join again")

        def count_sent(nbytes: int) -> None:
            self._calls.metrics.sent(nbytes)
            if request.published_sha256:  # After STOP, the learner sends no heartbeats.
                learner.last_seen = self._calls.clock()

        turns = None if model.nbytes <= TINY_BYTES else self._download_turns
        try:
            await context.send(
                model.chunks(request.offsets, learner.own_names), Progress(check_lease, count_sent), turns
            )
        except UnknownLeaseError as error:
            await abort(context, grpc.StatusCode.UNAUTHENTICATED, str(error.args[0]))
        except RetiredError as error:
            await abort(context, grpc.StatusCode.UNAVAILABLE, str(error))
