"""Checks that a learner's members have the form that its base class documents.

A subclass may use such a name for something else by accident, as in `self.input_names = ["age"]`. It is refused at the
start, because it could otherwise fail only after the training.
"""

import inspect
from collections.abc import Callable, Iterable, Mapping, Set
from functools import cache
from typing import Any

from metisfl.user_code.signatures import signature_of
from metisfl.wire.input_names import NameList
from metisfl_learner.learner import Learner

_MAPPINGS: Mapping[str, tuple[str, Callable[[Any], bool]]] = {
    "input_names": (
        'a dictionary of lists, such as {"columns": ["age", "weight"]}',
        lambda names: isinstance(names, Iterable | NameList) and not isinstance(names, str | bytes | Set | Mapping),
    ),
    "ties": ("a dictionary from names of tensors to names of tensors", lambda name: isinstance(name, str)),
}
"""For each attribute that is a mapping: its form in words, and the test for its values."""


def check_members(learner: Learner) -> None:
    """Raise TypeError if a learner has replaced a method or a mapping of its base class with something else."""
    for name in _MAPPINGS:
        _mapping(learner, name)
    for name, (function, signature) in _inherited_methods(type(learner).__mro__).items():
        member = getattr(learner, name)
        is_replaced = getattr(member, "__func__", None) is not function
        if is_replaced and not _takes_arguments_of(signature, member):
            raise _malformed(learner, name, f"a method with the arguments ({', '.join(signature.parameters)})")


def declare(learner: Learner, name: str, found: Mapping[str, Any]) -> None:
    """Add the entries that an adapter has `found` to the learner's mapping `name`, whose own entries take precedence.

    Raises TypeError.
    """
    setattr(learner, name, {**found, **_mapping(learner, name)})


def _mapping(learner: Learner, name: str) -> Mapping[str, Any]:
    """Return the learner's attribute `name`. Raises TypeError unless it is a mapping with the documented values."""
    form, is_valid = _MAPPINGS[name]
    value = getattr(learner, name)
    if not isinstance(value, Mapping) or not all(map(is_valid, value.values())):
        raise _malformed(learner, name, form)
    return value


def _malformed(learner: Learner, name: str, form: str) -> TypeError:
    return TypeError(
        f"{type(learner).__name__}.{name} must be {form}, because its base class has a member of that name; if it has "
        "another purpose, rename it"
    )


@cache
def _inherited_methods(bases: tuple[type, ...]) -> dict[str, tuple[object, inspect.Signature]]:
    """Return the public methods that this package's classes in `bases` implement, with signatures without `self`."""
    methods: dict[str, tuple[object, inspect.Signature]] = {}
    for base in reversed(bases):
        if base.__module__.startswith("metisfl_learner."):
            for name, member in vars(base).items():
                is_abstract = getattr(member, "__isabstractmethod__", False)
                if inspect.isfunction(member) and not name.startswith("_") and not is_abstract:
                    methods[name] = member, signature_of(member.__get__(base))
    return methods


def _takes_arguments_of(signature: inspect.Signature, method: Any) -> bool:
    """Return whether `method` can be called with the arguments of `signature`. Its decorators may add further ones."""
    keywords = {name: None for name, each in signature.parameters.items() if each.kind is each.KEYWORD_ONLY}
    positional = [None] * (len(signature.parameters) - len(keywords))
    try:
        signature_of(method, follow_wrapped=False).bind(*positional, **keywords)
    except TypeError:
        return False
    return True
