"""Finds state that a user's rule or selection keeps outside of its instance, where a restart would lose it."""

import hashlib
import inspect
import pickle
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from numbers import Number
from types import CodeType, FunctionType

import numpy as np

from metisfl.extensions.interfaces import Extension

_DATA = (dict, list, set, deque, tuple, str, bytearray, Number, np.ndarray, np.random.Generator, type(None))
"""The types of global variables that are watched. Others, such as loggers, may change without affecting a result."""


@contextmanager
def watching_shared_state(kind: type[Extension], warn: Callable[[str], None]) -> Iterator[None]:
    """Warns if the block changes attributes of the class, or global variables that its methods name."""
    before = _fingerprints(kind)
    yield
    changed = sorted(name for name, value in _fingerprints(kind).items() if before.get(name) != value)
    if changed:
        warn(
            f"{kind.__name__} changes {', '.join(changed)}, which a restart of the controller or --resume loses; "
            "only what a rule keeps in self.state is stored"
        )


def _fingerprints(kind: type[Extension]) -> dict[str, bytes]:
    return {name: _fingerprint(value) for name, value in _shared_values(kind)}


def _shared_values(kind: type[Extension]) -> Iterator[tuple[str, object]]:
    """Yield a description and the value of each class attribute of `kind`, and of the global data of its methods."""
    for owner in kind.__mro__:
        if owner in Extension.__mro__:
            continue
        for name, value in vars(owner).items():
            function = getattr(value, "__func__", value)
            if inspect.isfunction(function):
                yield from _global_data(function)
            elif not name.startswith(("__", "_abc_")):
                yield f"the class attribute {name}", value


def _global_data(function: FunctionType) -> Iterator[tuple[str, object]]:
    """Yield a description and the value of each global variable that the function names and that holds data."""
    variables = function.__globals__
    for name in _referenced_names(function.__code__):
        if name in variables and isinstance(variables[name], _DATA):
            yield f"the global variable {name}", variables[name]


def _referenced_names(code: CodeType) -> Iterator[str]:
    """Yield the global names and attribute names in compiled code, including those in its nested functions."""
    yield from code.co_names
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _referenced_names(inner)


def _fingerprint(value: object) -> bytes:
    """A digest of a value's content, made without copying large arrays. If the value cannot be pickled, its identity
    and length are used instead."""
    digest = hashlib.sha256()
    with suppress(Exception):
        digest.update(pickle.dumps(value, protocol=5, buffer_callback=lambda buffer: digest.update(buffer.raw())))
        return digest.digest()
    length = len(value) if isinstance(value, dict | list | set) else 0
    return str((id(value), length)).encode()
