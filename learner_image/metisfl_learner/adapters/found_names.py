"""Finds the classes and the vocabulary for `Learner.input_names`, for both learner classes and scripts.

It imports no framework.
"""

import inspect
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import ModuleType, NoneType
from typing import Any

from metisfl.wire.input_names import CLASSES
from metisfl_learner.checks.example_sets.description import class_names

_MAX_REFERENCES = 4
"""The length of the longest path to a tokenizer, as in loader → function → collator → processor → tokenizer."""

_PLAIN = frozenset({bool, int, float, str, NoneType, tuple, list, set, dict, OrderedDict})


def found_names(model: Any, train: Any, test: Any, holders: Iterable[Any] = ()) -> dict[str, list[str]]:
    """Return the lists of names that a model and its examples have, without empty ones.

    `holders` are further objects that may be, or refer to, the tokenizer. They are searched first.
    """
    names = {
        CLASSES: class_names(train) or class_names(test) or _label_names(model),
        "vocabulary": _vocabulary(tokenizer_in(*holders, train, test, model)),
    }
    return {kind: values for kind, values in names.items() if values}


def tokenizer_in(*holders: Any) -> Any:
    """Return the tokenizer that the first possible holder is or refers to, or None.

    Collators and processors give their tokenizers many names, so this follows all references, the shortest first.
    """
    for holder in holders:
        level = [holder]
        for _ in range(_MAX_REFERENCES + 1):
            for candidate in level:
                if _is_tokenizer(candidate):
                    return candidate
            # Most attributes of a module are numbers and collections, which lead nowhere.
            parts = (part for candidate in level for part in _references(candidate) if type(part) not in _PLAIN)
            level = list({id(part): part for part in parts}.values())
            if not level:
                break
    return None


def _is_tokenizer(value: Any) -> bool:
    kind = type(value)
    # The static lookup runs none of the object's code, but is slow, and few objects get this far.
    may_have_method = hasattr(kind, "get_vocab") or (kind.__dictoffset__ and "get_vocab" in vars(value))
    return bool(may_have_method and inspect.getattr_static(value, "get_vocab", None)) and not inspect.isclass(value)


def _references(value: Any) -> Iterator[Any]:
    """Yield an object's attributes, and the variables that a function uses, but not the items of a collection."""
    if isinstance(value, partial):
        yield from (value.func, *value.args, *value.keywords.values())
    elif inspect.ismethod(value):
        yield from (value.__self__, value.__func__)
    elif inspect.isfunction(value):
        for cell in value.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                yield cell.cell_contents
        yield from (value.__globals__.get(name) for name in _global_names(value.__code__))
    if type(value).__dictoffset__ and not isinstance(value, type | ModuleType):
        yield from list(vars(value).values())


def _global_names(code: Any) -> Iterator[str]:
    """Yield the names that a function may look up globally, including those in its comprehensions."""
    yield from code.co_names
    for inner in filter(inspect.iscode, code.co_consts):
        yield from _global_names(inner)


def _label_names(model: Any) -> list[str]:
    """Return the labels in the configuration of a model of Transformers. The list is empty if it has none, or only the
    defaults, which say nothing about the classes."""
    id2label = getattr(getattr(model, "config", None), "id2label", None)
    labels = sorted(id2label.items()) if isinstance(id2label, Mapping) else []
    if all(name == f"LABEL_{index}" for index, name in labels):
        return []
    return [str(name) for _, name in labels]


def _vocabulary(tokenizer: Any) -> list[str]:
    """Return the tokens in the order of their ids; empty without a tokenizer, or if it does not map tokens to ids."""
    if tokenizer is None:
        return []
    try:
        ids = tokenizer.get_vocab()
    except NotImplementedError, TypeError:  # Some have no vocabulary, or a method of this name with another meaning.
        return []
    return sorted(ids, key=lambda token: (ids[token], token)) if isinstance(ids, Mapping) else []
