"""The REST side: status, history and models for people, dashboards and the operator, and the web page."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, BinaryIO

from fastapi import FastAPI, Header, HTTPException, Query, Request, Response
from fastapi import Path as PathParameter
from fastapi.responses import (
    FileResponse,
    HTMLResponse,
    JSONResponse,
    PlainTextResponse,
    RedirectResponse,
    StreamingResponse,
)
from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, generate_latest
from pydantic import BaseModel, Field
from starlette.types import Scope

from metisfl.api import (
    ActivityDocument,
    EvaluationDocument,
    FederationDocument,
    ModelDocument,
    RoundDocument,
    UpdateDocument,
)
from metisfl.api.changes import EVENT_HEADERS
from metisfl.api.documents import MAX_ACTIVITIES
from metisfl.host.downloads import RESULT_HEADER, SHA256_HEADER, VERSION_HEADER
from metisfl.result import ONLY_UNTRAINED
from metisfl.wire.model_choice import ModelChoiceError, WantedModel, WantedVersion, choose_model
from metisfl_controller.conductor.view import ConductorView
from metisfl_controller.metrics import PublicMetrics
from metisfl_controller.server.events import MAX_VIEWERS, Events, Position
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.records import StateError, StoredVersion
from metisfl_reports.page import headers as page_headers
from metisfl_reports.page import live_page

_BINARY = "application/octet-stream"
_PIECE_BYTES = 1 << 20
_VERSION_NAMES: dict[str, WantedVersion] = {"latest": "final", "best": "best", "result": "result"}
_NO_BEST = "there is no best version: spec.evaluation.best must name a metric that was reported"

_VERSION = PathParameter(
    description="A version number, `result`, `best`, or `latest`: the final version once there is one",
    max_length=20,
    json_schema_extra={"pattern": "^([0-9]+|latest|best|result)$"},
)

_MAX_NUMBER = 2**53 - 1
"""The largest integer that every reader of JSON knows exactly."""

_After = Annotated[
    int,
    Query(
        ge=0, le=_MAX_NUMBER, description="Only rounds after this one; for the next page, the number of the last round"
    ),
]
_Since = Annotated[int, Query(ge=0, le=_MAX_NUMBER, description="Only this version and later ones")]
_SentOnly = Annotated[bool, Query(alias="sentOnly", description="Only the tensors that are sent in every round")]
_Name = Annotated[
    str | None,
    Query(
        alias="model", max_length=63, description="A named model or `global`; required if the version has named models"
    ),
]
_Limit = Annotated[int, Query(ge=1, le=1000, description="Maximum number of entries")]
_AfterActivity = Annotated[int, Query(ge=0, le=_MAX_NUMBER, description="Only entries with higher numbers")]
_ActivityLimit = Annotated[int, Query(ge=1, le=MAX_ACTIVITIES, description="Maximum number of entries")]


class ErrorDocument(BaseModel):
    """Every error has this form."""

    detail: str | list[dict[str, Any]] = Field(description="In words, or a list of invalid parameters")


def _content(media_type: str, **errors: str) -> dict[int | str, dict[str, Any]]:
    """Describe, for OpenAPI, a route that answers with `media_type` instead of JSON.

    Each further argument describes an error status, as in `_404="no such version"`.
    """
    answers: dict[int | str, dict[str, Any]] = {200: {"content": {media_type: {}}}}
    for status, text in errors.items():
        answers[int(status[1:])] = {"description": text, "model": ErrorDocument}
    return answers


def build_app(
    view: ConductorView, events: Events, metrics: CollectorRegistry, may_read_all: Callable[[Scope], bool]
) -> FastAPI:
    """Create the REST application for a conductor that has started. Close `events` before stopping its server.

    `may_read_all` says whether a request for `metrics` also gets those of single learners.
    """
    app = FastAPI(
        title="MetisFL controller",
        version="v1",
        docs_url=None,
        redoc_url=None,
        responses={401: {"description": "The token is missing or wrong"}, 503: {"description": "The disk fails"}},
    )

    @app.get("/docs", include_in_schema=False)
    async def docs() -> RedirectResponse:
        # FastAPI's own page would make the browser load scripts from other hosts.
        return RedirectResponse("openapi.json")

    @app.exception_handler(StateError)
    async def disk_failed(_: Request, error: StateError) -> JSONResponse:
        return JSONResponse({"detail": str(error)}, status_code=503)

    _add_service_routes(app, metrics, may_read_all)
    _add_status_routes(app, view, events)
    _add_model_routes(app, view)
    return app


def _add_service_routes(app: FastAPI, registry: CollectorRegistry, may_read_all: Callable[[Scope], bool]) -> None:
    """Add the web page, the probes and the Prometheus metrics."""

    @app.get("/", response_class=HTMLResponse, summary="The web page")
    async def page() -> HTMLResponse:
        return HTMLResponse(live_page(), headers=page_headers())

    @app.get("/healthz", response_class=PlainTextResponse, summary="The process is alive")
    async def healthz() -> str:
        return "ok"

    @app.get("/readyz", response_class=PlainTextResponse, summary="Learners can join")
    async def readyz() -> str:
        return "ok"

    @app.get("/metrics", summary="Prometheus metrics", response_class=PlainTextResponse)
    async def metrics(request: Request) -> Response:
        shown = registry if may_read_all(request.scope) else PublicMetrics(registry)
        return Response(generate_latest(shown), media_type=CONTENT_TYPE_LATEST)


def _add_status_routes(app: FastAPI, view: ConductorView, events: Events) -> None:
    """Add the routes for the federation's state and its history."""

    @app.get("/v1/federation", summary="State of the federation")
    async def federation() -> FederationDocument:
        return await view.status()

    @app.get("/v1/rounds", summary="Committed rounds, oldest first")
    async def rounds(after: _After = 0, limit: _Limit = 100) -> list[RoundDocument]:
        return await view.rounds(after, limit)

    @app.get("/v1/evaluations", summary="Each learner's metrics of the evaluated versions, oldest version first")
    async def evaluations(since: _Since = 0, limit: _Limit = 100) -> list[EvaluationDocument]:
        """`limit` counts versions. Learners that keep their metrics to themselves are not listed."""
        return await view.evaluations(since, limit)

    @app.get("/v1/activities", summary="What learners did when, as reported; the newest 20,000 changes are kept")
    async def activities(after: _AfterActivity = 0, limit: _ActivityLimit = 1000) -> list[ActivityDocument]:
        return view.activities(after, limit)

    @app.get(
        "/v1/events",
        summary="Server-sent events: the whole state at first, then what changes, each as a ChangesDocument",
        response_class=StreamingResponse,
        responses=_content("text/event-stream", _503="Too many viewers"),
    )
    async def follow(last_event_id: Annotated[str | None, Header(max_length=100)] = None) -> StreamingResponse:
        if events.viewers >= MAX_VIEWERS:
            raise HTTPException(503, f"{MAX_VIEWERS} viewers are connected already: close a page, or try again later")
        stream = events.stream(Position.parse(last_event_id))
        return StreamingResponse(stream, media_type="text/event-stream", headers=EVENT_HEADERS)


def _add_model_routes(app: FastAPI, view: ConductorView) -> None:
    """Add the routes that list and download models, updates and archives."""

    @app.get("/v1/models", summary="Stored model versions, oldest first")
    async def models() -> list[ModelDocument]:
        return await view.models()

    @app.get("/v1/updates", summary="The last updates of each learner, if spec.aggregation.keepUpdates is set")
    async def updates() -> list[UpdateDocument]:
        return await view.updates()

    @app.get(
        "/v1/models/{version}",
        summary="One model version as a safetensors file",
        response_class=FileResponse,
        responses=_content(_BINARY, _404="No such version is stored", _422="This is not a version"),
    )
    async def model(version: Annotated[str, _VERSION], sent_only: _SentOnly = False, wanted: _Name = None) -> Response:
        stored = await _find(view, version)
        try:
            stored = choose_model(wanted, view.models_of(stored), "--model or ?model=")
        except ModelChoiceError as error:
            raise HTTPException(404, str(error)) from error
        if sent_only:
            stored = replace(stored, whole=None)
        name = f"{view.federation.metadata.name}-{stored.file}"
        headers = {SHA256_HEADER: stored.published.sha256, VERSION_HEADER: str(stored.version)}
        if view.result is not None:
            headers[RESULT_HEADER] = str(view.result.version)
        content = await asyncio.to_thread(view.model_file, stored)
        if isinstance(content, Path):
            return FileResponse(content, media_type=_BINARY, filename=name, headers=headers)
        headers |= {
            "Content-Length": str(stored.published.bytes),
            "Content-Disposition": f'attachment; filename="{name}"',
        }
        return StreamingResponse(_pieces(content), media_type=_BINARY, headers=headers)

    @app.get(
        "/v1/archive",
        summary="Archive of stored versions and history, from which another controller can continue",
        response_class=StreamingResponse,
        responses=_content("application/x-tar", _409="There is nothing to archive"),
    )
    async def archive() -> StreamingResponse:
        name = view.federation.metadata.name
        try:
            made = await view.archive()
        except StateError as error:
            raise HTTPException(409, str(error)) from error
        headers = {"Content-Length": str(made.size), "Content-Disposition": f'attachment; filename="{name}.tar"'}
        return StreamingResponse(made.content(), media_type="application/x-tar", headers=headers)


def _pieces(file: BinaryIO) -> Iterator[bytes]:
    with file:
        while piece := file.read(_PIECE_BYTES):
            yield piece


async def _find(view: ConductorView, text: str) -> StoredVersion:
    """Return the stored version that a path names. Raises HTTPException if there is none."""
    best = await view.best() if text == "best" else None
    if text == "best" and best is None:
        raise HTTPException(404, _NO_BEST)
    result = view.result
    stored = {version.version: version for version in await view.read(HistoryReader.stored)}
    if not stored:
        raise HTTPException(404, "no model version has been committed yet")
    version = int(text) if text.isascii() and text.isdigit() else _VERSION_NAMES.get(text)
    if version is None:
        raise HTTPException(422, f"'{text}' is not a version: give a number, 'result', 'latest' or 'best'")

    published = view.outcome.published_version if view.outcome else None
    number = WantedModel(version).number(
        final=published if published is not None and published in stored else max(stored),
        best=best.version if best else None,
        result=result.version if result else None,
    )
    if number is None or number not in stored:
        numbers = ", ".join(map(str, sorted(stored)))
        raise HTTPException(404, f"version {number} is not stored; stored versions: {numbers}")
    if version == "result" and await view.read(lambda history: history.is_untrained(number)):
        raise HTTPException(404, ONLY_UNTRAINED)
    return stored[number]
