"""The REST routes of statistics and analyses: their results for people, and a group's sums for its aggregator."""

from http import HTTPStatus

from fastapi import APIRouter, HTTPException, Request, Response

from metisfl.api.analyses import AnalysesDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.tables.questions import Question
from metisfl.wire.sums import Summands
from metisfl_analyses.sums import read_asked
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.conductor.view import ConductorView

_POLL_SECONDS = 1.0
_SUM = "The group's sum as 32-bit words; 202 while it is being collected"


def table_routes(tables: TableWork, view: ConductorView) -> APIRouter:
    routes = APIRouter()

    @routes.get(
        "/v1/statistics",
        summary="Statistics of the columns of spec.table over all learners",
        responses={404: {"description": "There are none, or not yet"}},
    )
    async def statistics() -> StatisticsDocument:
        found = tables.statistics
        if found is None or not found.table.has_statistics:
            raise HTTPException(404, "this federation collects no statistics; see spec.table")
        if found.document is None:
            raise HTTPException(404, f"there are no statistics yet; {found.progress}")
        return found.document

    @routes.get(
        "/v1/analyses",
        summary="The results of spec.analyses that are known so far, by name",
        responses={404: {"description": "spec.analyses is not set"}},
    )
    async def results() -> AnalysesDocument:
        if tables.analyses is None:
            raise HTTPException(404, "this federation has no analyses; see spec.analyses")
        return tables.analyses.document

    if view.federation.spec.parent is not None:
        _add_group_routes(routes, tables, view)
    return routes


def _add_group_routes(routes: APIRouter, tables: TableWork, view: ConductorView) -> None:
    """Add the routes with which an aggregator fetches its group's sums, and passes on the parent's statistics."""
    if (statistics := tables.statistics) is not None:

        @routes.post("/v1/sums", summary=_SUM)
        async def sums(question: Question) -> Response:
            _require_running(view)
            if not statistics.pending:
                message = "the group has the statistics of an earlier federation; give it a new directory"
                raise HTTPException(409, message)
            return _response(await statistics.requested_total(question, _POLL_SECONDS))

        @routes.put("/v1/statistics", summary="Use the statistics of the group's parent", status_code=204)
        async def replace(document: StatisticsDocument) -> Response:
            await statistics.commit(document)
            return Response(status_code=204)

    elif (analyses := tables.analyses) is not None:

        @routes.post("/v1/analyses/sums", summary=_SUM, name="sums")
        async def sums_of_analysis(request: Request) -> Response:
            _require_running(view)
            try:
                return _response(await analyses.requested_total(read_asked(await request.body()), _POLL_SECONDS))
            except ValueError as error:
                raise HTTPException(422, str(error)) from error


def _require_running(view: ConductorView) -> None:
    if (outcome := view.outcome) is not None:
        raise HTTPException(409, f"the group has ended: {outcome.message}")


def _response(total: Summands | None) -> Response:
    if total is None:
        return Response(status_code=HTTPStatus.ACCEPTED)
    return Response(total.words().tobytes(), media_type="application/octet-stream")
