"""PyYAML's loader and dumper with the types of JSON and kubectl."""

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
        tag: str = super().resolve(kind, value, implicit)  # type: ignore[arg-type]
        if _is_typed(kind, implicit) and tag != f"{STANDARD_TAG}merge":
            return _kubectl_tag(value)
        return tag


class Dumper(yaml.SafeDumper):
    """Adds quotes to strings that Python or kubectl would read as another type."""

    def resolve(self, kind: type[yaml.Node], value: Any, implicit: Any) -> str:
        tag: str = super().resolve(kind, value, implicit)  # type: ignore[arg-type]
        if _is_typed(kind, implicit) and tag == f"{STANDARD_TAG}str":
            return _kubectl_tag(value)
        return tag


def _kubectl_tag(text: str) -> str:
    """Return the YAML tag of the type that kubectl reads for this text without quotes."""
    return f"{STANDARD_TAG}{_TAGS[type(kubectl_value(text))]}"


def _is_typed(kind: type[yaml.Node], implicit: tuple[bool, bool]) -> bool:
    """Whether the type is derived from the text, because the value has no quotes."""
    return kind is yaml.ScalarNode and implicit[0]


def _construct_mapping(loader: Loader, node: yaml.MappingNode) -> Iterator[TypedMapping]:
    """Construct a mapping that remembers how its unquoted keys and values were typed.

    As PyYAML expects, the mapping is yielded empty and filled afterwards.
    """
    mapping = TypedMapping()
    yield mapping
    mapping.update(loader.construct_mapping(node))
    # Merge keys have already been resolved.
    entries = [(loader.construct_object(key_node), key_node, value_node) for key_node, value_node in node.value]
    mapping.typed = {key: value_node.value for key, _, value_node in entries if _is_unquoted_scalar(value_node)}
    mapping.typed_keys = [(key, key_node.value) for key, key_node, _ in entries if _is_unquoted_scalar(key_node)]


def _construct_list(loader: Loader, node: yaml.SequenceNode) -> Iterator[TypedList]:
    """Construct a list that remembers how its unquoted values were typed. It is yielded empty and filled afterwards."""
    items = TypedList()
    yield items
    items.extend(loader.construct_sequence(node))
    items.typed = {index: value.value for index, value in enumerate(node.value) if _is_unquoted_scalar(value)}


def _is_unquoted_scalar(node: yaml.Node) -> bool:
    return isinstance(node, yaml.ScalarNode) and not node.style


def _kubectl_scalar(_: KubectlLoader, node: yaml.ScalarNode) -> Any:
    return kubectl_value(node.value)


Loader.add_constructor(f"{STANDARD_TAG}map", _construct_mapping)
Loader.add_constructor(f"{STANDARD_TAG}seq", _construct_list)
for _name in ("bool", "int", "float", "null"):
    KubectlLoader.add_constructor(f"{STANDARD_TAG}{_name}", _kubectl_scalar)
