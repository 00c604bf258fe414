"""Batches of texts of different lengths."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, TypeAlias

import torch
from torch import Tensor
from torch.nn.functional import pad
from torch.nn.utils.rnn import pad_sequence

from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.checks.example_sets.description import TARGETS

Collator: TypeAlias = Callable[[Sequence[Mapping[str, Any]]], Mapping[str, Any]]
"""A function that merges examples into a batch, such as transformers.DataCollatorForLanguageModeling."""

_COLLATOR_COLUMNS = ("attention_mask", "token_type_ids", "special_tokens_mask", "chinese_ref")
"""Columns that collators pad or use, also if the model does not take them."""

MASK = "attention_mask"


def padded(examples: Sequence[Mapping[str, Any]], pad_token: int) -> dict[str, Any]:
    """Merge examples into one batch: their numeric columns as tensors, as long as the longest text, and the others as
    lists. An attention mask is added if there is none and texts differ in length."""
    batch: dict[str, Any] = {}
    for name in examples[0]:
        values = [example[name] for example in examples]
        try:
            tensors = [torch.as_tensor(value) for value in values]
        except (TypeError, ValueError, RuntimeError):
            batch[name] = values
            continue
        if tensors[0].ndim == 0:
            batch[name] = torch.stack(tensors)
            continue
        batch[name] = pad_sequence(tensors, batch_first=True, padding_value=_fill(name, pad_token))
        if name == "input_ids" and MASK not in examples[0]:
            lengths = [len(tensor) for tensor in tensors]
            if len(set(lengths)) > 1:
                batch[MASK] = _mask(lengths)
    return batch


def _fill(column: str, pad_token: int) -> int:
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
    fills = {"input_ids": pad_token, MASK: 0, "token_type_ids": 0, "special_tokens_mask": 0}
    fills |= {name: IGNORED for name in TARGETS if name in sequences and not sequences[name].is_floating_point()}
    known = all(name in TARGETS or (name in fills and value.ndim == 2) for name, value in sequences.items())
    if len(examples) > 1 or "input_ids" not in sequences or not known:
        return batch
    sequences.setdefault(MASK, torch.ones_like(sequences["input_ids"]))
    for name in sequences.keys() & fills.keys():
        missing = _missing_tokens(sequences[name].shape[-1], limit)
        batch[name] = pad(sequences[name], (0, missing), value=fills[name])
    return batch


def _missing_tokens(length: int, limit: int | None) -> int:
    """Return how many padding tokens a text needs to reach the next of the lengths 8, 16, 24, 32, 48, 64, 96, …, or
    `limit`.
    """
    step = max(8, 1 << max(0, length.bit_length() - 2))
    missing = -length % step
    return min(missing, max(0, limit - length)) if limit else missing


def without_unused_columns(collator: Collator, arguments: Collection[str]) -> Collator:
    """Return a collator that removes the columns on which those of Transformers fail: texts, and lists that they do not
    pad. The model's `arguments` stay. Other collators get all columns, as they may tokenise."""
    if not getattr(type(collator).__call__, "__module__", "").startswith("transformers."):
        return collator
    used = {*arguments, *_COLLATOR_COLUMNS}
    if getattr(collator, "whole_word_mask", False):
        used.add("offset_mapping")

    def collate(examples: Sequence[Mapping[str, Any]]) -> Mapping[str, Any]:
        first = examples[0]
        if not isinstance(first, Mapping):
            return collator(examples)  # type: ignore[unreachable]  # those for language models also take bare token ids
        names = [name for name in first if name in used or _is_rectangular(examples, name)]
        return collator([_with_columns(example, names) for example in examples])

    return collate


def _with_columns(example: Mapping[str, Any], names: Sequence[str]) -> dict[str, Any]:
    return {name: example[name] for name in names}


def _is_rectangular(examples: Sequence[Mapping[str, Any]], name: str) -> bool:
    column = [example[name] for example in examples]
    try:
        return len({torch.as_tensor(value).shape for value in column}) == 1
    except (TypeError, ValueError, RuntimeError):
        return False


def _mask(lengths: Sequence[int]) -> Tensor:
    return (torch.arange(max(lengths)) < torch.tensor(lengths)[:, None]).long()
