"""`GET /v1/events`: server-sent events. The first ones describe the whole federation, and later ones what has
changed."""

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from metisfl.api import EvaluationDocument, FederationDocument, LearnerDocument, RoundDocument
from metisfl.api.analyses import AnalysesDocument
from metisfl.api.changes import (
    SILENCE_SECONDS,
    Action,
    ChangesDocument,
    EndingDocument,
    SettingsDocument,
    evaluated_version,
    head,
    newest_evaluated_version,
    summaries,
)
from metisfl.api.rounds import PAGE, RECENT
from metisfl.api.statistics import StatisticsDocument
from metisfl.display.estimate import time_left
from metisfl_controller.conductor.view import ConductorView
from metisfl_reports.page.content import settings_document
from metisfl_reports.publication.corrections import for_web_page
from metisfl_reports.publication.views import views_of
from metisfl_reports.validation.view import validation_views

MAX_VIEWERS = 16
_PAUSE_SECONDS = 0.5
_MAX_SHARE = 0.05
"""Maximum share of the event loop's time for each viewer."""

_MAX_ACTIVITIES = 5_000
"""The maximum number of activities in one event."""


@dataclass(frozen=True)
class Position:
    """The id of an event. It shows what a reconnecting viewer already has."""

    incarnation: int
    round: int = 0
    activity: int = 0

    @classmethod
    def parse(cls, text: str | None) -> Position | None:
        """Parse an event's ID, which is three numbers joined by dots. Returns None for any other text."""
        parts = (text or "").split(".")
        if len(parts) != 3 or not all(part.isascii() and part.isdigit() and len(part) < 16 for part in parts):
            return None
        return cls(*map(int, parts))

    def __str__(self) -> str:
        return f"{self.incarnation}.{self.round}.{self.activity}"


@dataclass
class _Known:
    """The data that one viewer has already received."""

    position: Position
    actions: list[Action] | None = None
    settings: SettingsDocument | None = None
    federation: FederationDocument | None = None
    ends_by: datetime | None = None
    learners: dict[str, LearnerDocument] = field(default_factory=dict)
    rounds: dict[int, RoundDocument] = field(default_factory=dict)
    """The latest rounds, whose metrics may still arrive."""
    evaluations: list[EvaluationDocument] = field(default_factory=list)
    statistics: StatisticsDocument | None = None
    analyses: AnalysesDocument | None = None
    complete: bool = False
    """False if there are more rounds or activities than fit in one event."""


class Events:
    """Serves all viewers of one federation. `user_actions` says whether they may pause and stop it."""

    def __init__(self, view: ConductorView, *, user_actions: bool) -> None:
        self._view = view
        self._user_actions = user_actions
        self._closing = asyncio.Event()
        self._ending: EndingDocument | None = None
        self.viewers = 0

    def close(self) -> None:
        """End all streams, each after a last event."""
        self._closing.set()

    def end(self, ending: EndingDocument) -> None:
        """End all streams with how the run ends, so that viewers do not see its learners being stopped."""
        self._ending = ending
        self.close()

    async def stream(self, last: Position | None) -> AsyncIterator[str]:
        """Events in text form, starting with the first one after `last`, or from the beginning."""
        incarnation = self._view.incarnation
        # A position that another incarnation of the controller gave out does not count.
        start = last if last is not None and last.incarnation == incarnation else Position(incarnation)
        known = _Known(start)

        self.viewers += 1
        try:
            last_sent_at = time.monotonic()
            while True:
                was_closing = self._closing.is_set()
                began_at = time.monotonic()
                changes = await self._changes(known)
                if not changes.empty:
                    yield f"id: {known.position}\ndata: {changes.model_dump_json(by_alias=True, exclude_none=True)}\n\n"
                    last_sent_at = time.monotonic()

                if not known.complete:
                    continue
                if was_closing:
                    return
                if time.monotonic() - last_sent_at > SILENCE_SECONDS:
                    yield ": still here\n\n"
                    last_sent_at = time.monotonic()

                # Pause for longer if the changes took long to collect, so that a viewer takes a limited share of time.
                with suppress(TimeoutError):
                    async with asyncio.timeout(max(_PAUSE_SECONDS, (time.monotonic() - began_at) / _MAX_SHARE)):
                        await self._closing.wait()
        finally:
            self.viewers -= 1

    async def _changes(self, known: _Known) -> ChangesDocument:
        """Return the changes since this viewer's last event, and record in `known` that the viewer has them."""
        view = self._view
        changes: dict[str, object] = {}
        document = await view.status()

        actions = view.possible_actions if self._user_actions else []
        if actions != known.actions:
            changes["actions"] = known.actions = actions
        if (
            known.settings is None
            or known.federation is None
            or document.configuration != known.federation.configuration
        ):
            changes["settings"] = known.settings = settings_document(view.latest_federation)

        await self._add_rounds(known, document, changes)
        if (federation := head(document)) != known.federation:
            changes["federation"] = known.federation = federation
        if (ends_by := self._ends_by(known, document)) != known.ends_by:
            changes["ends_by"] = known.ends_by = ends_by

        if view.statistics is not known.statistics:
            changes["statistics"] = known.statistics = view.statistics
        if (analyses := view.analyses) is not None and analyses is not known.analyses:
            known.analyses = analyses
            changes["analyses"] = for_web_page(analyses)
            changes["analysis_views"] = views_of(analyses.root)
        if "federation" in changes and document.result and document.result.validations:
            changes["analysis_views"] = validation_views(document.result.validations)

        self._add_learners(known, document, changes)
        if activities := view.activities(known.position.activity, _MAX_ACTIVITIES):
            changes["activities"] = activities
            known.position = replace(known.position, activity=activities[-1].number)

        known.complete = known.position.round >= document.committed_rounds and len(activities) < _MAX_ACTIVITIES
        return ChangesDocument(**changes, ending=self._ending)

    def _ends_by(self, known: _Known, document: FederationDocument) -> datetime | None:
        """Return the time by which the run is expected to end, or None if there is none to send to the viewer."""
        now = datetime.fromtimestamp(self._view.clock(), UTC)
        limit = self._view.federation.spec.termination.max_duration_seconds
        remaining = time_left(document, list(known.rounds.values()), limit, now)
        if document.state.final:
            return None
        if remaining is None:
            # An event cannot unset the time, so it is moved into the past, where the page does not show it.
            return known.ends_by and min(known.ends_by, now.replace(microsecond=0))
        return (now + remaining).replace(microsecond=0)

    def _add_learners(self, known: _Known, document: FederationDocument, found: dict[str, object]) -> None:
        """Add to `found` the learners and evaluators that have changed or are gone since this viewer's last event."""
        documents_by_field: dict[str, Sequence[LearnerDocument]] = {
            "learners": document.learners,
            "evaluators": document.evaluators,
        }
        present: dict[str, LearnerDocument] = {}
        for field_name, documents in documents_by_field.items():
            # With `last_seen`, each heartbeat would count as a change.
            timeless = [learner.model_copy(update={"last_seen": None}) for learner in documents]
            changed = [learner for learner in timeless if known.learners.get(learner.id) != learner]
            if changed:
                found[field_name] = changed
            present |= {learner.id: learner for learner in timeless}

        if gone := sorted(known.learners.keys() - present.keys()):
            found["gone"] = gone
        known.learners = present

    async def _add_rounds(self, known: _Known, document: FederationDocument, found: dict[str, object]) -> None:
        """Add one page of rounds, and the latest rounds whose metrics have arrived since."""
        is_unchanged = known.federation is not None and _as_of(known.federation) == _as_of(document)
        if is_unchanged and known.position.round >= document.committed_rounds:
            return

        after = max(0, known.position.round - RECENT)
        rounds = await self._view.rounds(after, PAGE)
        changed = [entry for entry in rounds if known.rounds.get(entry.number) != entry]
        if changed:
            found["rounds"] = summaries(changed)
            known.rounds = {entry.number: entry for entry in rounds[-RECENT:]}
        last_round_read = rounds[-1].number if len(rounds) == PAGE else document.committed_rounds
        known.position = replace(known.position, round=last_round_read)

        # The stored models and the learners' evaluations change with the rounds.
        found["models"] = await self._view.models()
        version = evaluated_version(document) if document.state.final else newest_evaluated_version(document)
        evaluations = await self._view.evaluations(version, 1)
        if evaluations != known.evaluations:
            found["evaluations"] = known.evaluations = evaluations


def _as_of(document: FederationDocument) -> tuple[object, ...]:
    """Return the parts of the status whose change means that a viewer's rounds and models must be read again."""
    return (
        document.committed_rounds,
        document.metrics,
        document.evaluator_metrics,
        document.global_model,
        document.best,
        document.state,
    )
