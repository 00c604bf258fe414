"""Access to the members that the base classes of learners gained after their first release.

A subclass may have used such a name before it had a meaning, as in `self.input_names = ["age"]`. It must keep working.
So a member only overrides that of the base class if it has the documented form. Otherwise, it stays the learner's own,
and the member of the base class applies.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping, Set
from functools import lru_cache
from typing import Any, TypeVar, cast

from metisfl.wire.input_names import NameList
from metisfl_learner.learner import Learner

_Learner = TypeVar("_Learner", bound=Learner)

_MAPPINGS: Mapping[str, tuple[str, Callable[[Any], bool]]] = {
    "input_names": (
        'a dictionary of lists, such as {"columns": ["age", "weight"]}',
        lambda names: isinstance(names, Iterable | NameList) and not isinstance(names, str | bytes | Set | Mapping),
    ),
    "ties": ("a dictionary from names of tensors to names of tensors", lambda name: isinstance(name, str)),
}
"""For each attribute that is a mapping: its form in words, and the test for its values."""


def documented(learner: _Learner) -> _Learner:
    """Return a view of `learner` whose attributes are guaranteed to have their documented form.

    If a subclass uses a member's name for something else, the view warns and returns the base class's member.
    """
    return cast("_Learner", _View(learner))


def declare(learner: Learner, name: str, found: Mapping[str, Any]) -> None:
    """Add the entries that an adapter has `found` to the learner's mapping attribute `name`.

    The learner's own entries take precedence. If the learner uses the name for something else, nothing changes.
    """
    declared = getattr(learner, name)
    if _is_mapping(name, declared):
        setattr(learner, name, {**found, **declared})


class _View:
    """Forwards attribute lookups to a learner, but substitutes the base class's member for one of the wrong form."""

    def __init__(self, learner: Learner) -> None:
        self._learner = learner

    def __getattr__(self, name: str) -> Any:
        learner = self._learner
        value = getattr(learner, name)
        inherited = _inherited(learner, name)

        # Return the learner's own member if it has the documented form.
        if name in _MAPPINGS:
            if _is_mapping(name, value):
                return value
            expected_form, _ = _MAPPINGS[name]
        elif isinstance(inherited, bool):
            if isinstance(value, bool):
                return value
            expected_form = "True or False"
        elif (inspect.ismethod(value) and value == inherited) or _takes_arguments_of(inherited, value):
            return value
        else:
            expected_form = f"a method with the arguments ({', '.join(inspect.signature(inherited).parameters)})"

        # A learner need not call the constructor of its base class. Two messages would alternate in the log.
        if hasattr(learner, "context") and "MemberIgnored" not in learner.context.warnings.messages:
            learner.context.warn(
                "MemberIgnored",
                f"{type(learner).__name__}.{name} does not override the {name} of its base class, because it is not "
                f"{expected_form}. If it has another purpose, rename it to remove this warning",
            )
        return inherited


def _inherited(learner: Learner, name: str) -> Any:
    """Return the member as the nearest base class of this package defines it. Methods are bound to `learner`."""
    member = vars(_defining_base(type(learner).__mro__, name))[name]
    return member.__get__(learner) if inspect.isfunction(member) else member


@lru_cache
def _defining_base(bases: tuple[type, ...], name: str) -> type:
    return next(base for base in bases if base.__module__.startswith("metisfl_learner.") and name in vars(base))


def _is_mapping(name: str, value: Any) -> bool:
    """Return whether `value` is a mapping with the values that the attribute `name` is documented to have."""
    if not isinstance(value, Mapping):
        return False
    _, is_valid_value = _MAPPINGS[name]
    return all(map(is_valid_value, value.values()))


def _takes_arguments_of(method: Callable[..., Any], value: Any) -> bool:
    """Return whether `value` can be called with all the arguments that `method` takes."""
    parameters = inspect.signature(method).parameters.values()
    keywords = {parameter.name: None for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY}
    positional = [None] * (len(parameters) - len(keywords))
    try:
        inspect.signature(value).bind(*positional, **keywords)
    except (TypeError, ValueError):
        return False
    return True
