"""Rounds on request, the part of the REST side that an aggregator uses."""

from __future__ import annotations

import asyncio
import tempfile
from typing import Annotated, BinaryIO

from fastapi import APIRouter, HTTPException, Query, Request, Response

from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest, TensorsDocument
from metisfl.wire.layout import Buffer
from metisfl.wire.tensor_files import MAX_HEADER_BYTES
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.state.given_model import read_travelling


def request_routes(conductor: Conductor) -> APIRouter:
    routes, committed = APIRouter(), conductor.committed

    @routes.get("/v1/tensors", summary="Names of the model's tensors")
    async def tensors() -> TensorsDocument:
        if committed.layout is None:
            raise HTTPException(404, "no model version has been committed yet")
        frozen = committed.unsent.frozen
        return TensorsDocument(
            sent=[tensor.name for tensor in committed.layout.tensors],
            not_trainable=[tensor.name for tensor in committed.layout.tensors if not tensor.trainable],
            frozen=[tensor.name for tensor in frozen.layout.tensors] if frozen else [],
            ties=dict(committed.unsent.ties),
        )

    @routes.get("/v1/rounds/requested", summary="The round that was requested last")
    async def requested() -> RequestedRoundDocument:
        if conductor.requests.current is None:
            raise HTTPException(404, "no round has been requested yet")
        return conductor.requests.current.document(committed, conductor.machine.round)

    @routes.post("/v1/rounds", summary="Make a round from the model in the body, a safetensors file", status_code=202)
    async def request_round(request: Request, asked: Annotated[RoundRequest, Query()]) -> RequestedRoundDocument:
        before = conductor.requests.current
        if before is None or before.asked.id != asked.id or before.failure:
            conductor.requests.request_round(asked, await _model(request))
        return await requested()

    @routes.post("/v1/federation/end", summary="End the federation, as its parent has", status_code=204)
    async def end(asked: EndRequest) -> Response:
        conductor.requests.end_federation(asked)
        return Response(status_code=204)

    async def _model(request: Request) -> Buffer:
        layout, unsent = committed.layout, committed.unsent
        if layout is None or committed.outcome is not None:
            why = "there is no model yet" if layout is None else "the federation has ended"
            raise HTTPException(409, f"no round can be made: {why}")
        with tempfile.TemporaryFile(dir=committed.store.directory) as file:
            await _receive(request, file, layout.nbytes + MAX_HEADER_BYTES)
            try:
                return await asyncio.to_thread(lambda: read_travelling(file, layout, unsent, committed.allocate))
            except ValueError as error:
                raise HTTPException(422, f"the model cannot be used: {error}") from error

    return routes


async def _receive(request: Request, file: BinaryIO, most: int) -> None:
    async for piece in request.stream():
        if file.tell() + len(piece) > most:
            raise HTTPException(413, "the file is larger than the federation's model")
        await asyncio.to_thread(file.write, piece)
    file.flush()
