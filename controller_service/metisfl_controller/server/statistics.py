"""The REST routes of a table's statistics: for people, and for the aggregator of a group."""

from __future__ import annotations

from http import HTTPStatus

from fastapi import APIRouter, HTTPException, Response

from metisfl.api.statistics import StatisticsDocument
from metisfl.tables.questions import Question
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.tables.statistics import Statistics

_POLL_SECONDS = 1.0


def statistics_routes(conductor: Conductor) -> APIRouter:
    routes = APIRouter()

    @routes.get(
        "/v1/statistics",
        summary="Statistics of the columns of spec.table over all learners",
        responses={404: {"description": "There are none, or not yet"}},
    )
    async def statistics() -> StatisticsDocument:
        found = conductor.statistics
        if found is None or not found.table.has_statistics:
            raise HTTPException(404, "this federation collects no statistics; see spec.table")
        if found.document is None:
            raise HTTPException(404, f"there are no statistics yet; {found.progress}")
        return found.document

    if conductor.federation.spec.parent is not None and conductor.statistics is not None:
        _add_group_routes(routes, conductor, conductor.statistics)
    return routes


def _add_group_routes(routes: APIRouter, conductor: Conductor, statistics: Statistics) -> None:
    @routes.post("/v1/sums", summary="The group's sum as 32-bit words; 202 while it is being collected")
    async def sums(question: Question) -> Response:
        if (outcome := conductor.committed.outcome) is not None:
            raise HTTPException(409, f"the group has ended: {outcome.message}")
        if not statistics.pending:
            raise HTTPException(409, "the group has the statistics of an earlier federation; give it a new directory")
        if (found := await statistics.requested_total(question, _POLL_SECONDS)) is None:
            return Response(status_code=HTTPStatus.ACCEPTED)
        return Response(found.words().tobytes(), media_type="application/octet-stream")

    @routes.put("/v1/statistics", summary="Use the statistics of the group's parent", status_code=204)
    async def replace(document: StatisticsDocument) -> Response:
        await statistics.commit(document)
        return Response(status_code=204)
