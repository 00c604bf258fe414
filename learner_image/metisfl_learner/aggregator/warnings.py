"""Passes the warnings of an aggregator's group on to its parent."""

from __future__ import annotations

from collections.abc import Iterable

from metisfl.api import WarningDocument
from metisfl_learner.pending_warnings import PendingWarnings

WHOLE_GROUP = "group"
"""Stands for the member in warnings that are not about a single learner."""


def forward_warnings(of_group: Iterable[WarningDocument], pending: PendingWarnings) -> None:
    """Add new and changed entries of the group's list to the aggregator's warnings, and withdraw removed ones.

    The members of a group have the same terms, so in a private study they have only sent harmless warnings.
    """
    forwarded = {(each.reason, each.member): each for each in pending.latest if each.member and not each.withdrawn}
    for warning in of_group:
        member = warning.learner or WHOLE_GROUP
        before = forwarded.pop((warning.reason, member), None)
        if before is None or (before.message, before.rounds) != (warning.message, warning.rounds):
            pending.add(warning.reason, warning.message, harmless=True, member=member, rounds=warning.rounds)
    for reason, member in forwarded:
        pending.add(reason, "", harmless=True, member=member, withdrawn=True)
