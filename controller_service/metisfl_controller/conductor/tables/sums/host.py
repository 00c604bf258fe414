"""What statistics and analyses have in common: the learners' Sums calls, and the requests of a group's aggregator."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Set
from typing import Any, ClassVar, NamedTuple

from metisfl.api.warnings import WarningReason
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tables.questions import Question
from metisfl.text import listed, plural
from metisfl.wire.sums import SumError, Summands
from metisfl_analyses.sums import Asked
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.tables.sums.rounds import SumRounds
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.statistics import StoredSum


class Services(NamedTuple):
    """What the conductor provides for the sums."""

    plan: Callable[[], Plan]
    waits_if_absent: Callable[[str], bool]
    connections: Connections
    store_thread: StoreThread
    checkpoints: Checkpoints
    results: Results
    warnings: StoredWarnings
    background: Background
    log: ContextLogger


class SumsHost[Q: Question | Asked](ABC):
    """Hosts the sums of one federation. A subclass chooses the questions, and decides which totals may be opened."""

    _keeps_requested: ClassVar[bool]
    """Whether a group keeps a total after its aggregator has fetched it."""

    def __init__(self, services: Services) -> None:
        self._plan = services.plan
        self._connections = services.connections
        self._store_thread = services.store_thread
        self._results = services.results
        self._warnings = services.warnings
        self._background = services.background
        self._log = services.log
        streams = SumStreams(self._connections.progress, self._connections.clock)
        self.rounds = SumRounds(self._plan, services.waits_if_absent, self._joined, self._save, self._log, streams)
        self._summing = asyncio.Lock()
        self._asking: asyncio.Task[None] | None = None
        self._requested: dict[str, asyncio.Task[Summands | SumError | None]] = {}

    @abstractmethod
    def last_task(self) -> pb.SumTask | None:
        """Return the task that ends a learner's Sums call, or None while the call has to stay open."""

    @abstractmethod
    async def _group_total(self, question: Q) -> Summands | None:
        """Compute the sum that an aggregator has requested. Returns None if the group ends instead. Raises SumError."""

    @abstractmethod
    async def _save(self, question: str, stored: StoredSum) -> None:
        """Store what a restarted controller needs of a sum. Raises StateError."""

    def end(self) -> None:
        """Stop asking, because the federation has ended. Waiting learners are told at once, because a local run stops
        its controller next."""
        if self._asking is not None:
            self._asking.cancel()  # A user may have stopped the federation.
        self._end_calls()

    async def requested_total(self, question: Q, seconds: float) -> Summands | None:
        """Return the group's sum for its aggregator, or None if it is not ready within `seconds`.

        The computation continues in the background, so the aggregator can ask again. Raises SumError.
        """

        async def total() -> Summands | SumError | None:
            try:
                return await self._group_total(question)
            except SumError as error:
                return error  # An error of a background task would end the controller.

        key = question.to_json()
        if key not in self._requested:
            self._requested[key] = self._background.start_cancellable(total())
        task = self._requested[key]
        await asyncio.wait({task}, timeout=seconds)
        if not task.done() or task.cancelled():
            return None

        if not self._keeps_requested:
            self._requested.pop(key, None)
        total_or_error = task.result()
        if isinstance(total_or_error, SumError):
            raise total_or_error
        return total_or_error

    def _begin(self, ask: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Ask the questions in the background. In a group, the aggregator asks them instead."""
        if not self._plan().on_request and self._results.outcome is None:
            self._asking = self._background.start_cancellable(ask())

    def _end_calls(self) -> None:
        """Send the task that ends the Sums call to all connected learners, unless the calls have to stay open."""
        if (task := self.last_task()) is not None:
            for stream in self.rounds.streams.open.values():
                stream.outbox.put_nowait(task)

    @property
    def _attendance(self) -> str:
        return f"{self._plan().attendance(len(self.rounds.present))} have read their tables"

    def _joined(self) -> set[str]:
        """Return the learners that have a lease, without the evaluators."""
        return {learner.id for learner in self._connections.registry.present() if not learner.evaluator}

    def _warn_of_absent(self, reason: WarningReason, what: str, contributors: Set[str]) -> None:
        """Warn of the learners that are not among the `contributors` of a sum. `what` names the results it yields."""
        # After a restart, the registry lacks contributors of earlier sums that have not returned.
        earlier_contributors = {learner for stored in self.rounds.sums.values() for learner in stored.contributors}
        absent = by_number(self._connections.registry.absent_from(contributors) | (earlier_contributors - contributors))
        if absent:
            self._warnings.add(
                reason,
                f"the {what} do not include {plural(len(absent), 'learner')}, late, lost or refusing: "
                f"{listed(absent)}; set selection.minLearners to wait for all",
            )
