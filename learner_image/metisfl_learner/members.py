"""Checks that a learner's members have the form that its base class documents.

A subclass may use such a name for something else by accident, as in `self.input_names = ["age"]`. It is refused at the
start, because it could otherwise fail only after the training.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping, Set
from functools import cache
from typing import Any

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
    for name, arguments in _inherited_methods(type(learner).__mro__).items():
        if not _takes(getattr(learner, name), arguments):
            raise _malformed(learner, name, f"a method with the arguments ({', '.join(arguments)})")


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
def _inherited_methods(bases: tuple[type, ...]) -> dict[str, list[str]]:
    """Return the required arguments of each public method that the classes of this package among `bases` define."""
    methods = {}
    for base in reversed(bases):
        if base.__module__.startswith("metisfl_learner."):
            for name, member in vars(base).items():
                if inspect.isfunction(member) and not name.startswith("_"):
                    methods[name] = inspect.getfullargspec(member)
    return {name: spec.args[1 : len(spec.args) - len(spec.defaults or ())] for name, spec in methods.items()}


def _takes(method: Any, arguments: list[str]) -> bool:
    """Return whether `method` can be called with so many arguments. Its decorators may supply further ones."""
    try:
        inspect.signature(method, follow_wrapped=False).bind(*arguments)
    except TypeError:
        return False
    return True
