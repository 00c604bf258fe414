"""Lets a learner write a trained model in the format of its framework."""

from pathlib import Path

from metisfl.text import shortened
from metisfl.wire.layout import TensorSpec
from metisfl.wire.model_files import Model
from metisfl.wire.wrapped_names import counterparts
from metisfl_learner.learner import Weights
from metisfl_learner.tasks.execution import PreparedLearner, export, personal_weights
from metisfl_learner.user_code.checks import Description, LearnerError


def export_model(prepared: PreparedLearner, model: Model, folder: Path, *, merge: bool) -> None:
    """Let the learner write `model` to `folder`. The model is a published one, with frozen and tied tensors, or a
    site's complete one. Raises LearnerError."""
    learner = prepared.learner
    description = prepared.description
    personal = personal_weights(prepared)
    model = _with_own_names(description, model, personal)
    personal = {name: array for name, array in personal.items() if name in model}
    if problems := _differences(description, model, personal):
        raise LearnerError(f"the model does not fit {type(learner).__name__}: {'; '.join(shortened(problems, 3))}")

    weights = {tensor.name: model[tensor.name] for tensor in description.layout.tensors}
    weights |= {name: model[name] for name in personal}
    frozen_tensors = description.unsent.frozen.layout.tensors if description.unsent.frozen else ()
    frozen_weights = {tensor.name: model[tensor.name] for tensor in frozen_tensors}

    export(prepared, weights, frozen_weights, folder, merge=merge)
    if not any(folder.iterdir()):
        raise LearnerError("export_model() wrote nothing to the folder that it was given")


def _with_own_names(description: Description, model: Model, personal: Weights) -> Model:
    """Return the model under this learner's tensor names. It may come from learners with other wrappers."""
    own_names = counterparts(model, [*description.unsent.names(description.layout), *personal])
    renamed = Model({own_names.get(name, name): array for name, array in model.items()})
    renamed.input_names = model.input_names
    return renamed


def _differences(description: Description, model: Model, personal: Weights) -> list[str]:
    """Describe how the model differs from the learner's. Frameworks skip tensors that they do not know, so the export
    would silently have untrained weights."""
    layout, _ = description.unsent.agreed(description.layout, without_ties=True)
    tensors = description.unsent.whole(layout)
    tensors |= {name: TensorSpec(name, array.dtype.name, array.shape) for name, array in personal.items()}

    problems = [f"it has no tensor '{name}'" for name in tensors if name not in model]
    problems += [f"the learner has no tensor '{name}'" for name in model if name not in tensors]
    for name, tensor in tensors.items():
        if name in model and model[name].shape != tuple(tensor.shape):
            problems.append(f"'{name}' has shape {model[name].shape}, and the learner's {tuple(tensor.shape)}")
    problems += model.input_names.difference(description.input_names)
    return problems
