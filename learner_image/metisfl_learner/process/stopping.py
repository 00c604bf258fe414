"""Saves the state that a learner holds in memory, before its process ends."""

from pathlib import Path

from metisfl.logs import ContextLogger
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.session.task_runner import becomes_free, marked_as_finishing
from metisfl_learner.user_code.worker import Worker


async def finish_writes(writes: PendingWrites, worker: Worker, state_dir: Path | None, log: ContextLogger) -> None:
    """Write what is only in memory, once a cancelled task has returned. A task that does not return is given up."""
    if not writes.has_unsaved:
        return
    log.info("saving the optimizer state")
    with marked_as_finishing(state_dir):
        if await becomes_free(worker, writes):
            await worker.run(writes.finish)
        else:
            log.warning("the optimizer state is not saved, because the learner's code is still running")
