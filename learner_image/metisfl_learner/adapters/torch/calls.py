"""Calling a model with a batch, whatever the form of both."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn

from metisfl.user_code.signatures import signature_of
from metisfl_learner.adapters.torch.tensors.wrappers import unwrapped
from metisfl_learner.checks.example_sets.description import TARGETS


def call(model: nn.Module, batch: Any) -> tuple[Any, Any]:
    """Call the model with a batch, and return its outputs and the targets.

    | batch | call |
    |---|---|
    | (x, y) | model(x) |
    | (a, b, y), ((a, b), y) | model(a, b) |
    | ({"a": a, "b": b}, y) | model(a=a, b=b) |
    | {"a": a, "b": b, "labels": y} | the same, with labels=y if the model takes that |
    | a list of such dictionaries, as for MONAI's crops of a scan | the same, with all of them as one batch |

    Raises TypeError for other batches.
    """
    if isinstance(batch, Mapping):
        return _call_with_keywords(model, batch)
    if _are_crops(batch):
        return _call_with_keywords(model, _joined_crops(batch))
    if not isinstance(batch, tuple | list) or len(batch) < 2:
        raise TypeError(
            f"a batch is a {type(batch).__name__}{_length_text(batch)}; it must have inputs and targets, as a tuple or "
            "a dictionary. To train a model that reproduces its inputs, give these twice; for other batches, override "
            "outputs_and_targets()"
        )
    *inputs, targets = batch
    if isinstance(targets, Mapping) and isinstance(inputs[0], Mapping) and targets.keys() == inputs[0].keys():
        accepted = _forward_argument_names(model)
        if accepted is not None and not accepted & targets.keys():
            raise TypeError(f"the crops have {', '.join(map(str, targets))}: name the key of their targets 'label'")
    if len(inputs) == 1 and isinstance(inputs[0], tuple | list):
        inputs = list(inputs[0])
    elif len(inputs) == 1 and isinstance(inputs[0], Mapping):
        return model(**inputs[0]), targets
    return model(*inputs), targets


def _are_crops(batch: Any) -> bool:
    """Return whether these are dictionaries with the same names, each with inputs and targets."""
    if not isinstance(batch, tuple | list) or not batch or not all(isinstance(crop, Mapping) for crop in batch):
        return False
    return all(crop.keys() == batch[0].keys() for crop in batch) and any(name in batch[0] for name in TARGETS)


def _joined_crops(crops: Any) -> dict[str, Tensor]:
    """Concatenate the tensors of several dictionaries by name. Values that are not tensors are dropped."""
    joined = {}
    for name, value in crops[0].items():
        if isinstance(value, Tensor):
            joined[name] = torch.cat([crop[name] for crop in crops])
    return joined


def _call_with_keywords(model: nn.Module, batch: Mapping[str, Any]) -> tuple[Any, Any]:
    """Call the model with a dictionary's tensors as keyword arguments, and return its outputs and the targets."""
    target_name = next((name for name in TARGETS if name in batch), None)
    targets = None if target_name is None else batch[target_name]
    inputs = {name: value for name, value in batch.items() if name != target_name and isinstance(value, Tensor)}

    accepted = _forward_argument_names(model)
    keywords = {name: value for name, value in inputs.items() if accepted is None or name in accepted}
    if not keywords:
        # No name fits the model, but a single input can be passed by position.
        if len(inputs) != 1:
            advice = "give the columns the names of its arguments"
            if target_name is None and len(inputs) > 1:
                advice = _advice_without_targets(batch)
            raise TypeError(
                f"the data have {', '.join(map(str, batch))}, and the model's forward() takes "
                f"{', '.join(accepted or ())}: {advice}"
            )
        return model(*inputs.values()), targets

    accepts_labels = accepted is None or "labels" in accepted
    if targets is not None and accepts_labels:
        keywords = {**keywords, "labels": targets}
    return model(**keywords), targets


def _advice_without_targets(batch: Mapping[str, Any]) -> str:
    first, second, *_ = (name for name, value in batch.items() if isinstance(value, Tensor))
    return (
        "no key is known as that of the targets. Name it 'label', or add a method like this one to your learner: "
        f"def outputs_and_targets(self, batch): return self.model(batch[{first!r}]), batch[{second!r}]"
    )


def _forward_argument_names(model: nn.Module) -> set[str] | None:
    """Return the names that forward() takes; None if it takes any."""
    parameters = signature_of(unwrapped(model).forward).parameters.values()
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters):
        return None
    return {parameter.name for parameter in parameters}


def _length_text(batch: Any) -> str:
    return f" of length {len(batch)}" if isinstance(batch, tuple | list) else ""
