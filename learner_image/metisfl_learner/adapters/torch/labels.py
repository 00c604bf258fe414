"""Labels of tokens, of which some are ignored."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.common import targets_of
from metisfl_learner.adapters.torch.tensors.wrappers import unwrapped
from metisfl_learner.learner import Array

IGNORED = -100
"""The label that the losses of PyTorch and Transformers ignore."""


def predicted_tokens(model: nn.Module, batch: Any) -> int | None:
    """Return the number of tokens that count in the loss which the model computes for a batch.

    Returns None unless the batch is a dictionary with a label for each token.
    """
    if not isinstance(batch, Mapping):
        return None
    labels = targets_of(batch)
    if not isinstance(labels, Tensor) or labels.ndim < 2 or labels.is_floating_point():
        return None
    predicted = labels[:, 1:] if _is_causal(unwrapped(model)) else labels
    return int(predicted.ne(IGNORED).sum())


def are_tokens(targets: Any, examples: int) -> bool:
    """Return whether a batch of so many examples has a sequence of labels for each, also if they are flattened."""
    is_whole = isinstance(targets, Tensor) and not targets.is_floating_point()
    return is_whole and targets.ndim <= 2 and targets.numel() > examples


def possible_classes(targets: Any) -> Array | None:
    """Return a batch's targets for an `EventCount`. Masks and images are not copied from the device."""
    if not isinstance(targets, Tensor) or targets.ndim > 2 or targets.is_nested or targets.layout != torch.strided:
        return None
    return (targets.float() if targets.is_floating_point() else targets).numpy(force=True)


def is_language_model(model: nn.Module) -> bool:
    """Return whether this is a model of Transformers that predicts the next or the masked tokens."""
    model = unwrapped(model)
    return hasattr(model, "can_generate") and bool(model.can_generate() or model.loss_type == "ForMaskedLM")


def _is_causal(model: nn.Module) -> bool:
    """Return whether this is a language model of Transformers that predicts each token but the first from the earlier
    ones."""
    # Transformers derives loss_type from the name of the class. It is None for names such as GPT2LMHeadModel.
    if not hasattr(model, "can_generate") or model.config.is_encoder_decoder:
        return False
    return model.can_generate() and model.loss_type in (None, "ForCausalLM", "ForConditionalGeneration")
