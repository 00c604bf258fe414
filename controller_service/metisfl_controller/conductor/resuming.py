"""Loads the state of an earlier controller, from which the state machine continues."""

from metisfl.spec.protocol import ProtocolSpec, ProtocolType
from metisfl_controller.conductor.summation.masked import stored_progress
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.store_thread import StoreThread


async def load(committed: CommittedState, protocol: ProtocolSpec) -> Resumed:
    """Read the stored state into `committed`, and return what the state machine continues from. Raises StateError."""
    snapshot = await committed.load()
    store_thread = committed.store_thread
    version = snapshot.latest.version if snapshot.latest else None
    return Resumed(
        version=version,
        started_at=snapshot.started_at,
        active_seconds=await store_thread.read(HistoryReader.active_seconds),
        ended=snapshot.outcome is not None,
        observed=committed.evaluations.observed,
        learners=committed.membership.histories,
        summation=None if snapshot.outcome else await stored_progress(store_thread),
        counted=await _counted_tasks(store_thread, protocol, version),
        stage=committed.found.stage,
    )


async def _counted_tasks(store_thread: StoreThread, protocol: ProtocolSpec, version: int | None) -> frozenset[TaskId]:
    """Return the tasks whose results are already in a version up to `version`, and which a learner may offer again.

    The result is empty unless the protocol is Asynchronous.
    """
    if protocol.type is not ProtocolType.ASYNCHRONOUS or version is None:
        return frozenset()
    max_staleness = protocol.asynchronous_or_default.max_staleness
    after_version = 0 if max_staleness is None else version - max_staleness
    task_ids = await store_thread.read(lambda history: history.tasks_after(after_version))
    return frozenset(map(TaskId.parse, task_ids))
