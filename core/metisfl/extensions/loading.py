"""Loads the classes that `custom` names in a spec, and calls them."""

import inspect
from collections.abc import Callable
from pathlib import Path

from metisfl.extensions.interfaces import Aggregation, Extension, Selection
from metisfl.spec.custom import CustomSpec
from metisfl.user_code.entrypoints import ClassKind, CodeError, explain

AGGREGATION: ClassKind[Aggregation] = ClassKind(Aggregation, "metisfl.extensions.Aggregation", "rule", "controller")
SELECTION: ClassKind[Selection] = ClassKind(Selection, "metisfl.extensions.Selection", "selection", "controller")


class ExtensionError(ValueError):
    """The user's rule or selection cannot be loaded, has failed, or has returned something unusable."""


def load[E: Extension](kind: ClassKind[E], spec: CustomSpec) -> type[E]:
    """Import the class of a rule or selection. Raises ExtensionError."""
    try:
        user_class = kind.load(spec.entrypoint)
    except CodeError as error:
        raise ExtensionError(str(error)) from error
    if user_class.__init__ is not kind.base.__init__:
        raise ExtensionError(
            f"entrypoint {spec.entrypoint}: {user_class.__name__} must not define __init__, because each round has a "
            "new instance; read self.parameters in its method, where a rule can keep arrays in self.state"
        )
    return user_class


def call[T](instance: Extension, method: str, run: Callable[[], T]) -> T:
    """Call `run`, which runs a method of the user's instance, and return its result.

    Raises ExtensionError if the method raises, or if it sets a new attribute, which would be lost after the round.
    """
    attributes = set(vars(instance))
    try:
        result = run()
    except (Exception, SystemExit) as error:
        raise ExtensionError(f"{type(instance).__name__}.{method}() raised {explain(error)}") from error
    if added := sorted(vars(instance).keys() - attributes):
        advice = "keep it in self.state" if isinstance(instance, Aggregation) else "a selection has no state of its own"
        raise ExtensionError(
            f"{described(instance, method)} set self.{added[0]}, which would be lost after this round; {advice}"
        )
    return result


def described(instance: Extension, method: str) -> str:
    """Return a method's name and location for messages, such as `Mean.aggregate() (mine.py, line 7)`."""
    code = getattr(inspect.unwrap(getattr(instance, method)), "__code__", None)
    where = f" ({Path(code.co_filename).name}, line {code.co_firstlineno})" if code else ""
    return f"{type(instance).__name__}.{method}(){where}"
