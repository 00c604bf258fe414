"""The route on which the operator reports the learners' pods."""

from collections.abc import Callable

from fastapi import APIRouter, Response

from metisfl.api.pods import PodsReport


def pod_routes(note: Callable[[PodsReport], None]) -> APIRouter:
    routes = APIRouter()

    @routes.put(
        "/v1/pods",
        summary="The operator reports which learners fail, and why pods do not run",
        status_code=204,
        responses={400: {"description": "The body is not text"}},
    )
    async def pods(report: PodsReport) -> Response:
        note(report)
        return Response(status_code=204)

    return routes
