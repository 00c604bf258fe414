"""`POST /v1/pause`, `/v1/resume` and `/v1/stop`: what users can do with a run on their own machine.

With `PUT /v1/ending`, `metisfl run` tells them how the run ends.
"""

from typing import Any

from fastapi import APIRouter, Depends, HTTPException, Request, Response

from metisfl.api import FederationDocument
from metisfl.api.access import why_foreign
from metisfl.api.changes import EndingDocument
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.view import ConductorView
from metisfl_controller.server.events import Events

_ELSEWHERE = (
    "only a controller of `metisfl run` can be asked to do this; in a cluster, use `metisfl suspend` and "
    "`metisfl resume`"
)
_ERRORS: dict[int | str, dict[str, Any]] = {
    403: {"description": "Sent by another site's page"},
    409: {"description": "The run has ended"},
}


def action_routes(conductor: Conductor, events: Events, allowed: bool) -> APIRouter:
    """Create the routes of the actions. Unless they are `allowed`, requests are answered with 404 and the reason."""
    view = ConductorView(conductor)

    def check(request: Request) -> None:
        if not allowed:
            raise HTTPException(404, _ELSEWHERE)
        if refusal := why_foreign(request.headers):
            raise HTTPException(403, refusal)

    def check_running() -> None:
        if view.outcome is not None:
            raise HTTPException(409, "the run has ended")

    routes = APIRouter(dependencies=[Depends(check)], include_in_schema=allowed, responses=_ERRORS)
    while_running = [Depends(check_running)]

    @routes.post("/v1/pause", summary="Finish the round under way and begin no other", dependencies=while_running)
    async def pause() -> FederationDocument:
        conductor.runtime.log.info("paused by a user")
        conductor.pause(True)
        return await view.status()

    @routes.post("/v1/resume", summary="Go on after a pause", dependencies=while_running)
    async def resume() -> FederationDocument:
        conductor.runtime.log.info("resumed by a user")
        conductor.pause(False)
        return await view.status()

    @routes.post("/v1/stop", summary="End the run without another round", dependencies=while_running)
    async def stop() -> FederationDocument:
        conductor.stop()
        return await view.status()

    @routes.put(
        "/v1/ending",
        summary="`metisfl run` says how the run ends; this is the last of the events",
        status_code=204,
        responses={400: {"description": "The body is not text"}},
    )
    async def ending(document: EndingDocument) -> Response:
        events.end(document)
        return Response(status_code=204)

    return routes
