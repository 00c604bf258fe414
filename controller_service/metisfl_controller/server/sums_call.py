"""The gRPC call Sums, on which learners contribute to statistics or analyses until these are known."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial

import grpc
from google.protobuf.message import DecodeError

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.conductor.tables.sums.streams import SumStream, SumStreams
from metisfl_controller.security.authorization import Authorizer
from metisfl_controller.server.calls import Context, abort, first_message
from metisfl_controller.server.leases import holder

WAIT_SECONDS = 1.0
"""Interval of the messages to a learner that waits. Its lease and its certificate are checked as often."""


class SumsCall:
    def __init__(self, calls: LearnerCalls, authorizer: Authorizer) -> None:
        self._calls = calls
        self._authorizer = authorizer

    async def serve(self, messages: AsyncIterator[pb.SumMessage], context: Context) -> None:
        """Relay the steps of sums to a learner, and its replies back, until the statistics or analyses are known."""
        first = await first_message(messages, context)
        lease = first.lease_id
        learner = await holder(self._calls, self._authorizer, lease, context)
        if (sums := self._calls.sums) is None:
            await abort(context, grpc.StatusCode.FAILED_PRECONDITION, "this federation has no spec.table")
        self._calls.compare_sources(learner, first.fingerprints)
        streams = sums.rounds.streams
        stream = streams.add(learner.id)
        reader = asyncio.ensure_future(_read(streams, stream, messages, partial(self._calls.warn, learner)))
        try:
            task = sums.last_task() or pb.SumTask(wait=sums.progress)
            while not task.HasField("end"):
                await context.write(task)
                queued = await _next_task(stream)
                await holder(self._calls, self._authorizer, lease, context)
                if not streams.is_open(stream):
                    return
                task = sums.last_task() or queued or pb.SumTask(wait=sums.progress)
            self._calls.continues_loading(learner)
            await context.write(task)
        finally:
            reader.cancel()
            streams.remove(stream)
            if sums.last_task() is None:
                self._calls.drop(learner, lease)


async def _next_task(stream: SumStream) -> pb.SumTask | None:
    with suppress(TimeoutError):
        async with asyncio.timeout(WAIT_SECONDS):
            return await stream.outbox.get()
    return None


async def _read(
    streams: SumStreams,
    stream: SumStream,
    messages: AsyncIterator[pb.SumMessage],
    warn: Callable[[Sequence[pb.LearnerWarning]], None],
) -> None:
    with suppress(DecodeError):
        async for message in messages:
            if message.failure:
                message.failure = message.failure[:MAX_ERROR_CHARACTERS]
            warn(message.warnings)
            streams.receive(stream, message)
    streams.remove(stream)
