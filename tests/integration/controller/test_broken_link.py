"""A connection that breaks while the controller writes to it."""

import asyncio
import logging

import grpc
import grpc.aio
from grpc._cython.cygrpc import ExecuteBatchError

from metisfl_controller.security.authorization import OpenAuthorizer
from metisfl_controller.server.call_limits import CallLimits
from tests.support.waiting import HANG_SECONDS


async def test_a_failed_write_ends_the_call_without_a_traceback(caplog):
    async def download(messages, context):
        # gRPC raises this if a write fails before it has noticed that the client is gone.
        raise ExecuteBatchError("Failed execute_batch")

    handlers = {"Download": grpc.stream_stream_rpc_method_handler(CallLimits(OpenAuthorizer()).stream(download))}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("test", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        with caplog.at_level(logging.DEBUG, "grpc"):
            async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(HANG_SECONDS):
                call = channel.stream_stream("/test/Download")()
                while "servicer method" not in caplog.text.lower():  # noqa: ASYNC110 - only the log shows the end
                    await asyncio.sleep(0.01)
                call.cancel()
    finally:
        await server.stop(None)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []
