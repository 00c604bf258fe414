"""Finds out whom a study waits for, and which sites are absent, have declined or have left."""

import json
import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from datetime import datetime

import httpx

from metisfl.api import FederationDocument, FederationState
from metisfl.api.client import ControllerClient, read_token
from metisfl.api.documents import LearnerState
from metisfl.api.transport import ControllerApiError, HttpTransport
from metisfl_controller.state.members import Member, read_members
from metisfl_coordinator.folder import Attendance, Request
from metisfl_driver.local.folder.run_folder import RunFolder


def document_of(run: RunFolder, connections: httpx.Client) -> FederationDocument | None:
    """Return the status of a run, or None if its controller does not answer."""
    with suppress(OSError, ValueError, KeyError, ControllerApiError):
        address = str(json.loads(run.endpoints.read_bytes())["http"])
        return ControllerClient(HttpTransport(connections, lambda: address), lambda: read_token(run.token)).federation()
    return None


def members_of(run: RunFolder) -> dict[str, Member] | None:
    """Return the members that a run has stored, or None if they cannot be read.

    The status does not say who has left for good, because it also shows a learner that was only stopped as Left.
    """
    with (
        suppress(sqlite3.Error),
        closing(sqlite3.connect(f"{run.history.as_uri()}?mode=ro", uri=True)) as database,
    ):
        return read_members(database)
    return None


def attendance(
    request: Request,
    document: FederationDocument | None,
    members: Mapping[str, Member],
    earlier: Attendance,
    now: datetime,
) -> Attendance:
    """Return the attendance of a study. `document` is None if it does not run. Pure."""
    learners = [*document.learners, *document.evaluators] if document else []
    declined = {_site_of(name) for name, member in members.items() if member.has_declined}
    declined.update(learner.group for learner in learners if learner.state == LearnerState.DECLINED)
    left = {_site_of(name) for name, member in members.items() if member.has_left} - declined

    def since(sites: Iterable[str], known: Mapping[str, datetime]) -> dict[str, datetime]:
        return {site: known.get(site, now) for site in sorted(sites) if site in request.sites}

    return Attendance(
        awaited=since(_awaited(request, document, declined | left) if document else (), earlier.awaited),
        declined=since(declined, earlier.declined),
        left=since(left, earlier.left),
        not_joined=document.not_joined if document else [],
        absent=since(_absent(request, document) - declined - left if document else (), earlier.absent),
    )


def _absent(request: Request, document: FederationDocument) -> set[str]:
    """Return the sites that have no learner in a study that has not ended."""
    learners = (*document.learners, *document.evaluators)
    present = {each.group for each in learners if each.connected or each.state == LearnerState.PREPARING}
    return set() if document.state.final else {*request.sites} - present


def _awaited(request: Request, document: FederationDocument, departed: set[str]) -> set[str]:
    """Return the sites without which a study makes no progress. A departed one counts only if no other is missing."""
    if document.awaited:
        missing = set(map(_site_of, document.awaited))
    elif document.state is FederationState.WAITING_FOR_LEARNERS:
        learners = (*document.learners, *document.evaluators)
        missing = _absent(request, document) - {*request.optional_sites}
        if any(each.state == LearnerState.PREPARING for each in learners):
            return missing - departed
    else:
        return set()
    return missing - departed or missing


def _site_of(learner: str) -> str:
    return learner.rpartition("-")[0]
