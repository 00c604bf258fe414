"""Passes the warnings of an aggregator's group on to its parent."""

from collections.abc import Iterable

from metisfl.api import WarningDocument
from metisfl.federation.names import WHOLE_GROUP
from metisfl_learner.warnings.harmless_warnings import ABOUT_VALUES, ABOUT_VALUES_IN_STORED_LISTS
from metisfl_learner.warnings.pending_warnings import PendingWarnings


def forward_warnings(of_group: Iterable[WarningDocument], pending: PendingWarnings) -> None:
    """Copy new and changed warnings of the group to the aggregator's own, and withdraw those that the group has
    removed.

    A private study lets only harmless warnings leave a site. The group's learners have already applied that rule.
    Built-in reasons are checked again, because the list can have entries from earlier terms or from earlier releases.
    """
    forwarded = {(own.reason, own.member): own for own in pending.latest if own.member and not own.withdrawn}

    for warning in of_group:
        member = warning.learner or WHOLE_GROUP
        previous = forwarded.pop((warning.reason, member), None)
        if previous is None or (previous.message, previous.rounds) != (warning.message, warning.rounds):
            harmless = warning.reason not in ABOUT_VALUES | ABOUT_VALUES_IN_STORED_LISTS
            pending.add(warning.reason, warning.message, harmless=harmless, member=member, rounds=warning.rounds)

    # The entries that remain are warnings that the group no longer has.
    for reason, member in forwarded:
        pending.add(reason, "", harmless=True, member=member, withdrawn=True)
