"""Stores a Flower client's `context.state` from one task to the next."""

from __future__ import annotations

import numpy as np
from flwr.app import RecordDict
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as RecordDictMessage

from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.checkpoints import Checkpoints


class KeptClientState:
    """A client's state, kept in the learner's state directory, or in memory without one. The format is that of Flower's
    own messages."""

    def __init__(self, context: LearnerContext) -> None:
        # It may contain trained tensors, such as a personal head.
        self._store = Checkpoints(context, "client-state", essential=True)
        self._loaded_bytes = b""

    def load(self) -> RecordDict:
        """Return the state that the task in progress starts from."""
        stored = self._store.load(None)
        self._loaded_bytes = b"" if stored is None else stored.tobytes()
        return recorddict_from_proto(RecordDictMessage.FromString(self._loaded_bytes))

    def save(self, state: RecordDict, *, trained: bool) -> None:
        """Save the client's state after a task.

        After a training it is always saved, so that it replaces the state of an earlier attempt. After an evaluation it
        is saved only if it has changed.
        """
        content = recorddict_to_proto(state).SerializeToString(deterministic=True)
        if trained or content != self._loaded_bytes:
            self._store.save(np.frombuffer(content, np.uint8))
