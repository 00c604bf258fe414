"""Builds training tasks for a learner's session, and reads what it uploads."""

from typing import Any

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import frames


def train(task_id: str, version: int, **fields: Any) -> pb.Task:
    training = pb.Training(epochs=1, batch_size=4, learning_rate=0.1, seed=1)
    return pb.Task(
        task_id=task_id,
        kind=pb.TASK_KIND_TRAIN,
        round=version + 1,
        model_version=version,
        training=training,
        **fields,
    )


def contents(controller: Any, received: Any) -> dict[str, Any]:
    buffer = np.frombuffer(bytes(received.content), np.uint8)
    assert received.checksum == frames.section_checksum(buffer.data)
    views: dict[str, Any] = controller.layout.views(buffer)
    return views
