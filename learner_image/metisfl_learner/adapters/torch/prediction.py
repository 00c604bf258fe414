"""Predicts with a trained PyTorch module."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from torch.utils.data import default_collate

from metisfl.wire.wrapped_names import counterparts
from metisfl_learner.adapters.torch.losses import scores_of
from metisfl_learner.adapters.torch.renamed_tensors import with_current_names
from metisfl_learner.adapters.torch.tensors.weights import tensor_of
from metisfl_learner.adapters.torch.widening import widen_for, widened_batch
from metisfl_learner.prediction import NewExample, Predictor, TrainedModel

_ACTIVATIONS = ("sigmoid", "sigmoid_", "special_expit", "softmax", "special_softmax", "log_softmax")
_ROWS_IN_CACHE = 1024
"""The intermediate tensors of so many rows stay in the processor's cache, and their memory is used again."""


def torch_predictor(
    model: nn.Module,
    trained: TrainedModel,
    *,
    read: Callable[[Path], Iterable[NewExample]] | None = None,
    classes: Sequence[str] | None = None,
    preprocess: Callable[[Tensor], Tensor] | None = None,
    postprocess: Callable[[Any], Tensor] | None = None,
    collate: Callable[[Any], Mapping[str, Tensor]] | None = None,
    tokenizer: Any = None,
) -> Predictor:
    """Load the trained weights into `model`, and return a `Predictor` that runs it on the CPU. A classifier must return
    a value for each class, or a single one for the second of two classes. The values are taken for probabilities if
    the model ends with softmax or a sigmoid, and otherwise for logits. A 16-bit model that was trained in float32 is
    converted to float32.

    - `read`, `classes`: these are passed on to `Predictor`. The inputs that `read` yields are stacked into one tensor.
    - `preprocess`: a function that transforms a batch of inputs as the learner's constructor does.
    - `postprocess`: a function from the model's outputs to a classifier's probabilities, which are then scaled to a sum
      of 1, or to the predicted numbers, such as `torch.exp` for a model of the target's logarithm.
    - `collate`: a function from a list of inputs to the model's keyword arguments, in place of stacking them.
    - `tokenizer`: a tokenizer of Transformers. The inputs are then texts, which are cut at its `model_max_length`.

    A model of Transformers that gets token numbers also gets an attention mask for the padding tokens at their ends. If
    it was trained without one, pass `collate=lambda rows: {"input_ids": torch.as_tensor(np.stack(rows))}`.
    """
    own_names = counterparts(trained.weights, model.state_dict())
    weights = {own_names.get(name, name): tensor_of(array) for name, array in trained.weights.items()}
    is_widened = widen_for(model, weights)
    model.load_state_dict(with_current_names(weights, model))
    is_classifier = bool(trained.classes if classes is None else classes)
    if collate is None and tokenizer is not None:
        collate = partial(tokenizer, padding=True, padding_side="right", truncation=True, return_tensors="pt")
    network = _Network(model, preprocess, postprocess, is_classifier=is_classifier, takes_keywords=collate is not None)
    network.widens_inputs = is_widened
    return Predictor(TorchPredict(network.cpu().eval(), collate), read, classes, model, tokenizer)


@dataclass(frozen=True)
class TorchPredict:
    """The function `Predictor.predict` of a module. `network` has all of its steps, so that they can be exported."""

    network: _Network
    collate: Callable[[Any], Any] | None = None

    def __call__(self, inputs: Any) -> Any:
        if isinstance(inputs, np.ndarray) and self.collate is None and len(inputs) >= 2 * _ROWS_IN_CACHE:
            return np.concatenate([self(part) for part in np.array_split(inputs, len(inputs) // _ROWS_IN_CACHE)])
        with torch.no_grad():
            return self.network((self.collate or batch_of)(inputs)).numpy()


class _Network(nn.Module):
    """Maps a batch to probabilities of shape (examples, classes), or to numbers. See `torch_predictor`."""

    widens_inputs = False

    def __init__(
        self, model: nn.Module, preprocess: Any, postprocess: Any, *, is_classifier: bool, takes_keywords: bool
    ) -> None:
        super().__init__()
        self._takes_keywords = takes_keywords
        self.model = model
        self.preprocess = preprocess
        self._postprocess = postprocess or scores_of
        self._is_classifier = is_classifier
        self._has_logits = None if is_classifier and postprocess is None else False
        """None until the first batch has shown it."""

    def forward(self, batch: Any) -> Tensor:
        if self.preprocess is not None:
            batch = self.preprocess(batch)
        if self.widens_inputs:
            batch = widened_batch(batch)
        if self._has_logits is None:
            with _LastActivation() as activation:
                outputs = scores_of(self._outputs(batch))
            self._has_logits = not activation.has_made(outputs)
        else:
            outputs = self._postprocess(self._outputs(batch))
        outputs = outputs.to(torch.promote_types(outputs.dtype, torch.float32))  # NumPy has no bfloat16.
        # squeeze() in a model drops the axis of a single example.
        outputs = torch.atleast_1d(outputs)
        examples = (batch if isinstance(batch, Tensor) else outputs).shape[0]
        if not self._is_classifier:
            return outputs
        outputs = outputs.reshape(examples, -1)
        return for_each_class(probabilities_of(outputs) if self._has_logits else outputs)

    def _outputs(self, batch: Any) -> Any:
        config = getattr(self.model, "config", None)
        reads_tokens = getattr(self.model, "main_input_name", None) == "input_ids"
        if isinstance(batch, Mapping) and (self._takes_keywords or reads_tokens):
            return self.model(**batch)
        if reads_tokens and (pad_token := getattr(config, "pad_token_id", None)) is not None:
            # Only the ends are padding, because some models also use this token within a text, or to begin one.
            is_other = batch != pad_token
            mask = is_other.flip(-1).cumsum(-1).flip(-1) > 0
            if pad_token != getattr(config, "bos_token_id", None):
                mask &= is_other.cumsum(-1) > 0
            return self.model(batch, attention_mask=mask.long())
        return self.model(batch)


class _LastActivation(TorchFunctionMode):
    """Records the last call of softmax or a sigmoid. Values alone cannot tell a small logit from a probability."""

    _result: Tensor | None = None

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = function(*args, **(kwargs or {}))
        if getattr(function, "__name__", "") in _ACTIVATIONS:
            self._result = result
        return result

    def has_made(self, outputs: Tensor) -> bool:
        """Return whether the outputs are probabilities: the call's result, its last column, or rows with a sum of 1."""
        if self._result is None or (outputs < 0).any():
            return False
        result = torch.atleast_1d(self._result)
        pairs = [(outputs, result), (outputs, result[..., -1])]
        if outputs.ndim == 2:
            pairs.append((outputs.sum(dim=1), torch.ones(len(outputs))))
        return any(a.numel() == b.numel() and not ((a.flatten() - b.flatten()).abs() > 1e-5).any() for a, b in pairs)


def batch_of(inputs: Any) -> Any:
    """Return the argument of `Predictor.predict` as the model's batch."""
    if isinstance(inputs, list | tuple):
        return default_collate(inputs)
    return inputs if isinstance(inputs, Tensor) else tensor_of(inputs)


def probabilities_of(logits: Tensor) -> Tensor:
    """Return probabilities of shape (examples, classes). A single logit is that of the second of two classes."""
    if logits.shape[1] == 1:
        logits = torch.cat([torch.zeros_like(logits), logits], dim=1)
    return logits.softmax(dim=1)


def for_each_class(probabilities: Tensor) -> Tensor:
    """Return rows whose sum is 1. A single probability is that of the second of two classes."""
    if probabilities.shape[1] == 1:
        return torch.cat([1 - probabilities, probabilities], dim=1)
    return probabilities / probabilities.sum(dim=1, keepdim=True)
