"""Passes the warnings of an aggregator's group on to its parent."""

from __future__ import annotations

from collections.abc import Iterable

from metisfl.api import WarningDocument
from metisfl.federation.names import WHOLE_GROUP
from metisfl_learner.warnings.harmless_warnings import ABOUT_VALUES
from metisfl_learner.warnings.pending_warnings import PendingWarnings


def forward_warnings(of_group: Iterable[WarningDocument], pending: PendingWarnings) -> None:
    """Add new and changed entries of the group's list to the aggregator's warnings, and withdraw removed ones.

    In a private study, members send only harmless warnings, unless the group still has the terms of another federation.
    Built-in reasons are checked again, because the list can have entries from earlier terms or from earlier releases.
    """
    has_same_terms = "GroupOutdated" not in pending.messages
    forwarded = {(each.reason, each.member): each for each in pending.latest if each.member and not each.withdrawn}
    for warning in of_group:
        member = warning.learner or WHOLE_GROUP
        before = forwarded.pop((warning.reason, member), None)
        if before is None or (before.message, before.rounds) != (warning.message, warning.rounds):
            harmless = has_same_terms and warning.reason not in ABOUT_VALUES
            pending.add(warning.reason, warning.message, harmless=harmless, member=member, rounds=warning.rounds)
    for reason, member in forwarded:
        pending.add(reason, "", harmless=True, member=member, withdrawn=True)
