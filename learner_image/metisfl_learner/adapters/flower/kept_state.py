"""Stores a Flower client's `context.state` from one task to the next."""

import numpy as np
from flwr.app import ConfigRecord, RecordDict
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as RecordDictMessage

from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.checkpoints import Checkpoints

_EVALUATED = "metisfl.evaluated"
"""The name of a stored record that the client never sees. It has the version whose evaluation is part of the state."""


class KeptClientState:
    """A client's state, kept in the learner's state directory, or in memory without one. The format is that of Flower's
    own messages."""

    def __init__(self, context: LearnerContext) -> None:
        # It may contain trained tensors, such as a personal head.
        self._store = Checkpoints(context, "client-state", essential=True)
        self._timeline = context.timeline
        self._loaded_bytes = b""
        self._evaluated_version = 0

    def load(self) -> RecordDict:
        """Return the state that the task in progress starts from."""
        stored = self._store.load(None)
        self._loaded_bytes = b"" if stored is None else stored.tobytes()
        state = recorddict_from_proto(RecordDictMessage.FromString(self._loaded_bytes))
        self._evaluated_version = 0
        if _EVALUATED in state:
            self._evaluated_version = state.pop(_EVALUATED)["version"]
            self._loaded_bytes = _serialised(state)
        return state

    def save(self, state: RecordDict, *, trained: bool) -> None:
        """Save the client's state after a task.

        After a training it is always saved, so that it replaces the state of an earlier attempt. After an evaluation it
        is saved only if it has changed. Flower evaluates neither the initial model nor any version twice, so such
        evaluations leave no trace.
        """
        content = _serialised(state)
        if not trained and content == self._loaded_bytes:
            return
        if not trained and (now := self._timeline.now) is not None:
            if now.version <= self._evaluated_version:
                return
            content = _serialised(RecordDict({**state, _EVALUATED: ConfigRecord({"version": now.version})}))
        save = self._store.save if trained else self._store.amend
        save(np.frombuffer(content, np.uint8))


def _serialised(state: RecordDict) -> bytes:
    content: bytes = recorddict_to_proto(state).SerializeToString(deterministic=True)
    return content
