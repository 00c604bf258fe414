"""A gRPC proxy on loopback that forwards every call as it is, and keeps all messages of both directions."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any

import grpc
import grpc.aio

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import rpc


@dataclass
class Recorder(grpc.GenericRpcHandler):
    """`received` is all that the controller gets to see, each call's method and its messages; `tasks` what it sends."""

    received: list[tuple[str, list[bytes]]] = field(default_factory=list)
    tasks: list[pb.Task] = field(default_factory=list)
    _channel: grpc.aio.Channel | None = None
    _server: grpc.aio.Server | None = None

    def start(self, controller: str) -> str:
        """Listen for learners, and say where."""
        self._channel = grpc.aio.insecure_channel(controller, options=rpc.CHANNEL_OPTIONS)
        self._server = grpc.aio.server(options=rpc.CHANNEL_OPTIONS)
        self._server.add_generic_rpc_handlers((self,))
        port = self._server.add_insecure_port("127.0.0.1:0")
        self._starting = asyncio.ensure_future(self._server.start())
        return f"127.0.0.1:{port}"

    def messages(self, method: str) -> Iterator[bytes]:
        """What the controller got in calls of this method, one call after the other."""
        return (message for called, messages in self.received if called == method for message in messages)

    async def close(self) -> None:
        await self._server.stop(0)
        await self._channel.close()

    def service(self, details: Any) -> Any:
        method = details.method

        async def forward(messages: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            call = self._channel.stream_stream(method)()
            self.received.append((method.rpartition("/")[2], kept := []))
            sending = asyncio.create_task(_send(messages, kept, call))
            try:
                async for reply in call:
                    if method.endswith("/Tasks"):
                        self.tasks.append(pb.Task.FromString(reply))
                    yield reply
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details())
            finally:
                sending.cancel()
                call.cancel()

        return grpc.stream_stream_rpc_method_handler(forward)


async def _send(messages: AsyncIterator[bytes], kept: list[bytes], call: Any) -> None:
    async for message in messages:
        kept.append(message)
        await call.write(message)
    await call.done_writing()
