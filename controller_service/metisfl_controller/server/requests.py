"""Rounds on request, the part of the REST side that an aggregator uses."""

import asyncio
import tempfile
from typing import Annotated, BinaryIO

from fastapi import APIRouter, HTTPException, Query, Request, Response

from metisfl.api.requests import EndRequest, RequestedRoundDocument, RoundRequest, TensorsDocument
from metisfl.wire.capabilities import PROXIMAL_TERM, Need
from metisfl.wire.layout import Buffer
from metisfl.wire.tensor_files import MAX_HEADER_BYTES
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.state.given_model import read_travelling
from metisfl_controller.state.parts.store_thread import StoreThread


def request_routes(conductor: Conductor) -> APIRouter:
    """Create the routes with which an aggregator requests rounds from its group's controller."""
    routes = APIRouter()
    committed = conductor.committed
    model_format, store_thread = committed.model_format, committed.store_thread

    @routes.get("/v1/tensors", summary="Names of the model's tensors")
    async def tensors() -> TensorsDocument:
        if model_format.layout is None:
            raise HTTPException(404, "no model version has been committed yet")
        frozen = model_format.unsent.frozen
        declared, unsent = conductor.learners.connections.declared or (None, model_format.unsent)
        frozen_tensors = frozen.layout.tensors if frozen else ()
        declared_tensors = declared.tensors if declared else ()
        return TensorsDocument(
            sent=[tensor.name for tensor in model_format.layout.tensors],
            not_trainable=[tensor.name for tensor in model_format.layout.tensors if not tensor.trainable],
            frameworks=sorted({learner.framework for learner in conductor.registry.learners.values()} - {""}),
            frozen=[tensor.name for tensor in frozen_tensors],
            ties=dict(model_format.unsent.ties),
            declared=[tensor.name for tensor in declared_tensors],
            declared_ties=dict(unsent.ties),
            input_names=model_format.input_names.to_json(),
        )

    @routes.put("/v1/tensors/frozen", summary="Replace the frozen tensors by those in the body", status_code=204)
    async def replace_frozen(request: Request) -> Response:
        if model_format.unsent.frozen is None or committed.results.outcome is not None:
            raise HTTPException(409, "there is no running federation with frozen tensors")
        with tempfile.TemporaryFile(dir=store_thread.directory) as file:
            await _receive(request, file, model_format.unsent.frozen.nbytes + MAX_HEADER_BYTES)
            try:
                await committed.checkpoints.replace_frozen(file)
            except (ValueError, TypeError) as error:
                raise HTTPException(422, f"the frozen tensors cannot be used: {error}") from error
        return Response(status_code=204)

    @routes.get("/v1/rounds/requested", summary="The round that was requested last")
    async def requested() -> RequestedRoundDocument:
        if conductor.requests.current is None:
            raise HTTPException(404, "no round has been requested yet")
        works = conductor.monitoring.long_work.documents().values()
        status = conductor.machine.round
        return conductor.requests.current.document(committed.evaluations, committed.warnings, status, works)

    @routes.post("/v1/rounds", summary="Make a round from the model in the body, a safetensors file", status_code=202)
    async def request_round(request: Request, asked: Annotated[RoundRequest, Query()]) -> RequestedRoundDocument:
        previous = conductor.requests.current
        if previous is None or previous.asked.id != asked.id or (previous.failure and await _may_repeat(store_thread)):
            _require_capabilities(conductor, asked)
            conductor.requests.request_round(asked, await _receive_model(request, conductor))
        return await requested()

    @routes.post("/v1/federation/end", summary="End the federation, as its parent has", status_code=204)
    async def end(asked: EndRequest) -> Response:
        conductor.requests.end_federation(asked)
        return Response(status_code=204)

    return routes


async def _may_repeat(store_thread: StoreThread) -> bool:
    """Return whether a failed round may be repeated. It may not if its masked sum could not be opened: that sum may
    still become known, and a second one with other contributors would differ from it by single updates."""
    return await store_thread.run(lambda store: store.masked_sum()) is None


def _require_capabilities(conductor: Conductor, asked: RoundRequest) -> None:
    """Require learners to support the proximal term, if the requested round uses it.

    The group's own spec may not require it, because that spec does not follow changes of the parent's.
    """
    needs = conductor.learners.connections.needs
    if asked.proximal_mu and all(need.capability != PROXIMAL_TERM for need in needs):
        need = Need(PROXIMAL_TERM, f"the parent's training.proximalMu is {asked.proximal_mu}", "set proximalMu to 0")
        conductor.learners.connections.require_capabilities([*needs, need])


async def _receive_model(request: Request, conductor: Conductor) -> Buffer:
    """Read the model in the request's body. Raises HTTPException if it cannot be used."""
    committed = conductor.committed
    model_format = committed.model_format
    layout = model_format.layout
    unsent = model_format.unsent
    if layout is None or committed.results.outcome is not None:
        why = "there is no model yet" if layout is None else "the federation has ended"
        raise HTTPException(409, f"no round can be made: {why}")
    with tempfile.TemporaryFile(dir=committed.store_thread.directory) as file:
        await _receive(request, file, layout.nbytes + MAX_HEADER_BYTES)
        try:
            return await asyncio.to_thread(lambda: read_travelling(file, layout, unsent, model_format.allocate))
        except ValueError as error:
            raise HTTPException(422, f"the model cannot be used: {error}") from error


async def _receive(request: Request, file: BinaryIO, most: int) -> None:
    async for piece in request.stream():
        if file.tell() + len(piece) > most:
            raise HTTPException(413, "the file is larger than the federation's model")
        await asyncio.to_thread(file.write, piece)
    file.flush()
