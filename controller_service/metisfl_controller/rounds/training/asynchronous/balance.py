"""Step sizes with which a learner's influence follows its weight, however often it sends an update. Pure.

A round of Synchronous adds p_k · Δ_k to the model for each learner k, where Δ_k is its change and p_k its share of all
weights. Without rounds, a clock counts how many such rounds the training is worth so far. An update makes up for the
rounds since its learner's previous update, so that the steps of every learner add up to p_k times the clock:

    x ← x + p_k · (clock − clock_k) · Δ_k

The clock is always as far as keeps the rounds that the learners still have to make up for at a constant mean:

    Σ_k p_k · (clock − clock_k) = (1 + Σ_k p_k²) / 2

With this constant, equally fast learners take steps of exactly p_k. No step exceeds 1, because the steps of fast
learners shrink while a slow learner's update is outstanding. FedRec has the same effect, but it stores every learner's
model, and a learner that has left holds its mean back for ever.

Training for a tiny step is wasted, so a learner that is ahead is *resting* until the clock has advanced. Somebody
always trains: the mean above is more than 1/2, so the learner that is furthest behind is never resting.
"""

import heapq
import math
from collections import OrderedDict
from collections.abc import Set
from itertools import takewhile
from typing import NamedTuple

MIN_ROUNDS = 1e-3
"""The fewest rounds that an update stands for, so that its step is large enough to change a float32 model."""

WORTHWHILE_ROUNDS = 0.25
"""A learner is resting until its next update is expected to stand for this many rounds. It must be at most 1/2."""


class _Member(NamedTuple):
    weight: float
    """The weight of the learner's update; 0 while it is unknown."""

    clock: float
    """The clock at its latest update, or when it became a member."""

    has_delivered: bool


class _Steps(NamedTuple):
    """The sum of the step sizes so far, and the sum of their squares."""

    total: float = 0.0
    squares: float = 0.0

    def with_step(self, step: float) -> _Steps:
        return _Steps(self.total + step, self.squares + step**2)

    def likely_again(self, earlier: _Steps) -> float:
        """Return how far the clock is likely to advance in another period like that since `earlier`.

        This is the sum of the steps in that period, less its standard deviation. Many small steps are likely to come
        again, but a single large one from a slow learner is not.
        """
        deviation = math.sqrt(self.squares - earlier.squares)
        return max(0.0, self.total - earlier.total - deviation)


class _Work(NamedTuple):
    """When a member has begun to work on its next update, in seconds and in steps."""

    since: float
    steps: _Steps


class Balance:
    """Chooses the step size of each update, so that fast learners do not outweigh slow ones.

    Its members are the learners whose next update is expected. It keeps running sums, so that no call has to loop over
    all of them.
    """

    def __init__(self) -> None:
        self._clock = 0.0
        self._members: dict[str, _Member] = {}
        self._working: OrderedDict[str, _Work] = OrderedDict()
        """The members that are not resting, ordered by `since`."""
        self._due: dict[str, float] = {}
        """The clock at which each resting member gets its next task."""
        self._due_order: list[tuple[float, str]] = []
        """A heap of the entries of `_due`. It may also contain former entries."""
        self._steps = _Steps()
        self._known_count = 0
        """The number of members whose weight is known."""
        self._sum_of_weights = 0.0
        self._sum_of_squared_weights = 0.0
        self._sum_of_weighted_clocks = 0.0

    def expect(self, learner: str, weight: float, now: float) -> None:
        """Reserve a share for a learner, unless it has one. `weight`: that of its next update, or 0 if unknown."""
        if learner not in self._members:
            self._add(learner, _Member(weight, self._clock, has_delivered=False), now)

    def release(self, learner: str) -> None:
        """Give a learner's share to the others, because its update may never come."""
        if learner in self._members:
            self._update_sums(self._members.pop(learner), -1)
            self._working.pop(learner, None)
            self._due.pop(learner, None)

    def without_result(self, since: float) -> list[str]:
        """Return the members that have been working without a result since this time."""
        return list(takewhile(lambda learner: self._working[learner].since < since, self._working))

    def keep_waiting(self, learner: str, now: float) -> None:
        """Count a working member's time without a result from `now`."""
        self._working[learner] = self._working.pop(learner)._replace(since=now)

    def step(self, learner: str, weight: float, now: float, *, may_rest: bool = False) -> float:
        """Record that an update has arrived, and return its step size, which is above 0 and at most 1.

        The step size is the learner's share of all weights, times the rounds since its previous update. `weight` must
        be positive. With `may_rest`, a learner that is ahead is then resting until `resume` returns it.
        """
        member = self._members.get(learner)
        work = self._working.get(learner, _Work(now, self._steps))
        likely_rounds = self._steps.likely_again(work.steps)
        # A first update counts as one round: devices that connect for a single update take part equally often, however
        # long their training takes.
        rounds = 1.0
        if member is not None and member.has_delivered:
            rounds = self._catch_up(member)

        self.release(learner)
        self._add(learner, _Member(weight, self._clock, has_delivered=True), now)
        # Members with an unknown weight are assumed to have the mean of the others.
        total_weight = self._sum_of_weights * len(self._members) / self._known_count
        step = min(1.0, rounds * weight / total_weight)
        self._steps = self._steps.with_step(step)
        self._begin_work(learner, now)

        if member is None:
            self.release(learner)  # Its update was not expected, so it is a member only for this step.
        elif may_rest:
            self._hold_after_update(learner, likely_rounds)
        return step

    @property
    def resting(self) -> Set[str]:
        """The learners that have to wait for others before they train again."""
        return self._due.keys()

    def resume(self, now: float) -> list[str]:
        """Stop holding the learners whose next update is now worth its training, and return them."""
        resumed = []
        while self._due and self._due_order[0][0] <= self._current_clock():
            due, learner = heapq.heappop(self._due_order)
            if self._due.get(learner) == due:
                del self._due[learner]
                self._begin_work(learner, now)
                resumed.append(learner)
        return resumed

    def _catch_up(self, member: _Member) -> float:
        """Advance the clock, and return the number of rounds that a member's update stands for."""
        self._clock = self._current_clock()
        return max(MIN_ROUNDS, self._clock - member.clock)

    def _hold_after_update(self, learner: str, likely_rounds: float) -> None:
        """Hold a learner if its next update would hardly count. `likely_rounds` will pass while it trains."""
        due = self._clock + WORTHWHILE_ROUNDS - likely_rounds
        if due > self._current_clock():
            self._hold(learner, due)

    def _hold(self, learner: str, due: float) -> None:
        del self._working[learner]
        self._due[learner] = due
        heapq.heappush(self._due_order, (due, learner))

    def _begin_work(self, learner: str, now: float) -> None:
        self._working[learner] = _Work(now, self._steps)

    def _current_clock(self) -> float:
        """Return the clock behind which the members' weighted mean lag is (1 + Σ p_k²) / 2.

        p_k is the share of member k in all weights. The module's docstring explains this constant.
        """
        mean_clock = self._sum_of_weighted_clocks / self._sum_of_weights
        squared_shares = self._sum_of_squared_weights / self._sum_of_weights**2
        return mean_clock + (1 + squared_shares) / 2

    def _add(self, learner: str, member: _Member, now: float) -> None:
        self._members[learner] = member
        self._begin_work(learner, now)
        self._update_sums(member, 1)

    def _update_sums(self, member: _Member, sign: int) -> None:
        """Add a member to the running sums (`sign` 1), or take it out (-1). An unknown weight is not counted."""
        if member.weight:
            self._known_count += sign
            self._sum_of_weights += sign * member.weight
            self._sum_of_squared_weights += sign * member.weight**2
            self._sum_of_weighted_clocks += sign * member.weight * member.clock


class EqualTurns(Balance):
    """Balances learners that pay for each training from a privacy budget.

    The run ends when the first budget is spent, so no update may stand for less than a round. Each learner therefore
    trains once in a *turn*, and the clock counts the turns. A turn waits only for the members with which it began, so
    that new learners cannot prolong it.
    """

    def __init__(self) -> None:
        super().__init__()
        self._awaited: set[str] = set()
        self._delivered: set[str] = set()
        """The learners that have had this turn, including those that have been released since."""

    def expect(self, learner: str, weight: float, now: float) -> None:
        if learner in self._members:
            return
        super().expect(learner, weight, now)
        if learner in self._delivered:
            self._hold(learner, self._clock + 1)
        elif not self._delivered:
            self._awaited.add(learner)

    def release(self, learner: str) -> None:
        super().release(learner)
        self._awaited.discard(learner)

    def resume(self, now: float) -> list[str]:
        if self._delivered and not self._awaited:
            self._clock += 1
            self._awaited = set(self._members)
            self._delivered.clear()
        return super().resume(now)

    def _catch_up(self, member: _Member) -> float:
        return 1.0

    def _hold_after_update(self, learner: str, likely_rounds: float) -> None:
        self._delivered.add(learner)
        self._hold(learner, self._clock + 1)

    def _current_clock(self) -> float:
        return self._clock
