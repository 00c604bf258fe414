"""The labels and the vocabulary of a model of Transformers, for `Learner.input_names`. It imports no framework."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def label_names(model: Any) -> list[str]:
    """Return the labels in the model's configuration. The list is empty if it has none, or only the defaults of
    Transformers, which say nothing about the classes."""
    id2label = getattr(getattr(model, "config", None), "id2label", None)
    labels = sorted(id2label.items()) if isinstance(id2label, Mapping) else []
    if all(name == f"LABEL_{index}" for index, name in labels):
        return []
    return [str(name) for _, name in labels]


def vocabulary(tokenizer: Any) -> list[str]:
    """Return the tokens in the order of their ids; empty without a tokenizer."""
    ids = tokenizer.get_vocab() if hasattr(tokenizer, "get_vocab") else {}
    return sorted(ids, key=lambda token: (ids[token], token))
