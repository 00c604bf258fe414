"""Runs the handlers of calls directly on a gRPC server."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import grpc

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import rpc
from metisfl_controller.server.call_limits import StreamHandler
from metisfl_controller.server.calls import Progress, Received
from metisfl_controller.server.download_turns import DownloadTurns

if TYPE_CHECKING:
    from metisfl_controller.conductor.learner_calls import Arriving
    from metisfl_controller.transfers.chunks import Chunk


class GrpcContext:
    """Implements `Context` with gRPC's context of a call."""

    def __init__(self, context: grpc.aio.ServicerContext) -> None:
        self._context = context
        self.read = context.read
        self.write = context.write
        self.abort = context.abort

    def peer(self) -> str:
        address: str = self._context.peer()
        return address

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        properties: Mapping[str, Sequence[bytes]] = self._context.auth_context()
        return properties

    async def write_attached(self, task: pb.Task, pieces: Sequence[bytes]) -> None:
        await self.write(b"".join((task.SerializeToString(), *pieces)))

    async def send(self, chunks: AsyncIterator[Chunk], progress: Progress, turns: DownloadTurns | None) -> None:
        async for chunk in chunks:
            progress.check()
            if turns is None:
                await self.write(chunk.message)
            else:
                await turns.write(self, chunk.message)
            progress.count(chunk.payload)

    def receive(self, messages: AsyncIterator[Any], upload: Arriving, progress: Progress) -> AsyncIterator[Any]:
        return messages


def direct_handler(handlers: Mapping[str, StreamHandler]) -> grpc.GenericRpcHandler:
    """Return gRPC's handler for all calls, from their handlers by name."""

    def on_grpc(handler: StreamHandler) -> StreamHandler:
        async def serve(_: object, grpc_context: grpc.aio.ServicerContext) -> None:
            context = GrpcContext(grpc_context)
            await handler(Received(context), context)

        return serve

    return rpc.generic_handler({name: on_grpc(handler) for name, handler in handlers.items()})


def create_server(
    handler: grpc.GenericRpcHandler, max_connections: int, *, shares_port: bool = False
) -> grpc.aio.Server:
    """Return a server for learners that does not listen yet."""
    options = dict(rpc.SERVER_OPTIONS) | {"grpc.max_allowed_incoming_connections": max_connections}
    if shares_port:
        options["grpc.so_reuseport"] = 1
    return grpc.aio.server(handlers=[handler], options=list(options.items()))
