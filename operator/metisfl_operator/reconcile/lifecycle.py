"""Determines which pods a federation should have."""

from datetime import datetime, timedelta
from enum import Enum

from metisfl.api import FederationDocument
from metisfl.spec import Federation
from metisfl.spec.status import FederationStatus
from metisfl_operator.reconcile.ending import outcome_of


class Lifecycle(Enum):
    """The stage of a federation, which determines its pods.

    RUNNING has the controller and the learners, and FINISHED only the controller. All others have no pods, and keep
    the volume. NOT_STARTED means that spec.startDeadlineSeconds has passed. For STATE_LOST, see `lost_state`.
    """

    RUNNING = "running"
    SUSPENDED = "suspended"
    QUEUED = "queued"
    NOT_STARTED = "not started"
    FINISHED = "finished"
    EXPIRED = "expired"
    STATE_LOST = "state lost"

    @property
    def controller_replicas(self) -> int:
        return 1 if self in (Lifecycle.RUNNING, Lifecycle.FINISHED) else 0

    @property
    def suspends_groups(self) -> bool:
        """Whether the federations behind aggregators must stop, although neither the spec nor an end tells them to."""
        return self in (Lifecycle.QUEUED, Lifecycle.NOT_STARTED, Lifecycle.STATE_LOST)

    @property
    def learners_run(self) -> bool:
        return self is Lifecycle.RUNNING


def lifecycle(
    federation: Federation, document: FederationDocument | None, previous: FederationStatus, now: datetime
) -> Lifecycle:
    """Return the stage that follows from the controller's status or, without one, from its last report on this spec."""
    if federation.spec.suspend:
        return Lifecycle.SUSPENDED
    if document is not None:
        if not document.state.final:
            return Lifecycle.RUNNING
        return Lifecycle.EXPIRED if _expired(federation, document.completion_time, now) else Lifecycle.FINISHED
    outcome = outcome_of(previous)
    if outcome is None:
        return Lifecycle.RUNNING
    if outcome.observed_generation != federation.metadata.generation:
        # The spec has changed since then, so only the controller knows whether there is more to do.
        return Lifecycle.FINISHED
    return Lifecycle.EXPIRED if _expired(federation, previous.completion_time, now) else Lifecycle.FINISHED


def with_default_ttl(federation: Federation, seconds: int | None) -> Federation:
    """The federation with this `ttlSecondsAfterFinished`, unless it has its own."""
    if seconds is None or federation.spec.ttl_seconds_after_finished is not None:
        return federation
    spec = federation.spec.model_copy(update={"ttl_seconds_after_finished": seconds})
    return federation.model_copy(update={"spec": spec})


def _expired(federation: Federation, ended: datetime | None, now: datetime) -> bool:
    """Return whether `ttlSecondsAfterFinished` has passed since the run ended."""
    ttl = federation.spec.ttl_seconds_after_finished
    return ttl is not None and ended is not None and now >= ended + timedelta(seconds=ttl)
