"""The gRPC options of both sides, with a proxy between them that goes silent or is slow."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import grpc
import pytest

from metisfl.wire import rpc
from metisfl_learner.session.loop import ALIVE_SECONDS


@asynccontextmanager
async def proxied_call(forwards, speedup=1):
    """A stream that acknowledges each message. `await forwards(data)` decides whether the proxy passes data on."""

    def scaled(options):
        return [(name, value // speedup if "ping_" in name or "_time_ms" in name else value) for name, value in options]

    async def acknowledge(requests, context):
        async for _ in requests:
            yield b"received"

    async def pump(source, target):
        with closing(target), suppress(ConnectionError):
            while data := await source.read(32_768):
                if await forwards(data):
                    target.write(data)

    async def relay(reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        pumps.create_task(pump(reader, far_writer))
        pumps.create_task(pump(far_reader, writer))

    handler = grpc.method_handlers_generic_handler("test", {"call": grpc.stream_stream_rpc_method_handler(acknowledge)})
    server = grpc.aio.server(handlers=[handler], options=scaled(rpc.SERVER_OPTIONS))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with asyncio.TaskGroup() as pumps, await asyncio.start_server(relay, "127.0.0.1", 0) as proxy:
        address = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        try:
            async with grpc.aio.insecure_channel(address, scaled(rpc.CHANNEL_OPTIONS)) as channel:
                yield channel.stream_stream("/test/call")()
        finally:
            await server.stop(0)


def test_a_stream_that_keepalive_ends_does_not_count_as_contact():
    options = dict(rpc.CHANNEL_OPTIONS)
    assert options["grpc.keepalive_time_ms"] + options["grpc.http2.ping_timeout_ms"] < 1000 * ALIVE_SECONDS


async def test_the_options_decide_when_a_silent_proxy_is_noticed():
    silent = False

    async def forwards(data):
        return not silent

    async with proxied_call(forwards, speedup=20) as call:
        await call.write(b"ready")
        assert await call.read() == b"received"
        silent = True
        # gRPC's default would take more than a minute.
        with pytest.raises(grpc.aio.AioRpcError):
            await asyncio.wait_for(call.read(), 45)


@pytest.mark.slow
async def test_an_upload_at_one_megabit_per_second_is_not_cut():
    async def forwards(data):
        await asyncio.sleep(len(data) / 125_000)
        return True

    async with proxied_call(forwards) as call:
        for _ in range(5):
            await call.write(bytes(1 << 20))
        assert [await call.read() for _ in range(5)] == [b"received"] * 5
