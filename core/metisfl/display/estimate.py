"""Estimates how long a federation will still take. Pure."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import pairwise

from metisfl.api import FederationDocument, FederationState, RoundDocument
from metisfl.api.reasons import RunReason
from metisfl.spec.protocol import ProtocolType

_RECENT_ROUNDS = 10

_OVERDUE_FACTOR = 3
_OVERDUE_MARGIN = timedelta(seconds=5)
"""A round is overdue if it takes longer than _OVERDUE_FACTOR usual rounds plus this margin."""


def time_left(
    document: FederationDocument, rounds: Sequence[RoundDocument], max_seconds: int | None, now: datetime
) -> timedelta | None:
    """Estimate how long the federation will still run. Returns None if that is unknown.

    This is the time for the remaining rounds at the pace of the latest ones, or the rest of the time limit if that is
    less. The pace does not apply while the federation waits for learners, is paused, a round is overdue, or a
    learner's work takes much longer. A target metric may end the federation earlier.
    """
    is_waiting = document.state is FederationState.WAITING_FOR_LEARNERS or document.reason == RunReason.PAUSED
    bounds = []
    recent = rounds[-_RECENT_ROUNDS:]
    is_progressing = bool(recent) and not is_waiting
    # The rounds' times may be kept secret, and then give no pace.
    if is_progressing and document.max_rounds and recent[-1].ended_at > recent[0].started_at:
        # Without rounds, a long wait for the slowest learner recurs every few versions.
        pace = _pace(recent, with_overdue=document.protocol == ProtocolType.ASYNCHRONOUS)
        since_last_round = now - recent[-1].ended_at
        in_current_round = since_last_round if document.round else timedelta()
        rounds_left = document.max_rounds - document.committed_rounds
        if max(since_last_round, _longest_work(document)) <= _overdue_after(pace):
            time_for_rounds = pace * rounds_left - min(in_current_round, pace)
            bounds.append(max(time_for_rounds, timedelta()))

    if max_seconds is not None and document.start_time is not None:
        deadline = document.start_time + timedelta(seconds=max_seconds)
        bounds.append(max(deadline - now, timedelta()))
    return min(bounds, default=None)


def _longest_work(document: FederationDocument) -> timedelta:
    """Return the longest time that a learner's work still needs or, if that is unknown, has taken."""
    works = [learner.work for learner in document.learners if learner.work]
    return timedelta(seconds=max((work.seconds_left or work.seconds for work in works), default=0))


def _pace(rounds: Sequence[RoundDocument], *, with_overdue: bool) -> timedelta:
    """Return the mean time between the ends of rounds. Overdue ones, as in a site's pause, count `with_overdue`."""
    ends = [rounds[0].started_at, *(round_.ended_at for round_ in rounds)]
    durations = [later - earlier for earlier, later in pairwise(ends)]
    median = sorted(durations)[(len(durations) - 1) // 2]
    usual_durations = [span for span in durations if with_overdue or span <= _overdue_after(median)]
    return sum(usual_durations, timedelta()) / len(usual_durations)


def _overdue_after(pace: timedelta) -> timedelta:
    """Return the duration after which a round is overdue, if rounds usually take `pace`."""
    return _OVERDUE_FACTOR * pace + _OVERDUE_MARGIN
