"""Compares what two releases have shown to programs. Every old key must keep its type, its value and its order."""

import json
import math
import re
from collections.abc import Iterator
from typing import Any

_VARYING = re.compile(
    r"""
    [sS]econds | (Time|At|Seen|[sS]ha256|\.uid|\.configuration|\.bytes|\.versions\.[\w-]+)$
    | \.learners\[.*\]\.(connected|activity|state)$
    | \.(message|ending|detail|summary|federationYaml)$
    """,
    re.VERBOSE,
)
"""The paths of which only the type is compared: what differs between two runs, and text for people."""

_NAMES = ("name", "id", "type", "reason")
"""The keys that identify an item of a list."""


def differences_between(before: dict[str, Any], now: dict[str, Any]) -> list[str]:
    """Return a line for each difference. New keys are allowed, and so are new named items at the end of a list."""
    return [f"{job}: {line}" for job in before for line in _of_values(before[job], now[job], "")]


def _of_values(before: Any, now: Any, path: str) -> Iterator[str]:
    if type(before) is not type(now):
        yield _changed(path, before, now)
    elif path == ".sends":
        yield from (f"the site now also sends {answer}" for answer in now if answer not in before)
        yield from (f"the site no longer sends {answer}" for answer in before if answer not in now)
    elif isinstance(before, dict):
        yield from _of_objects(before, now, path)
    elif isinstance(before, list) and path.endswith(".warnings"):
        yield from _of_objects(_sorted_warnings(before), _sorted_warnings(now), path)
    elif isinstance(before, list):
        yield from _of_lists(before, now, path)
    elif not (before == now or _VARYING.search(path) or _is_rounding(before, now)):
        yield _changed(path, before, now)


def _of_objects(before: dict[str, Any], now: dict[str, Any], path: str) -> Iterator[str]:
    for key, value in before.items():
        if key in now:
            yield from _of_values(value, now[key], f"{path}.{key}")
        else:
            yield f"{path}.{key} is missing"
    old_order, new_order = [key for key in before if key in now], [key for key in now if key in before]
    if old_order != new_order:
        yield _changed(f"the order of {path or 'the keys'}", old_order, new_order)


def _of_lists(before: list[Any], now: list[Any], path: str) -> Iterator[str]:
    old, new = _by_name(before), _by_name(now)
    if old and new:
        kept = [name for name in old if name in new]
        if kept != list(new)[: len(kept)]:
            yield _changed(f"the order of {path}", list(old), list(new))
        for name, item in old.items():
            if name in new:
                yield from _of_values(item, new[name], f"{path}[{name}]")
            else:
                yield f"{path}[{name}] is missing"
    elif len(before) != len(now):
        yield _changed(f"the length of {path}", len(before), len(now))
    else:
        # The items of a list usually differ for one reason, so the first difference of each field is enough.
        first = {}
        for index, pair in enumerate(zip(before, now, strict=True)):
            for line in _of_values(*pair, f"{path}[{index}]"):
                first.setdefault(line.replace(f"{path}[{index}]", "").partition(" was ")[0], line)
        yield from first.values()


def _by_name(items: list[Any]) -> dict[str, Any]:
    """Return the items by their names, or nothing if they have none."""
    for key in _NAMES:
        named = {item[key]: item for item in items if isinstance(item, dict) and isinstance(item.get(key), str)}
        if len(named) == len(items):
            return named
    return {}


def _sorted_warnings(warnings: list[dict[str, Any]]) -> dict[str, Any]:
    """A run lists its warnings in the order of their arrival."""
    return dict(sorted((f"{each['reason']}({each['learner']})", each) for each in warnings))


def _is_rounding(before: Any, now: Any) -> bool:
    """Whether two floats differ only as sums in float32 do, whose order depends on which site is first."""
    return isinstance(before, float) and math.isclose(before, now, rel_tol=1e-3, abs_tol=1e-5)


def _changed(what: str, before: Any, now: Any) -> str:
    return f"{what} was {json.dumps(before):.120}, and is now {json.dumps(now):.120}"
