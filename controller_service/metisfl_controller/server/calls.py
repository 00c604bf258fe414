"""Functions that several calls need: reading messages with time limits, and checking leases."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, NoReturn, Self, TypeAlias, TypeVar

import grpc
from google.protobuf.message import DecodeError

from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.security.authorization import Authorizer, NotAdmittedError
from metisfl_controller.state.registry import Learner, UnknownLeaseError

STALLED_SECONDS = 60.0
"""A stream is ended if an expected message does not arrive within this time."""

IDLE_SECONDS = 240.0
"""A model stream stays open between two transfers, because opening one takes longer than transferring a small model. It
is closed after this time, because many proxies close connections that are idle for five minutes."""

M = TypeVar("M")

Context: TypeAlias = grpc.aio.ServicerContext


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


async def first_message(messages: AsyncIterator[M], context: Context, seconds: float = STALLED_SECONDS) -> M:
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


async def next_message(messages: AsyncIterator[M], context: Context) -> M | None:
    """The first message of the next transfer on a stream; None if there is none within the time limit."""
    try:
        async with asyncio.timeout(IDLE_SECONDS):
            return await anext(messages)
    except (StopAsyncIteration, TimeoutError):
        return None
    except DecodeError as error:
        await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))


async def holder(calls: LearnerCalls, authorizer: Authorizer, lease: str, context: Context) -> Learner:
    """Return the learner that holds this lease. Aborts the call if the lease is unknown or is another client's."""
    try:
        learner = calls.holder(lease)
    except UnknownLeaseError as error:
        await abort(context, grpc.StatusCode.UNAUTHENTICATED, str(error.args[0]))
    await admitted(authorizer, learner.id, context)
    return learner


async def admitted(authorizer: Authorizer, learner: str, context: Context) -> None:
    """Abort the call unless the client may act as this learner."""
    try:
        authorizer.admit(learner, context)
    except NotAdmittedError as error:
        await abort(context, error.code, str(error))


async def abort(context: Context, code: grpc.StatusCode, message: str) -> NoReturn:
    await context.abort(code, message)
    raise AssertionError("abort raises")
