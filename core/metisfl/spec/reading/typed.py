"""Mappings and lists that keep the text of their values in a YAML file, because `00123` is read as the number 83."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any


class TypedMapping(dict[Any, Any]):
    """A mapping from a YAML file. `typed` has the text of its values without quotes, by key. `typed_keys` has each key
    without quotes, with its text."""

    typed: Mapping[Any, str] = {}
    typed_keys: Sequence[tuple[Any, str]] = ()


class TypedList(list[Any]):
    """A list from a YAML file. `typed` has the text of its values without quotes, by index."""

    typed: Mapping[Any, str] = {}


def typed_at(document: object, path: Iterable[str | int]) -> str | None:
    """Return the value at `path` as it was typed in the file, or None if it has quotes or the document is not from a
    file.
    """
    container = None
    value = document
    for part in path:
        container = value
        try:
            value = container[part]  # type: ignore[index]
        except KeyError, IndexError, TypeError:
            return None
    return container.typed.get(part) if isinstance(container, (TypedMapping, TypedList)) else None
