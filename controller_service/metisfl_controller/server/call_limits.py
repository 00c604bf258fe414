"""Limits the number of concurrent calls for each client certificate.

gRPC receives up to 4 MiB of a call, the maximum size of a message, even if it is not read. So clients that may not make
a call are refused before their first message is read, and each client can only have a few calls at a time.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio

from metisfl_controller.security.authorization import Authorizer, NotAdmittedError
from metisfl_controller.server.calls import Context, Received, abort, first_message

MAX_CALLS = 16
"""The maximum number of concurrent calls of a learner. It normally has three, and for some time those of broken
connections."""

MAX_ENROLMENTS = 4
"""Maximum number of enrolment requests being received, for each certificate. All learners of a group have the same
certificate, and each request only takes milliseconds."""

ENROLMENT_SECONDS = 10.0
"""The time limit for receiving an enrolment request."""

Messages = AsyncIterator[Any]
UnaryHandler = Callable[[Any, Context], Awaitable[Any]]
StreamHandler = Callable[[Messages, Context], Awaitable[None]]


class CallLimits:
    """Creates the handlers for the calls of learners."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer
        self._calls: Counter[str] = Counter()

    def enrolment(self, handler: UnaryHandler) -> StreamHandler:
        async def serve(messages: Messages, context: Context) -> None:
            await context.write(await handler(await self.enrolment_request(messages, context), context))

        return quiet_on_broken_link(serve)

    async def enrolment_request(self, messages: Messages, context: Context) -> Any:
        """Read the request of an Enroll call, or abort the call if its certificate has too many of them."""
        certificate = str(context.auth_context().get("x509_pem_cert"))
        async with self.under_way(certificate, MAX_ENROLMENTS, context):
            return await first_message(messages, context, ENROLMENT_SECONDS)

    def unary(self, handler: UnaryHandler) -> StreamHandler:
        async def serve(messages: Messages, context: Context) -> None:
            await context.write(await handler(await first_message(messages, context), context))

        return self.stream(serve)

    def stream(self, handler: StreamHandler) -> StreamHandler:
        """Wrap a handler, so that it only runs for an accepted caller with fewer than MAX_CALLS open calls."""

        async def serve(_: Messages, context: Context) -> None:
            messages = Received(context)
            try:
                learner = self._authorizer.caller(context)
            except NotAdmittedError as error:
                await abort(context, error.code, str(error))
            if learner is None:
                await handler(messages, context)
                return
            async with self.under_way(learner, MAX_CALLS, context):
                await handler(messages, context)

        return quiet_on_broken_link(serve)

    @asynccontextmanager
    async def under_way(self, caller: str, most: int, context: Context) -> AsyncIterator[None]:
        """Count a call during the block. Aborts it if the caller already has `most` calls."""
        if self._calls[caller] >= most:
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, f"{most} calls are already in progress")
        self._calls[caller] += 1
        try:
            yield
        finally:
            self._calls[caller] -= 1
            if not self._calls[caller]:
                del self._calls[caller]


def quiet_on_broken_link(handler: StreamHandler) -> StreamHandler:
    """Treat a write that fails because the connection has broken like a call that the learner has cancelled. gRPC would
    log a traceback, also if the handler returned and gRPC then failed to send the status."""

    async def serve(messages: Messages, context: Context) -> None:
        try:
            await handler(messages, context)
        except grpc.aio.InternalError as error:
            raise asyncio.CancelledError from error

    return serve
