"""The fields of `spec` as a flat table, for comparing and tracking runs."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from metisfl.host.urls import redacted
from metisfl.spec.federation import FederationSpec
from metisfl.spec.fields import as_document

_SECRET = re.compile(
    r"(?i)(^|\.)env\.|\.initContainers\..*\.(args|command)$"
    r"|\.parameters\..*(passw|passphrase|secret|credential|(api|access|private).?key|token$)"
)


def flat_fields(spec: FederationSpec) -> dict[str, str]:
    """Return every field of the spec, including defaults, as text by its path, such as
    `learnerGroups.north.replicas`.
    """
    return dict(_leaves("", as_document(spec)))


def flat_values(path: str, document: dict[str, Any]) -> dict[str, str]:
    """Return the values of another document like `flat_fields`, with paths that begin with `path`."""
    return dict(_leaves(path, document))


def shown_value(path: str, value: str, hidden: re.Pattern[str] = _SECRET) -> str:
    """A field's value for others to see, without credentials in URLs.

    `hidden` matches the paths whose values are not shown. By default, these are environment variables, the commands of
    init containers, and parameters whose names suggest a secret.
    """
    return "…" if hidden.search(path) else redacted(_unescaped(value))


def _unescaped(value: str) -> str:
    """Return a value in JSON with its letters instead of their escapes, and any other value as it is."""
    if "\\u" in value:
        with suppress(ValueError):
            return json.dumps(json.loads(value), ensure_ascii=False)
    return value


def field_changes(
    earlier: FederationSpec, current: FederationSpec, hidden: re.Pattern[str] = _SECRET
) -> dict[str, str]:
    """Describe each field that differs between two specs, by its path, with the values that `shown_value` gives.

    The fields of a learner group that only one of the specs has are left out.
    """
    before = flat_fields(earlier)
    after = flat_fields(current)
    unshared_groups = group_names(earlier) ^ group_names(current)
    unshared_prefixes = tuple(f"learnerGroups.{name}." for name in unshared_groups)
    changes = {}
    for path in before | after:
        if before.get(path) != after.get(path) and not path.startswith(unshared_prefixes):
            old = shown_value(path, before[path], hidden) if path in before else "unset"
            new = shown_value(path, after[path], hidden) if path in after else "unset"
            changes[path] = f"{path} is {new} instead of {old}"
    return changes


def group_names(spec: FederationSpec) -> set[str]:
    return {group.name for group in spec.learner_groups}


def _leaves(path: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield the dotted path and the text of each value below `path`. A list of objects is treated as a mapping."""
    if isinstance(value, list) and all(isinstance(entry, dict) for entry in value):
        for key, entry in _by_name_or_index(value).items():
            # An entry can matter although it has no values, such as the volume {name: tmp, emptyDir: {}}.
            yield from list(_leaves(f"{path}.{key}", entry)) or [(f"{path}.{key}", json.dumps(entry))]
    elif isinstance(value, dict):
        for key, child in value.items():
            yield from _leaves(f"{path}.{key}" if path else key, child)
    else:
        yield path, value if isinstance(value, str) else json.dumps(value)


def _by_name_or_index(entries: list[dict[str, Any]]) -> dict[Any, dict[str, Any]]:
    """Key the objects of a list by their names if these are distinct, and otherwise by their indices."""
    names = [str(entry.get("name", "")) for entry in entries]
    if not all(names) or len(set(names)) != len(names):
        return dict(enumerate(entries))
    by_name = {}
    for entry in entries:
        by_name[entry["name"]] = {key: value for key, value in entry.items() if key != "name"}
    return by_name
