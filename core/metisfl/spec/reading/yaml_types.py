"""PyYAML's loader and dumper with the types of JSON and kubectl."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import yaml

from metisfl.spec.reading.scalars import kubectl_value
from metisfl.spec.reading.typed import TypedList, TypedMapping

STANDARD_TAG = "tag:yaml.org,2002:"
_TAGS = {str: "str", bool: "bool", int: "int", float: "float", type(None): "null"}
# Read as strings, as in JSON and by kubectl.
_TEXT = (f"{STANDARD_TAG}timestamp", f"{STANDARD_TAG}value")


def _without_text_tags(resolvers: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
    return [(tag, pattern) for tag, pattern in resolvers if tag not in _TEXT]


class Loader(yaml.SafeLoader):
    """Reads values like Python, except that dates and `=` are strings."""

    yaml_implicit_resolvers = {
        first: _without_text_tags(resolvers) for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }


class KubectlLoader(Loader):
    """Reads values like kubectl."""

    def resolve(self, kind: type[yaml.Node], value: Any, implicit: Any) -> str:
        found: str = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]
        if _is_typed(kind, implicit) and found != f"{STANDARD_TAG}merge":
            return _kubectl_tag(value)
        return found


class Dumper(yaml.SafeDumper):
    """Adds quotes to strings that Python or kubectl would read as another type."""

    def resolve(self, kind: type[yaml.Node], value: Any, implicit: Any) -> str:
        found: str = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]
        if _is_typed(kind, implicit) and found == f"{STANDARD_TAG}str":
            return _kubectl_tag(value)
        return found


def _kubectl_tag(text: str) -> str:
    return f"{STANDARD_TAG}{_TAGS[type(kubectl_value(text))]}"


def _is_typed(kind: type[yaml.Node], implicit: tuple[bool, bool]) -> bool:
    """Whether the type is derived from the text, because the value has no quotes."""
    return kind is yaml.ScalarNode and implicit[0]


def _mapping(loader: Loader, node: yaml.MappingNode) -> Iterator[TypedMapping]:
    """Construct a mapping that remembers how its unquoted keys and values were typed.

    As PyYAML expects, the mapping is yielded empty and filled afterwards.
    """
    mapping = TypedMapping()
    yield mapping
    mapping.update(loader.construct_mapping(node))
    # Merge keys have already been resolved.
    entries = [(loader.construct_object(key), key, value) for key, value in node.value]
    mapping.typed = {key: value.value for key, _, value in entries if _is_plain(value)}
    mapping.typed_keys = [(key, name.value) for key, name, _ in entries if _is_plain(name)]


def _list(loader: Loader, node: yaml.SequenceNode) -> Iterator[TypedList]:
    found = TypedList()
    yield found
    found.extend(loader.construct_sequence(node))
    found.typed = {index: value.value for index, value in enumerate(node.value) if _is_plain(value)}


def _is_plain(node: yaml.Node) -> bool:
    return isinstance(node, yaml.ScalarNode) and not node.style


def _kubectl_scalar(_: KubectlLoader, node: yaml.ScalarNode) -> Any:
    return kubectl_value(node.value)


Loader.add_constructor(f"{STANDARD_TAG}map", _mapping)
Loader.add_constructor(f"{STANDARD_TAG}seq", _list)
for _name in ("bool", "int", "float", "null"):
    KubectlLoader.add_constructor(f"{STANDARD_TAG}{_name}", _kubectl_scalar)
