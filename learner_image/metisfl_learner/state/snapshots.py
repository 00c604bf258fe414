"""Returns an object, and everything that it refers to, to an earlier state.

That happens in place, so closures and bound methods stay valid, which they would not in a deep copy. A type of which it
is not known how to do that is refused. Modules, and what can be imported from them by name, belong to the process, and
are left as they are.
"""

import hashlib
import inspect
import logging
import pickle
import random
import re
import sys
import types
import weakref
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import cache, partial
from pathlib import PurePath
from typing import Any, NamedTuple

import numpy as np

_HEAP_TYPE = 1 << 9
_IMMUTABLE_TYPE = 1 << 8
_VALUES = (str, bytes, int, float, complex, range, types.NoneType, PurePath, Enum, re.Pattern, np.generic, np.dtype)
_OF_PROCESS = (types.ModuleType, logging.Logger, np.ufunc, types.MethodDescriptorType)
_CACHE = type(cache(len))


class SnapshotError(Exception):
    """The object refers to something whose state cannot be restored."""


@dataclass(frozen=True)
class Saved:
    """The saved state of one object, apart from its attributes, with the function that restores it."""

    parts: Iterable[tuple[str, Any]] = ()
    """The objects that it refers to, each with what is appended to its path, such as "[0]"."""

    restore: Callable[[], object] | None = None
    value: str | None = None
    """A text that is equal for objects with the same content."""
    empty: Any = None
    """A built-in collection that only has to be emptied, instead of `restore`."""


class GlobalGenerator(NamedTuple):
    """The functions of a library's global generator of random numbers."""

    seed: Callable[[int], object]
    get_state: Callable[[], Any]
    """Returns the generator's state, in a form that can be compared with ==."""
    set_state: Callable[[Any], object]


class Snapshot:
    """Saves the state of the objects in `roots` and of all that they refer to, so that `restore` can return to it.

    Arrays are copied. Each object is identified by a path that begins with its root's name. Raises SnapshotError for an
    object that cannot be restored.
    """

    def __init__(self, /, **roots: object) -> None:
        self.values: dict[str, str] = {}
        """The `Saved.value` of each object that has one, by its path."""

        self._restorers: list[Callable[[], object]] = []
        self._empty: list[Any] = []
        seen: dict[int, object] = {}  # It refers to the objects, so that no other one can get their id.
        waiting = deque(roots.items())
        while waiting:
            path, current = waiting.popleft()
            if _is_value(current):
                self.values[path] = repr(current)
            elif id(current) not in seen and not _belongs_to_process(current):
                seen[id(current)] = current
                for saved in _saved(current, path):
                    waiting.extend((path + suffix, part) for suffix, part in saved.parts)
                    if saved.restore is not None:
                        self._restorers.append(saved.restore)
                    if saved.empty is not None:
                        self._empty.append(saved.empty)
                    if saved.value is not None:
                        self.values[path] = saved.value

    def restore(self) -> None:
        """Return everything to the saved state. Raises SnapshotError, or an exception of a library, after a change that
        cannot be undone."""
        # Each PyTorch module has a dozen of these, which nearly always are still empty.
        for collection in filter(None, self._empty):
            collection.clear()
        for restore in self._restorers:
            restore()


def digest(array: Any) -> str:
    """Return the `Saved.value` of an array."""
    return hashlib.sha256(np.ascontiguousarray(array).reshape(-1).view(np.uint8).data).hexdigest()


def _is_value(value: Any) -> bool:
    """Return whether an object is an immutable value.

    Two kinds of objects are not, despite their types: instances of subclasses that have attributes, and rows of
    structured arrays (`np.void`), which are views.
    """
    has_state = isinstance(value, np.void) or (hasattr(value, "__dict__") and not isinstance(value, Enum | PurePath))
    return isinstance(value, _VALUES) and not has_state


def _belongs_to_process(value: Any) -> bool:
    """Return whether an object is of a kind that the whole process shares, or is a callable with an importable name."""
    if isinstance(value, _OF_PROCESS):
        return True
    if not callable(value):
        return False
    name = getattr(value, "__qualname__", None)
    if not isinstance(name, str):
        return False

    # Look the name up in the callable's module, and see whether it leads to the same object.
    importable: Any = sys.modules.get(getattr(value, "__module__", ""))
    for part in name.split("."):
        importable = getattr(importable, part, None)
    return importable is value


def _saved(value: Any, path: str) -> list[Saved]:
    """Save one object's own state and its attributes. Raises SnapshotError if it could not be restored."""
    kind: type = type(value)
    # The first class that is known, or that has state beside its attributes, decides how the object is saved.
    base = next(ancestor for ancestor in kind.__mro__ if ancestor in SAVERS or not _has_only_attributes(ancestor))
    # The attributes of a class are not saved, so a class that a function defines could carry state.
    has_saver = base in SAVERS and (kind is base or _belongs_to_process(kind))
    saved = SAVERS[base](value) if has_saver else None
    if saved is None:
        raise SnapshotError(
            f"{path}, of type {kind.__qualname__}, cannot be reset; unless it is a part of the model, create it in "
            "load_client()"
        )
    if method := _cached_method(kind):
        raise SnapshotError(
            f"{path}.{method}() has a cache, which would give a client the result of the one before; use "
            "functools.cached_property, or a cached function outside the class"
        )

    has_attributes = kind.__dictoffset__ != 0
    if not has_attributes:
        return [saved]
    attributes = vars(value)
    # Most objects of a PyTorch module are ordered dictionaries, which could have attributes, but never change class.
    if not attributes and kind.__flags__ & _IMMUTABLE_TYPE:
        return [saved, Saved(empty=attributes)]
    saved_attributes = dict(attributes)

    def restore() -> None:
        if type(value) is not kind:
            object.__setattr__(value, "__class__", kind)
        if vars(value) is not attributes:
            object.__setattr__(value, "__dict__", attributes)
        attributes.clear()
        attributes.update(saved_attributes)

    return [saved, Saved([(f".{name}", part) for name, part in saved_attributes.items()], restore)]


@cache
def _cached_method(kind: type) -> str | None:
    """Return the name of a method or property with `functools.cache`, whose key is the instance."""
    for base in kind.__mro__:
        for name, member in vars(base).items():
            function = member.fget if isinstance(member, property) else member
            if isinstance(function, types.FunctionType):
                function = inspect.unwrap(function, stop=lambda wrapper: isinstance(wrapper, _CACHE))
            if isinstance(function, _CACHE):
                return name
    return None


def _has_only_attributes(kind: type) -> bool:
    """Return whether a class is written in Python, and adds no state beside `__dict__`."""
    # A class statement creates a mutable heap type. An extension can do that too, but then usually has a native
    # `__new__`.
    is_mutable_heap_type = kind.__flags__ & (_HEAP_TYPE | _IMMUTABLE_TYPE) == _HEAP_TYPE
    has_native_new = isinstance(vars(kind).get("__new__"), types.BuiltinFunctionType)
    if not is_mutable_heap_type or has_native_new:
        return False

    has_slots = any(isinstance(member, types.MemberDescriptorType) for member in vars(kind).values())
    return not has_slots


def _items(values: Iterable[Any]) -> list[tuple[str, Any]]:
    """Return the items of a sequence as `Saved.parts`."""
    return [(f"[{index}]", item) for index, item in enumerate(values)]


def _entries(mapping: Mapping[Any, Any]) -> list[tuple[str, Any]]:
    """Return the values of a mapping, and those keys that are not immutable values, as `Saved.parts`.

    If a key is not a string, the path has its position instead. Such keys can differ between equal objects, as the
    numbers of PyTorch's hooks do.
    """
    values = []
    for position, (key, item) in enumerate(mapping.items()):
        subscript = key if isinstance(key, str) else position
        values.append((f"[{subscript!r}]", item))
    return values + _items(key for key in mapping if not _is_value(key))


def _save_dictionary(kind: Any, value: Any) -> Saved:
    """Save a dictionary with the methods of its built-in class `kind`, which a subclass may have overridden."""
    before = dict(kind.items(value))

    def restore() -> None:
        kind.clear(value)
        if type(value) is kind:
            value.update(before)
        else:
            for key, item in before.items():
                kind.__setitem__(value, key, item)

    parts = [*_entries(before), (".default_factory", getattr(value, "default_factory", None))]
    return Saved(parts, empty=value) if type(value) is kind and not before else Saved(parts, restore)


def _save_collection(kind: Any, add: Callable[[Any, Any], object], value: Any) -> Saved:
    """Save a list, deque or set of the built-in class `kind`. `add` is the method that adds many items to it."""
    before = list(kind.__iter__(value))

    def restore() -> None:
        kind.clear(value)
        add(value, before)

    return Saved(empty=value) if type(value) is kind and not before else Saved(_items(before), restore)


def _saver_of_members(*names: str) -> Callable[[Any], Saved]:
    """Return a saver for objects that only refer to others, through the attributes with these names."""
    return lambda value: Saved([(f".{name}", getattr(value, name)) for name in names])


def _save_cell(cell: types.CellType) -> Saved | None:
    try:
        contents = cell.cell_contents
    except ValueError:  # The variable has no value yet.
        return None
    return Saved([("", contents)], restore=partial(setattr, cell, "cell_contents", contents))


def _save_array(array: Any) -> Saved | None:
    """Save a copy of a writable array. Returns None for an array of objects, which cannot be restored."""
    if array.dtype.hasobject:
        return None
    if not array.flags.writeable:
        # A read-only view can still change through the array that owns its memory.
        parts = [(".base", array.base)] if isinstance(array.base, np.ndarray) else []
        return Saved(parts, value=digest(array))

    before = array.copy()

    def restore() -> None:
        if (array.shape, array.dtype) != (before.shape, before.dtype):
            raise SnapshotError("the shape or dtype of an array has been changed in place")
        array.flags.writeable = True
        np.copyto(array, before)

    return Saved(restore=restore, value=digest(array))


def _save_generator(generator: Any) -> Saved:
    before = pickle.dumps(generator.__getstate__())
    return Saved(restore=lambda: generator.__setstate__(pickle.loads(before)), value=before.hex())


def _numpy_state() -> bytes:
    return pickle.dumps(np.random.get_state())


SAVERS: dict[type, Callable[[Any], Saved | None]] = {
    object: lambda _: Saved(),
    **{kind: partial(_save_dictionary, kind) for kind in (dict, OrderedDict, defaultdict)},
    list: partial(_save_collection, list, list.extend),
    deque: partial(_save_collection, deque, deque.extend),
    set: partial(_save_collection, set, set.update),
    tuple: lambda values: Saved(_items(values)),
    frozenset: lambda values: Saved(_items(values)),
    types.MappingProxyType: lambda mapping: Saved(_entries(mapping)),
    types.SimpleNamespace: lambda _: Saved(),
    types.FunctionType: _saver_of_members("__closure__", "__defaults__", "__kwdefaults__"),
    types.CellType: _save_cell,
    types.MethodType: _saver_of_members("__self__", "__func__"),
    types.BuiltinFunctionType: _saver_of_members("__self__"),
    partial: _saver_of_members("func", "args", "keywords"),
    weakref.ref: lambda reference: Saved([("()", reference())]),
    slice: _saver_of_members("start", "stop", "step"),
    np.ndarray: _save_array,
    np.random.Generator: lambda generator: _save_generator(generator.bit_generator),
    np.random.RandomState: _save_generator,
    random.Random: _save_generator,
}
"""The function that saves each type, and its subclasses in Python. It returns None for a value that it cannot restore.
Adapters add the types of their frameworks."""

GLOBAL_GENERATORS = [
    GlobalGenerator(random.seed, random.getstate, random.setstate),
    GlobalGenerator(np.random.seed, _numpy_state, lambda state: np.random.set_state(pickle.loads(state))),
]
"""The global generators of random numbers. Adapters add those of their frameworks."""
