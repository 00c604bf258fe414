"""Estimates how long a federation will still take. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import pairwise

from metisfl.api import FederationDocument, FederationState, RoundDocument
from metisfl.api.reasons import RunReason

_RECENT_ROUNDS = 10

_OVERDUE_FACTOR = 3
_OVERDUE_MARGIN = timedelta(seconds=5)
"""A round is overdue if it takes longer than _OVERDUE_FACTOR usual rounds plus this margin."""


def time_left(
    document: FederationDocument, rounds: Sequence[RoundDocument], max_seconds: int | None, now: datetime
) -> timedelta | None:
    """Estimate how long the federation will still run. Returns None if that is unknown.

    This is the time for the remaining rounds at the pace of the latest ones, or the rest of the time limit if that is
    less. The pace does not apply while the federation waits for learners, is paused, or a round is overdue. A target
    metric may end the federation earlier.
    """
    is_waiting = document.state is FederationState.WAITING_FOR_LEARNERS or document.reason == RunReason.PAUSED
    bounds = []
    recent = rounds[-_RECENT_ROUNDS:]
    is_progressing = bool(recent) and not is_waiting
    # The rounds' times may be kept secret, and then give no pace.
    if is_progressing and document.max_rounds and recent[-1].ended_at > recent[0].started_at:
        pace = _pace(recent)
        since_last_round = now - recent[-1].ended_at
        in_current_round = since_last_round if document.round else timedelta()
        rounds_left = document.max_rounds - document.committed_rounds
        if since_last_round <= _overdue_after(pace):
            time_for_rounds = pace * rounds_left - min(in_current_round, pace)
            bounds.append(max(time_for_rounds, timedelta()))

    if max_seconds is not None and document.start_time is not None:
        deadline = document.start_time + timedelta(seconds=max_seconds)
        bounds.append(max(deadline - now, timedelta()))
    return min(bounds, default=None)


def _pace(rounds: Sequence[RoundDocument]) -> timedelta:
    """Return the mean time between the ends of rounds, without those that were overdue, as when a site pauses."""
    ends = [rounds[0].started_at, *(round_.ended_at for round_ in rounds)]
    durations = [later - earlier for earlier, later in pairwise(ends)]
    median = sorted(durations)[(len(durations) - 1) // 2]
    usual_durations = [span for span in durations if span <= _overdue_after(median)]
    return sum(usual_durations, timedelta()) / len(usual_durations)


def _overdue_after(pace: timedelta) -> timedelta:
    """Return the duration after which a round is overdue, if rounds usually take `pace`."""
    return _OVERDUE_FACTOR * pace + _OVERDUE_MARGIN
