"""Stores `context.state`, the state of the user's own code, like that of the adapters."""

import numpy as np

from metisfl.wire.own_state import check_state, decode_into, encode_state
from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.checkpoints import Checkpoints


class OwnState:
    """Gives each call of a learner's code the `context.state` that belongs to the task in progress.

    The values always pass through their stored form, so that they are the same whether or not the learner has
    restarted. Methods raise ValueError if the state cannot be stored.
    """

    def __init__(self, context: LearnerContext) -> None:
        """Take the entries that the learner's constructor has set as the state before the first training."""
        self._context = context
        # It may contain trained tensors, such as a personal model.
        self._store = Checkpoints(context, "own-state", essential=True)
        self._initial = self._encoded()
        if self._initial and not context.evaluator:
            self._store.require()

    def restore(self) -> bytes:
        """Set `context.state` to what the task in progress starts from, and return that in its stored form."""
        stored = None if self._store.is_empty else self._store.load(None)
        content = self._initial if stored is None else stored.tobytes()
        decode_into(self._context.state, content)
        return content

    def save(self) -> None:
        """Keep `context.state` after a complete training. A learner that does not use it writes no file."""
        content = self._encoded()
        if content or self._initial or not self._store.is_empty:
            self._store.save(np.frombuffer(content, np.uint8))

    def warn_if_changed(self, restored: bytes) -> None:
        """Warn if an evaluation has changed the state that `restore` has returned.

        Such a change is not kept, because a version can be evaluated any number of times.
        """
        if self._encoded() != restored:
            message = "the evaluation has changed context.state, and that change is not kept; change it in training"
            self._context.warn("EvaluationStateLost", message)

    def _encoded(self) -> bytes:
        check_state(self._context.state, "context.state")
        return encode_state(self._context.state)
