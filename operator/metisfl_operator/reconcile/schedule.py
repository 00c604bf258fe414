"""Decides when a federation needs its next pass if no event causes one. Pure."""

import random

from metisfl_operator.reconcile.earlier_model import needs_earlier_model
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

STARTING_SECONDS = 0.2
"""The interval while a new controller is ready and its Service does not reach it. Learners cannot enrol until then."""
ACTIVE_SECONDS = 5.0
"""The interval while pods run or stop, because progress inside of a controller causes no event."""
QUIET_SECONDS = 60.0
"""The interval for a controller that serves results, and for a problem with an object that is not watched."""
IDLE_SECONDS = 36_000.0

_HOLDS_QUOTA = (Reason.ADMITTED, Reason.RELEASING_QUOTA, Reason.REQUEUING)


def next_pass_seconds(situation: Situation) -> float:
    """Return the seconds until the next pass, which are few while anything runs or stops, and many when it is idle."""
    observed = situation.observed
    queue_reason = situation.queued.reason if situation.queued else None
    if situation.stage.learners_run or queue_reason in _HOLDS_QUOTA or not situation.workload_is_settled:
        return ACTIVE_SECONDS
    if situation.stage is Lifecycle.FINISHED:
        return ACTIVE_SECONDS if observed.no_answer else QUIET_SECONDS
    if observed.pods or observed.pods_below:
        return ACTIVE_SECONDS
    if situation.refused or queue_reason == Reason.QUEUE_UNUSABLE:
        return QUIET_SECONDS
    if situation.stage is Lifecycle.QUEUED and needs_earlier_model(situation):
        # The passes renew the request for the earlier controller. Without it, the federation would leave the queue.
        return QUIET_SECONDS

    # A certificate is renewed in the last third of its lifetime, in which there are then at least two passes.
    tls = situation.federation.spec.security.tls
    longest_seconds = min(IDLE_SECONDS, tls.certificate_seconds / 6, tls.bootstrap_seconds / 6)
    # Spread the passes over time. Otherwise, all idle federations would be reconciled together, as at the operator's
    # start.
    return longest_seconds * random.Random(situation.owner.uid).uniform(0.5, 1)
