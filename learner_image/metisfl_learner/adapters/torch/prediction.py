"""Predicts with a trained PyTorch module."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

import torch
from torch import nn
from torch.utils.data import default_collate

from metisfl.wire.wrapped_names import counterparts
from metisfl_learner.adapters.torch.tensors.weights import tensor_of
from metisfl_learner.prediction import NewExample, Predictor, TrainedModel


def torch_predictor(
    model: nn.Module,
    trained: TrainedModel,
    *,
    read: Callable[[Path], Iterable[NewExample]] | None = None,
    classes: Sequence[str] | None = None,
) -> Predictor:
    """Load the trained weights into `model`, and return a `Predictor` that runs it on the CPU. A classifier must return
    a logit for each class, or a single logit for the second of two classes. `read` and `classes` are passed on to
    `Predictor`. The inputs that `read` yields are stacked into one tensor."""
    own_names = counterparts(trained.weights, model.state_dict())
    model.load_state_dict({own_names.get(name, name): tensor_of(array) for name, array in trained.weights.items()})
    model.cpu().eval()
    is_classifier = bool(trained.classes if classes is None else classes)

    def predict(inputs: Any) -> Any:
        batch = default_collate(inputs) if read else tensor_of(inputs)
        with torch.no_grad():
            outputs = model(batch)
        outputs = outputs.to(torch.promote_types(outputs.dtype, torch.float32))  # NumPy has no bfloat16.
        if not is_classifier:
            return outputs.numpy()
        if outputs.numel() == len(inputs):
            logits = outputs.reshape(-1, 1)
            outputs = torch.cat([torch.zeros_like(logits), logits], dim=1)
        return outputs.softmax(dim=1).numpy()

    return Predictor(predict, read, classes)


def predictor_of_earlier_project(module: ModuleType, trained: TrainedModel) -> Predictor | None:
    """Return the predictor of a project that `metisfl new --data` of release 0.5.0 or 0.6.0 has written, or None.

    These have no `create_predictor`. Their predict.py calls the same functions of the learner's `module`.
    """
    build_model = getattr(module, "build_model", None)
    if not inspect.isfunction(build_model):
        return None
    arguments = list(inspect.signature(build_model).parameters)
    if arguments == ["table"] and trained.features:
        return torch_predictor(build_model(trained), trained)
    if arguments == ["classes"] and trained.classes and hasattr(module, "load_image"):
        from metisfl_learner.images import image_reader

        return torch_predictor(build_model(len(trained.classes)), trained, read=image_reader(module.load_image))
    return None
