"""Loads the state of an earlier controller, from which the state machine continues."""

from __future__ import annotations

from metisfl.spec.protocol import ProtocolSpec, ProtocolType
from metisfl_controller.conductor.summation.masked import stored_progress
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.committed import CommittedState


async def load(committed: CommittedState, protocol: ProtocolSpec) -> Resumed:
    """Read the stored state into `committed`. Raises StateError."""
    snapshot = await committed.load()
    version = snapshot.latest.version if snapshot.latest else None
    return Resumed(
        version=version,
        started_at=snapshot.started_at,
        active_seconds=await committed.in_store(committed.store.history.active_seconds),
        ended=snapshot.outcome is not None,
        observed=committed.observed,
        learners=committed.learners,
        summation=None if snapshot.outcome else await stored_progress(committed),
        counted=await _counted(committed, protocol, version),
    )


async def _counted(committed: CommittedState, protocol: ProtocolSpec, version: int | None) -> frozenset[TaskId]:
    """Tasks whose results are in the versions up to this one, and which a learner may still hold."""
    if protocol.type is not ProtocolType.ASYNCHRONOUS or version is None:
        return frozenset()
    limit = protocol.asynchronous_or_default.max_staleness
    since = 0 if limit is None else version - limit
    ids = await committed.in_store(lambda: committed.store.history.tasks_after(since))
    return frozenset(map(TaskId.parse, ids))
