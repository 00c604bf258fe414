"""Gives the learner's code one more attempt if it has crashed, so that a single crash does not change the model.

The learner does this within its task. Nothing of the first attempt has left the site, so it works with every protocol,
keeps the task's masks, and does not count against the limits of a policy.
"""

import gc
import traceback
from collections.abc import Callable

import xxhash

from metisfl.exits import ConfidentialError
from metisfl.wire.layout import Buffer
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.learner import Progress
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.user_code.checks import RaisedError


def with_second_attempt[T](
    work: Callable[[], T],
    prepared: PreparedLearner,
    model: Buffer,
    progress: Progress,
    preceding: Callable[[], object] | None = None,
) -> T:
    """Call `work`, which trains or evaluates `model`, and call it again if it raises RaisedError.

    `preceding` repeats what the task did before `work`, because the second attempt may rely on its effects. This
    function must not be used for work that spends a privacy budget.
    """
    if prepared.learner.framework == AGGREGATOR:
        # The group's learners have had their own attempts, and a second masked sum could reveal one of their updates.
        return work()

    context = prepared.context
    checksum = None if prepared.learner._only_reads_weights else xxhash.xxh3_64_intdigest(model.data)
    try:
        return work()
    except RaisedError as error:
        if progress.cancelled or _is_refusal(error.origin):
            raise
        # A framework can train in the memory that it is given. The model to start from is then gone.
        if checksum is not None and xxhash.xxh3_64_intdigest(model.data) != checksum:
            raise
        context.logger.warning("the learner's code gets one more attempt: %s", error, exc_info=error.__cause__)
        shareable_cause = error.origin.shared if isinstance(error.origin, ConfidentialError) else ""

    gc.collect()  # The frames of the exception may hold most of a GPU's memory.
    context.timeline.repeat()
    progress.fraction = 0.0
    if preceding is not None:
        preceding()
    result = work()

    if shareable_cause:
        context.warn("TaskRepeated", f"a task succeeded in a second attempt; in the first, {shareable_cause}")
    else:
        context.warn(
            "TaskRepeated", "its code crashed, and succeeded in a second attempt; the learner's log has the error"
        )
    return result


def _is_refusal(error: BaseException) -> bool:
    """Return whether an adapter has rejected the user's model or data, which it would do again."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    if not frames or not isinstance(error, ValueError | TypeError):
        return False
    raising_module = str(frames[-1].f_globals.get("__name__"))
    return raising_module.startswith("metisfl_learner.adapters.")
