"""Decides who takes part in a sum and when it is repeated, and keeps its total across restarts."""

import asyncio
from collections.abc import Awaitable, Callable, Set
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic

from metisfl.logs import ContextLogger
from metisfl.text import shortened
from metisfl.wire.sums import Shape, SumError, Summands
from metisfl_controller.conductor.tables.sums.attempt import ClearAttempt, MaskedAttempt
from metisfl_controller.conductor.tables.sums.exchange import Exchange
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.state.statistics import StoredSum

MAX_ATTEMPTS = 6
PATIENT_ATTEMPTS = 2
"""The number of attempts that are abandoned if a learner's connection is lost, so that it can return. Nothing was
opened by then."""

_POLL_SECONDS = 0.25
_SITES_POLL_SECONDS = 2.0
"""Sites may take weeks to approve a study. One that connects ends the pause at once."""


@dataclass(frozen=True)
class Quorum:
    """A sum is only opened if `least` of these learners have contributed."""

    among: Set[str]
    least: int


NO_QUORUM = Quorum(frozenset(), 0)


def _grace_seconds(plan: Plan, eligible: Set[str] | None, joined: Set[str], present: Set[str]) -> float:
    """Return how long to wait for further learners once enough are present. If `eligible` is None, all may answer."""
    expected = plan.expected_learners if eligible is None else len(eligible)
    seconds = plan.gather_grace if len(present) < expected else 0.0
    still_reading = joined - present
    if still_reading:
        return max(seconds, plan.round_deadline)
    return seconds


@dataclass(eq=False)
class SumRounds:
    """Computes a federation's sums one at a time. Only the contributors of one sum take part in the next."""

    plan: Callable[[], Plan]
    waits_if_absent: Callable[[str], bool]
    """Whether only the spec's `termination` limits the wait for a learner."""

    joined: Callable[[], Set[str]]
    """The learners that train and have a lease. Without a stream, they are still reading their data."""

    save: Callable[[str, StoredSum], Awaitable[None]]
    log: ContextLogger
    streams: SumStreams
    sums: dict[str, StoredSum] = field(default_factory=dict)
    """The known sums by question, oldest first."""

    looks_ahead: bool = False
    """Whether each masked sum exchanges the keys of the following one, which needs the same contributors."""

    simulated: Callable[[str, Shape], Awaitable[tuple[Set[str], Summands]]] | None = None
    """Returns the contributors and the total of a question in a simulation, whose clients have no streams."""

    _prepared: Exchange | None = None
    _missing: Set[str] = frozenset()
    """The earlier contributors that the next sum is waiting for."""

    @property
    def present(self) -> Set[str]:
        return self.joined() & self.streams.open.keys()

    @property
    def awaited(self) -> tuple[str, ...]:
        """The absent sites without which the next sum cannot begin."""
        return tuple(by_number(filter(self.waits_if_absent, self._missing)))

    @property
    def _unjoined_sites(self) -> Set[str]:
        """The sites that the first sum waits for although there are enough learners, as training does."""
        plan = self.plan()
        if self.sums or not plan.starts_with_all_sites:
            return frozenset()
        return plan.unjoined_sites(self.joined())

    async def total(
        self,
        question: str,
        shape: Shape,
        quorum: Quorum = NO_QUORUM,
        on_answer: Callable[[str, Summands], object] = lambda *_: None,
    ) -> Summands:
        """Return the sum of the learners' answers to a question. A failed attempt is repeated.

        `on_answer` is called with each learner's values, unless masks hide them or the sum was already stored.

        Raises SumError if all attempts fail, and StateError.
        """
        if (stored := self.sums.get(question)) is not None and stored.total is not None:
            return Summands.from_bytes(stored.total, shape)
        if self.simulated is not None:
            contributors, total = await self.simulated(question, shape)
            await self._store_sum(question, StoredSum(frozenset(contributors), total.words().tobytes()))
            return total

        for attempt_number in range(1, MAX_ATTEMPTS + 1):
            learners = await self._gather(question, quorum.least)
            attempt = self._create_attempt(learners, question, shape)
            attempt.on_answer = on_answer
            if self.plan().waits_for_work:
                needs_all = self.plan().starts_with_all_sites
                attempt.needed = len(learners) if needs_all else self._needed_contributors(question, quorum.least)
            try:
                return await self._complete(attempt, question, quorum, patient=attempt_number <= PATIENT_ATTEMPTS)
            except ValueError as error:
                problems = (f"{learner}: {attempt.problems[learner]}" for learner in by_number(attempt.problems))
                why = "; ".join([str(error), *shortened(problems, 5)])
                self.log.warning("attempt %d at a query has failed: %s", attempt_number, why)
        raise SumError(f"{why} (tried {MAX_ATTEMPTS} times)")

    async def wait_for_contributors(self, question: str) -> Set[str]:
        """Wait until the contributors of a stored total are connected, and return them.

        Raises SumError if they stay away.
        """
        return await self._gather(question, 0)

    def _create_attempt(self, learners: Set[str], question: str, shape: Shape) -> ClearAttempt:
        plan = self.plan()
        if plan.min_contributors is None:
            return ClearAttempt(self.streams, learners, question, shape, plan.round_deadline)
        attempt = MaskedAttempt(
            self.streams,
            learners,
            question,
            shape,
            seconds=plan.round_deadline,
            min_contributors=plan.min_contributors,
            prepared=self._prepared,
            looks_ahead=self.looks_ahead,
        )
        self._prepared = attempt.following
        return attempt

    async def _complete(self, attempt: ClearAttempt, question: str, quorum: Quorum, *, patient: bool) -> Summands:
        """Run an attempt, store its total, and return it.

        Raises SumError if too few learners have contributed or, with `patient`, if one has lost its connection.
        """
        contributors = frozenset(await attempt.collect())
        needed = self._needed_contributors(question, quorum.least)
        if len(contributors) < needed:
            raise SumError(f"{len(contributors)} learners have contributed, and {needed} are needed")
        if len(contributors & quorum.among) < quorum.least:
            raise SumError(f"fewer than {quorum.least} of the learners whose columns were counted have contributed")
        if patient and attempt.lost_a_connection:
            raise SumError("a learner was lost")

        # The contributors are stored before masks are removed, so that a repeated sum has the same ones.
        if isinstance(attempt, MaskedAttempt):
            await self._store_sum(question, StoredSum(contributors))
        total = await attempt.open()
        await self._store_sum(question, StoredSum(contributors, total.words().tobytes()))
        return total

    async def _store_sum(self, question: str, stored: StoredSum) -> None:
        await self.save(question, stored)
        self.sums[question] = stored

    def _eligible(self, question: str) -> Set[str] | None:
        """Return the learners that may answer a question, or None if any learner may.

        These are the contributors of an earlier sum for the same question, or else those of the latest sum.
        """
        latest_sum = next(reversed(self.sums.values()), None)
        earlier_sum = self.sums.get(question) or latest_sum
        return None if earlier_sum is None else earlier_sum.contributors

    def _needed_contributors(self, question: str, least: int) -> int:
        """Return how many learners must contribute to a sum. A repeated sum needs all of its earlier contributors.

        `least` is the quorum's minimum, which applies from the second question on.
        """
        if question in self.sums:
            return len(self.sums[question].contributors)
        eligible = self._eligible(question)
        needed = self.plan().min_learners
        if eligible is None:
            return needed
        return max(least, min(needed, len(eligible)))

    async def _gather(self, question: str, least: int) -> Set[str]:
        """Wait until enough learners are connected for a sum, and return them.

        The other learners then get some more time, and those that are still reading their data get a round's deadline.
        Raises SumError if earlier contributors that are needed do not return.
        """
        eligible = self._eligible(question)
        began_at = monotonic()
        enough_since: float | None = None
        while True:
            plan = self.plan()
            now = monotonic()
            joined = self.joined()
            present = self.present
            if eligible is not None:
                joined = joined & eligible
                present = present & eligible
            self._missing = frozenset()

            waits_for_loading = plan.waits_for_work and self.streams.is_anybody_loading(joined - present)
            if waits_for_loading:
                began_at = now

            is_late = now - began_at > MAX_ATTEMPTS * plan.round_deadline
            has_enough = len(present) >= self._needed_contributors(question, least) and not self._unjoined_sites
            if has_enough:
                if enough_since is None:
                    enough_since = now
                is_grace_over = now - enough_since >= _grace_seconds(plan, eligible, joined, present)
                if is_grace_over and not (waits_for_loading and plan.starts_with_all_sites):
                    return present
            elif eligible is not None and is_late and not all(map(self.waits_if_absent, eligible - present)):
                missing = ", ".join(by_number(eligible - present))
                raise SumError(f"learners that answered an earlier query have not returned: {missing}")
            else:
                enough_since = None
                if eligible is not None:
                    self._missing = eligible - present

            waits_for_first_sites = eligible is None and not has_enough and plan.external_groups
            with suppress(TimeoutError):
                async with asyncio.timeout(_SITES_POLL_SECONDS if waits_for_first_sites else _POLL_SECONDS):
                    await self.streams.changed()
