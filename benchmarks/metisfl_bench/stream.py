"""What gRPC itself can do: every model out and every update back in the messages of a round."""

import asyncio
import gc
import json
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import uvloop

from metisfl.host.allocator import keep_chunk_memory
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from metisfl.wire import rpc
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_bench.references import Exchange

_CYCLES = "/bench.Stream/Cycles"


async def _serve_learner(exchange: Exchange, everybody: asyncio.Barrier, _: object, context: Any) -> None:
    """Serve one learner. As in a round, a small model takes three messages, and no upload waits for other downloads."""
    model = _messages(exchange.nbytes)
    for _cycle in range(exchange.cycles):
        await everybody.wait()
        for message in model:
            await context.write(message)
        await _receive(context, exchange.nbytes)
        await context.write(b"all")


async def _receive(call: Any, missing: int) -> None:
    while missing:
        missing -= len(await call.read())


async def _serve(exchange: Exchange) -> None:
    server = grpc.aio.server(options=rpc.SERVER_OPTIONS)
    serve = partial(_serve_learner, exchange, asyncio.Barrier(exchange.count))
    handlers = {"Cycles": grpc.stream_stream_rpc_method_handler(serve)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench.Stream", handlers),))
    if exchange.tls is None:
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        roots, key, chain = _files(exchange.tls["controller"])
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key, chain)], roots, True))
    await server.start()
    print(port, flush=True)
    await server.wait_for_termination()


async def _drive(port: str, exchange: Exchange) -> list[float]:
    channels = [_channel(f"127.0.0.1:{port}", exchange) for _ in range(exchange.count)]
    calls = [channel.stream_stream(_CYCLES)() for channel in channels]
    update = _messages(exchange.nbytes)

    async def cycle(call: Any) -> None:
        await _receive(call, exchange.nbytes)
        for message in update:
            await call.write(message)
        await call.read()

    gc.collect()
    gc.freeze()
    seconds = []
    for _ in range(exchange.cycles):
        started = time.perf_counter()
        await asyncio.gather(*map(cycle, calls))
        seconds.append(time.perf_counter() - started)
    for channel in channels:
        await channel.close()
    return seconds


def _channel(address: str, exchange: Exchange) -> grpc.aio.Channel:
    options = [*rpc.CHANNEL_OPTIONS, ("grpc.use_local_subchannel_pool", int(not exchange.shared_connection))]
    if exchange.tls is None:
        return grpc.aio.insecure_channel(address, options=options)
    credentials = grpc.ssl_channel_credentials(*_files(exchange.tls["learners"]))
    named = ("grpc.ssl_target_name_override", exchange.tls["server_name"])
    return grpc.aio.secure_channel(address, credentials, options=[*options, named])


def _files(folder: str) -> list[bytes]:
    return [Path(folder, name).read_bytes() for name in (CA_FILE, KEY_FILE, CERTIFICATE_FILE)]


_CHUNK = bytes(CHUNK_BYTES)


def _messages(nbytes: int) -> list[bytes]:
    """Return messages with so many bytes in all. Like a model's chunk messages, they are the same objects each time."""
    whole, rest = divmod(nbytes, CHUNK_BYTES)
    messages = [_CHUNK] * whole
    if rest:
        messages.append(_CHUNK[:rest])
    return messages


def main() -> None:
    keep_chunk_memory(one_arena=True)
    exchange = Exchange(**json.loads(sys.argv[2]))
    if sys.argv[1] == "serve":
        uvloop.run(_serve(exchange))
    else:
        print(json.dumps(uvloop.run(_drive(sys.argv[1], exchange))), flush=True)


if __name__ == "__main__":
    main()
