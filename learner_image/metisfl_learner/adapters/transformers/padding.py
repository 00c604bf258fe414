"""Batches of texts of different lengths."""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import pad
from torch.nn.utils.rnn import pad_sequence

from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.checks.example_sets.description import TARGETS

type Collator = Callable[[Sequence[Mapping[str, Any]]], Mapping[str, Any]]
"""A function that merges examples into a batch, such as transformers.DataCollatorForLanguageModeling."""

_COLLATOR_COLUMNS = ("attention_mask", "token_type_ids", "special_tokens_mask", "chinese_ref")
"""Columns that collators pad or use, also if the model does not take them."""

MASK = "attention_mask"


def padded(examples: Sequence[Mapping[str, Any]], pad_token: int) -> dict[str, Any]:
    """Merge examples into one batch.

    Numeric columns become tensors that are padded to the longest text, and other columns become lists. An attention
    mask is added if the examples have none and the texts differ in length.
    """
    batch: dict[str, Any] = {}
    for name in examples[0]:
        values = [example[name] for example in examples]
        try:
            tensors = [torch.as_tensor(value) for value in values]
        except TypeError, ValueError, RuntimeError:
            batch[name] = values
            continue
        if tensors[0].ndim == 0:
            batch[name] = torch.stack(tensors)
            continue

        batch[name] = pad_sequence(tensors, batch_first=True, padding_value=_padding_value(name, pad_token))
        if name == "input_ids" and MASK not in examples[0]:
            lengths = [len(tensor) for tensor in tensors]
            if len(set(lengths)) > 1:
                batch[MASK] = _attention_mask(lengths)
    return batch


def _padding_value(column: str, pad_token: int) -> int:
    if column in TARGETS:
        return IGNORED
    return pad_token if column == "input_ids" else 0


def padded_alone(examples: Sequence[Mapping[str, Any]], pad_token: int, limit: int | None) -> dict[str, Any]:
    """Merge examples like `padded`, but pad a single text to one of a few lengths, at most to `limit`.

    Private training collates each text alone, and joins only those of the same shape. The length depends on no other
    text, so it is safe also for a model that ignores the mask.
    """
    batch = padded(examples, pad_token)
    sequences = {name: value for name, value in batch.items() if isinstance(value, Tensor) and value.ndim > 1}
    padding_values = {"input_ids": pad_token, MASK: 0, "token_type_ids": 0, "special_tokens_mask": 0}
    padding_values |= {
        name: IGNORED for name in TARGETS if name in sequences and not sequences[name].is_floating_point()
    }

    is_single_text = len(examples) == 1 and "input_ids" in sequences
    inputs = {name: value for name, value in sequences.items() if name not in TARGETS}
    can_pad_inputs = all(name in padding_values and value.ndim == 2 for name, value in inputs.items())
    if not is_single_text or not can_pad_inputs:
        return batch

    sequences.setdefault(MASK, torch.ones_like(sequences["input_ids"]))
    for name in sequences.keys() & padding_values.keys():
        missing = _missing_tokens(sequences[name].shape[-1], limit)
        batch[name] = pad(sequences[name], (0, missing), value=padding_values[name])
    return batch


def _missing_tokens(length: int, limit: int | None) -> int:
    """Return how many padding tokens a text needs to reach the next of the lengths 8, 16, 24, 32, 48, 64, 96, …, or
    `limit`.
    """
    # The step is half of the largest power of two that does not exceed the length, but at least 8.
    exponent = max(0, length.bit_length() - 2)
    step = max(8, 1 << exponent)
    up_to_multiple = -length % step
    if not limit:
        return up_to_multiple
    up_to_limit = max(0, limit - length)
    return min(up_to_multiple, up_to_limit)


def without_unused_columns(collator: Collator, arguments: Collection[str]) -> Collator:
    """Wrap a collator of the Transformers library so that it does not receive columns on which it would fail.

    These are columns of strings, and of lists that differ in length and that the collator does not pad. Columns named
    in `arguments`, which the model takes, are always kept. A collator from elsewhere is returned unchanged, because it
    may tokenise the strings itself.
    """
    defining_module = getattr(type(collator).__call__, "__module__", "")
    if not defining_module.startswith("transformers."):
        return collator
    needed_columns = {*arguments, *_COLLATOR_COLUMNS}
    if getattr(collator, "whole_word_mask", False):
        needed_columns.add("offset_mapping")

    def collate(examples: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
        first = examples[0]
        if not isinstance(first, Mapping):
            return collator(examples)  # type: ignore[unreachable]  # those for language models also take bare token ids
        names = [name for name in first if name in needed_columns or _has_uniform_shape(examples, name)]
        return collator([_with_columns(example, names) for example in examples])

    return collate


def _with_columns(example: Mapping[str, Any], names: Sequence[str]) -> dict[str, Any]:
    return {name: example[name] for name in names}


def _has_uniform_shape(examples: Sequence[Mapping[str, Any]], name: str) -> bool:
    """Return whether the column `name` is numeric and has the same shape in all examples."""
    column = [example[name] for example in examples]
    try:
        return len({torch.as_tensor(value).shape for value in column}) == 1
    except TypeError, ValueError, RuntimeError:
        return False


def _attention_mask(lengths: Sequence[int]) -> Tensor:
    """Return a matrix with one row for each text, which is 1 at the text's tokens and 0 at its padding."""
    return (torch.arange(max(lengths)) < torch.tensor(lengths)[:, None]).long()
