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
"""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

MIN_ROUNDS = 1e-3
"""The fewest rounds that an update stands for, so that its step is large enough to change a float32 model."""


class _Member(NamedTuple):
    weight: float
    """The weight of the learner's update; 0 while it is unknown."""

    clock: float
    """The clock at its latest update, or when it became a member."""

    since: float
    """The time of that event, in seconds."""

    has_delivered: bool


class Balance:
    """Chooses the step size of each update, so that fast learners do not outweigh slow ones.

    Its members are the learners whose next update is expected. It keeps running sums, so that no call has to loop over
    all of them.
    """

    def __init__(self) -> None:
        self._clock = 0.0
        self._members: OrderedDict[str, _Member] = OrderedDict()
        """The members by name, ordered by `since`."""
        self._known_count = 0
        """The number of members whose weight is known."""
        self._sum_of_weights = 0.0
        self._sum_of_squared_weights = 0.0
        self._sum_of_weighted_clocks = 0.0

    def expect(self, learner: str, weight: float, now: float) -> None:
        """Reserve a share for a learner, unless it has one. `weight`: that of its next update, or 0 if unknown."""
        if learner not in self._members:
            self._add(learner, _Member(weight, self._clock, now, has_delivered=False))

    def release(self, learner: str) -> None:
        """Give a learner's share to the others, because its update may never come."""
        if learner in self._members:
            self._update_sums(self._members.pop(learner), -1)

    def release_silent(self, since: float) -> None:
        """Release the members that have sent no update since this time."""
        while self._members:
            learner, member = next(iter(self._members.items()))
            if member.since >= since:
                return
            self.release(learner)

    def step(self, learner: str, weight: float, now: float) -> float:
        """Record that an update has arrived, and return its step size, which is above 0 and at most 1.

        The step size is the learner's share of all weights, times the rounds since its previous update. `weight` must
        be positive.
        """
        member = self._members.get(learner)
        # A first update counts as one round: devices that connect for a single update take part equally often, however
        # long their training takes.
        rounds = 1.0
        if member is not None and member.has_delivered:
            self._advance_clock()
            rounds = max(MIN_ROUNDS, self._clock - member.clock)

        self.release(learner)
        self._add(learner, _Member(weight, self._clock, now, has_delivered=True))
        # Members with an unknown weight are assumed to have the mean of the others.
        total_weight = self._sum_of_weights * len(self._members) / self._known_count
        if member is None:
            self.release(learner)  # Its update was not expected, so it is a member only for this step.
        return min(1.0, rounds * weight / total_weight)

    def _advance_clock(self) -> None:
        """Set the clock so that the members' weighted mean lag behind it is (1 + Σ p_k²) / 2.

        p_k is the share of member k in all weights. The module's docstring explains this constant.
        """
        mean_clock = self._sum_of_weighted_clocks / self._sum_of_weights
        squared_shares = self._sum_of_squared_weights / self._sum_of_weights**2
        self._clock = mean_clock + (1 + squared_shares) / 2

    def _add(self, learner: str, member: _Member) -> None:
        self._members[learner] = member
        self._update_sums(member, 1)

    def _update_sums(self, member: _Member, sign: int) -> None:
        """Add a member to the running sums (`sign` 1), or take it out (-1). An unknown weight is not counted."""
        if member.weight:
            self._known_count += sign
            self._sum_of_weights += sign * member.weight
            self._sum_of_squared_weights += sign * member.weight**2
            self._sum_of_weighted_clocks += sign * member.weight * member.clock
