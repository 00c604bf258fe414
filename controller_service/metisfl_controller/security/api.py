"""Security endpoints of the REST API: the audit trail and the announced pods. Also checks the API token."""

import asyncio
import hashlib
import hmac
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

from fastapi import APIRouter, Query, Response
from pydantic import Field, StringConstraints
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from metisfl.api.access import TOKEN_HEADER
from metisfl.api.security import AuditDocument
from metisfl.settings import SettingsError
from metisfl.spec.security import LearnerId
from metisfl.variables import ControllerVariable
from metisfl_controller.security.audit import AuditEntry
from metisfl_controller.security.setup import Security
from metisfl_controller.settings import text_in

OPEN = frozenset({"/", "/healthz", "/readyz", "/metrics"})
"""Paths that need no token. Without one, `/metrics` lacks the metrics of single learners."""

MIN_TOKEN_CHARACTERS = 16
_TOKEN_FILE = ControllerVariable.API_TOKEN_FILE

Instances = Annotated[
    dict[LearnerId, Annotated[str, StringConstraints(min_length=1, max_length=64)]],
    Field(max_length=100_000, json_schema_extra={"additionalProperties": False}),
]
_Limit = Annotated[int, Query(ge=1, le=10_000, description="Maximum number of entries")]


def security_routes(security: Security) -> APIRouter:
    routes = APIRouter()

    @routes.get("/v1/audit", summary="Who enrolled, joined or was refused, newest first")
    async def audit(limit: _Limit = 100) -> list[AuditDocument]:
        await security.audit.flush()
        return [_document(entry) for entry in await asyncio.to_thread(security.store.audit, limit)]

    @routes.put(
        "/v1/instances",
        summary="The operator announces the learners' pods: UID by learner",
        status_code=204,
        responses={400: {"description": "The body is not text"}},
    )
    async def instances(pods: Instances) -> Response:
        security.certificates.announce(pods)
        return Response(status_code=204)

    return routes


class TokenGuard:
    """ASGI middleware that refuses requests without the token, except for open paths."""

    def __init__(self, app: ASGIApp, token: Callable[[], str]) -> None:
        self._app = app
        self._token = token

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and scope["path"] not in OPEN and not _has_token(scope, self._token()):
            refusal = JSONResponse(
                {"detail": f"a token is required: send it as 'Authorization: Bearer …' or '{TOKEN_HEADER}: …'"},
                status_code=401,
                headers={"WWW-Authenticate": "Bearer"},
            )
            await refusal(scope, receive, send)
            return
        await self._app(scope, receive, send)


def may_read_learner_metrics(token: Callable[[], str] | None, metrics_token_sha256: str, scope: Scope) -> bool:
    """Return whether a request has the API token or the token of Prometheus, or the controller requires none."""
    if token is None or _has_token(scope, token()):
        return True
    return hashlib.sha256(_given_token(scope)).hexdigest() == metrics_token_sha256


def _has_token(scope: Scope, token: str) -> bool:
    return hmac.compare_digest(_given_token(scope), token.encode())


def _given_token(scope: Scope) -> bytes:
    """Return a request's bearer token, or else the content of its token header."""
    headers: dict[bytes, bytes] = {name.lower(): value for name, value in scope["headers"]}
    scheme, _, bearer = headers.get(b"authorization", b"").partition(b" ")
    return bearer.strip() if scheme.lower() == b"bearer" else headers.get(TOKEN_HEADER.lower().encode(), b"")


def token_source(file: Path) -> Callable[[], str]:
    """Return a function that reads the API token from a file, so that the token can be replaced later.

    Raises SettingsError if the file has no valid token at the start.
    """

    def read() -> str:
        token = text_in(_TOKEN_FILE, file).strip()
        if len(token) < MIN_TOKEN_CHARACTERS:
            raise SettingsError(f"{_TOKEN_FILE}={file}: the token has fewer than {MIN_TOKEN_CHARACTERS} characters")
        return token

    read()
    return read


def _document(entry: AuditEntry) -> AuditDocument:
    return AuditDocument(
        time=datetime.fromtimestamp(entry.at, UTC),
        action=entry.action,
        learner=entry.learner,
        peer=entry.peer,
        detail=entry.detail,
    )
