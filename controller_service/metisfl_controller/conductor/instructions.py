"""Asks the user's rule which model and which values each learner gets. The state machine knows nothing of this.

An instruction is never stored. It follows from the rule's state and the named models, which are committed with each
version, so a restarted controller gives the same one. A learner says in its results which model it has used.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from metisfl.extensions import Weights
from metisfl.extensions.instructions import instruction_for, instructs
from metisfl.extensions.loading import AGGREGATION, ExtensionError, load
from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.custom import CustomSpec
from metisfl.wire.model_choice import ModelId
from metisfl.wire.values import values_bytes
from metisfl_controller.aggregation.changes import trainable_ranges
from metisfl_controller.aggregation.kept_by_rule import models_view, state_view, stored_tensors
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds import messages as m
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.records import StateError, StoredVersion


def named_model_files(checkpoints: Checkpoints, version: int) -> dict[str, Path]:
    return {name: checkpoints.path(model) for name, model in checkpoints.named_models(version).items()}


class Instructions:
    """Runs the method `instruct` of the user's rule on the event loop. Without one, all learners get the global model.

    If the method fails, `handle` receives the event that ends the federation.
    """

    def __init__(
        self,
        spec: CustomSpec | None,
        checkpoints: Checkpoints,
        model_format: ModelFormat,
        metrics: ControllerMetrics,
        handle: Callable[[m.Event], None],
    ) -> None:
        self._spec = spec
        self._class = None if spec is None else load(AGGREGATION, spec)
        self._checkpoints = checkpoints
        self._model_format = model_format
        self._metrics = metrics
        self._handle = handle
        # Evaluators may be one version behind the learners.
        self._kept_with = lru_cache(maxsize=2)(self._open)

    def add_to(self, task: pb.Task, learner: str) -> bool:
        """Add the learner's instruction to a task, and return whether the task can be sent."""
        if task.kind not in (pb.TASK_KIND_TRAIN, pb.TASK_KIND_EVALUATE) or not (self._class and instructs(self._class)):
            return True
        instruction = self._ask(learner, task.model_version)
        if instruction is None:
            return False
        task.instruction.CopyFrom(instruction)
        self._metrics.sent(values_bytes(instruction.values))
        return True

    def model_of(self, learner: str, version: int) -> ModelId | None:
        """Return a learner's own model in a version, or None if the rule fails."""
        if not self._checkpoints.named_models(version):
            return ModelId(version)
        instruction = self._ask(learner, version)
        return None if instruction is None else ModelId.from_wire(version, instruction.model)

    def file_of(self, learner: str, version: StoredVersion) -> StoredVersion | None:
        """Return the stored file of what `model_of` names."""
        model = self.model_of(learner, version.version)
        return None if model is None else self._checkpoints.models_of(version)[model.name]

    def _ask(self, learner: str, version: int) -> pb.Instruction | None:
        try:
            if self._class is None or self._spec is None:
                raise ExtensionError("it has named models, and the federation has no rule that assigns them")
            return instruction_for(learner, self._class, self._spec, version, *self._kept_with(version))
        except (ExtensionError, StateError) as error:
            logger(__name__).error("no instruction for version %d: %s", version, error, extra={"learner": learner})
            self._handle(m.AggregationFailed(f"version {version}: {error}"))
            return None

    def _open(self, version: int) -> tuple[Mapping[str, Any], Mapping[str, Weights]]:
        """Return views of the rule's state and the named models of a version. Raises StateError."""
        assert self._model_format.uploads is not None
        files = named_model_files(self._checkpoints, version)
        ranges = trainable_ranges(self._model_format.uploads.model)
        models = models_view(files, lambda name: stored_tensors(files[name]), ranges)
        return state_view(self._checkpoints.mapped_rule_state(version)), models
