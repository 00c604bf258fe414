"""Finds out whether a server's `evaluate_fn` can influence its strategy.

A rehearsal gives that function only the initial model, so it cannot see how the function reacts to a trained one.
"""

from __future__ import annotations

import dis
import inspect
import sys
from argparse import Namespace
from collections.abc import Iterator, Mapping, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from threading import Event
from types import CodeType, FunctionType, MethodType, SimpleNamespace
from typing import Any

from metisfl_learner.adapters.flower.server_probe import ProbedServer

_CONTAINERS = (MutableMapping, MutableSequence, MutableSet, SimpleNamespace, Namespace, Event)


@dataclass
class _Reach:
    """What the app's code can get at, starting from some objects."""

    objects: dict[int, Any] = field(default_factory=dict)
    read: set[str] = field(default_factory=set)
    """The outer variables that its functions use."""
    assigned: set[str] = field(default_factory=set)
    """The outer variables that its functions assign to."""


def can_influence_training(probed: ProbedServer) -> bool:
    """Return whether `evaluate_fn` shares a changeable object or a variable with the strategy or its config."""
    if probed.evaluate_fn is None:
        return False
    evaluation = _reach([probed.evaluate_fn], probed.strategy)
    training = _reach([probed.strategy, probed.train_config], probed.strategy, without=probed.evaluate_fn)
    shared = [training.objects[key] for key in evaluation.objects.keys() & training.objects.keys()]
    shares_strategy = any(each is probed.strategy or each is type(probed.strategy) for each in shared)
    shares_data = any(isinstance(each, _CONTAINERS) or _is_own_instance(each) for each in shared)
    return shares_strategy or shares_data or not evaluation.assigned.isdisjoint(training.read)


def _reach(roots: list[Any], strategy: object, without: object = None) -> _Reach:
    """Follow the references from `roots` through containers and the app's own code, but not through `without`."""
    reach, pending = _Reach(), list(roots)
    while pending:
        value = pending.pop()
        if value is without or id(value) in reach.objects:
            continue
        reach.objects[id(value)] = value
        if isinstance(value, FunctionType) and _is_own(value):
            pending += _used_by(value, reach)
        elif isinstance(value, MethodType):
            pending += [value.__self__, value.__func__]
        elif isinstance(value, partial):
            pending += [value.func, *value.args, *value.keywords.values()]
        elif isinstance(value, dict | list | tuple):
            pending += value.values() if isinstance(value, dict) else value
        elif isinstance(value, type) and _is_own(value):
            pending += [*value.__bases__, *filter(inspect.isfunction, vars(value).values())]
        elif value is strategy or _is_own_instance(value):
            pending += [type(value), *getattr(value, "__dict__", {}).values()]
    return reach


def _used_by(function: FunctionType, reach: _Reach) -> list[Any]:
    """Return the values of a function's defaults and outer variables, and add the names of the latter to `reach`."""
    outer: dict[str, Any] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        outer[name] = None
        with suppress(ValueError):  # The variable has no value yet.
            outer[name] = cell.cell_contents
    for instruction in _instructions(function.__code__):
        name = instruction.argval
        if instruction.opname in ("LOAD_GLOBAL", "STORE_GLOBAL"):
            outer[name] = function.__globals__.get(name)
        if instruction.opname in ("STORE_GLOBAL", "STORE_DEREF") and name in outer:
            reach.assigned.add(name)
    reach.read.update(outer)
    keyword_defaults: Mapping[str, Any] = function.__kwdefaults__ or {}
    return [*outer.values(), *(function.__defaults__ or ()), *keyword_defaults.values()]


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the instructions of a function, and of the functions within it."""
    yield from dis.get_instructions(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _instructions(constant)


def _is_own_instance(value: object) -> bool:
    return _is_own(type(value))


def _is_own(definition: type | FunctionType) -> bool:
    """Return whether a class or a function is the app's. The working directory is the copy of the app."""
    file = getattr(sys.modules.get(definition.__module__), "__file__", None)
    return file is not None and Path(file).is_relative_to(Path.cwd())
