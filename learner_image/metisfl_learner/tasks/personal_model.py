"""Writes a site's complete model: the final model, and the personal tensors that only this site has."""

from pathlib import Path

import numpy as np

from metisfl.host.files import remove_left_overs, replacing
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.tensor_files import content, mapped, read_header
from metisfl.wire.wrapped_names import counterparts
from metisfl_learner.tasks.execution import PreparedLearner, personal_weights


def write_personal_model(prepared: PreparedLearner, published: Path, version: int | None, target: Path) -> None:
    """Write the final model with the learner's personal tensors to `target`. `published` is the file of the final
    model, and `version` is its version, or None for the last one. Raises LearnerError and OSError."""
    if version is not None:
        # The learner may have trained since. The metrics of this version are those of the tensors that it had before.
        prepared.context.timeline.enter(pb.Task(kind=pb.TASK_KIND_EVALUATE, model_version=version))
    personal = {name: np.asarray(array, order="C") for name, array in personal_weights(prepared).items()}

    with published.open("rb") as file:
        metadata = read_header(file).metadata
        shared = mapped(file)
    description = prepared.description
    own_names = counterparts(shared, description.unsent.names(description.layout))
    tensors = {own_names.get(name, name): array for name, array in shared.items()}

    remove_left_overs(target)
    with replacing(target) as file:
        file.writelines(piece.data for piece in content(tensors | personal, metadata))
