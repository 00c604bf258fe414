"""What the controller keeps for a stream that waits for its next message."""

import asyncio
import weakref
from dataclasses import dataclass

import grpc.aio

from metisfl_controller.security.authorization import OpenAuthorizer
from metisfl_controller.server.call_limits import CallLimits, Messages
from metisfl_controller.server.calls import Context
from tests.support.waiting import HANG_SECONDS


@dataclass
class Message:
    data: bytes


async def test_a_message_is_freed_before_the_next_one_arrives() -> None:
    """It can be an upload of 1 MiB, for each of thousands of learners."""

    async def serve(messages: Messages, context: Context) -> None:
        first = weakref.ref(await anext(messages))
        await context.write(b"freed" if first() is None else b"kept")
        await context.write(b" ".join([message.data async for message in messages]))

    handler = grpc.stream_stream_rpc_method_handler(CallLimits(OpenAuthorizer()).stream(serve), Message)
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("test.Idle", {"Call": handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with asyncio.timeout(HANG_SECONDS), grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.stream_stream("/test.Idle/Call")(iter([b"one", b"two", b"three"]))
            assert [answer async for answer in call] == [b"freed", b"two three"]
    finally:
        await server.stop(None)
