"""Reads the objects in YAML text as plain JSON values, as strictly as the Kubernetes tools."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

import yaml

from metisfl.host.files import TextError, read_text
from metisfl.spec.problems import SpecError, path_text, shown
from metisfl.spec.typed import TypedMapping
from metisfl.spec.yaml_types import STANDARD_TAG, Dumper, Loader

# etcd stores objects of at most 1.5 MiB, so a file that can be applied is not much larger.
MAX_FILE_BYTES = 4 * 1024 * 1024
# With aliases, a few lines can stand for billions of values.
MAX_VALUES = 200_000
MAX_DEPTH = 100
MAX_DOCUMENTS = 1000

# Special spaces where YAML requires an ordinary one: before the text of a line, or after a colon or dash.
_SPECIAL_SPACE = re.compile(r"(^|[:-]) *[\u00a0\u2000-\u200b\u202f\u3000]", re.MULTILINE)
_TOO_DEEP = f"nested more than {MAX_DEPTH} levels deep"


def read_yaml(path: Path) -> str:
    """The text of a YAML file. Raises SpecError if it is not text or too large, and OSError if it cannot be read."""
    try:
        return read_text(path, MAX_FILE_BYTES)
    except TextError as error:
        raise SpecError([str(error)]) from error


def read_documents(path: Path) -> list[Any]:
    """All YAML documents of a file. Raises SpecError if the content is not plain YAML, and OSError if it cannot be
    read."""
    return list(parse_documents(read_yaml(path)))


def parse_documents(text: str, reader: type[Loader] = Loader) -> Iterator[Any]:
    """The YAML documents in `text`, one at a time. Raises SpecError."""
    try:
        _refuse_too_much(text)
        loader = reader(text)
        while loader.check_node():
            node = cast(yaml.Node, loader.get_node())
            _Inspection(loader).size(node, 0)
            yield loader.construct_document(node)
    except yaml.MarkedYAMLError as error:
        raise SpecError([_syntax_problem(error, text)]) from error
    except yaml.YAMLError as error:
        raise SpecError([f"not YAML: {' '.join(str(error).split())}"]) from error
    except (ValueError, OverflowError) as error:
        if isinstance(error, SpecError):
            raise
        raise SpecError([f"not YAML: {error}"]) from error
    except RecursionError as error:
        raise SpecError([_TOO_DEEP]) from error


def yaml_text(document: Mapping[str, Any]) -> str:
    """`document` as YAML that all readers understand in the same way."""
    text: str = yaml.dump(document, Dumper=Dumper, sort_keys=False, width=120, allow_unicode=True)
    return text


def plain(value: Any, path: tuple[str | int, ...] = ()) -> Any:
    """`value` as plain JSON types: dicts with string keys, lists, strings, numbers. Raises SpecError for anything
    else."""
    if len(path) > MAX_DEPTH:
        raise SpecError([_TOO_DEEP])
    if isinstance(value, Mapping):
        return {_key(key): plain(entry, (*path, _key(key))) for key, entry in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(entry, (*path, index)) for index, entry in enumerate(value)]
    if isinstance(value, int) and not isinstance(value, bool) and not -(2**63) <= value < 2**63:
        raise SpecError([f"{path_text(path)}: the number does not fit into 64 bits; text needs quotes"])
    if isinstance(value, float) and not math.isfinite(value):
        raise SpecError([f"{path_text(path)}: {value} is not a number that JSON can hold; text needs quotes"])
    if value is None or isinstance(value, (str, bool, int, float)):
        return value
    raise SpecError([f"{path_text(path)}: {shown(value)} is not a value that JSON can hold"])


def misread_keys(value: Any, path: tuple[str | int, ...] = ()) -> Iterator[str]:
    """One problem for each key in a file that YAML does not read as text, such as `no`, which it reads as false."""
    if isinstance(value, TypedMapping):
        for key, typed in value.typed_keys:
            if typed != _key(key):
                yield f'{path_text(path)}: the key {typed} is read as {_key(key)}; write it in quotes: "{typed}"'
    entries = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, entry in entries:
        yield from misread_keys(entry, (*path, key if isinstance(key, int) else _key(key)))


def _key(key: object) -> str:
    if isinstance(key, bool):
        return str(key).lower()
    return "null" if key is None else str(key)


class _Inspection:
    """Refuses duplicate keys, unknown tags, loops and alias bombs before any object is created from the nodes."""

    def __init__(self, loader: yaml.SafeLoader) -> None:
        self._loader = loader
        self._sizes: dict[int, int] = {}
        self._open: set[int] = set()

    def size(self, node: yaml.Node, depth: int) -> int:
        """The number of values in `node` after expanding its aliases."""
        if depth > MAX_DEPTH:
            raise SpecError([_TOO_DEEP])
        if id(node) in self._open:
            raise SpecError([f"{_line(node)}: the alias refers to what it is part of"])
        if id(node) not in self._sizes:
            self._open.add(id(node))
            self._sizes[id(node)] = 1 + sum(self.size(child, depth + 1) for child in self._children(node))
            self._open.remove(id(node))
        if self._sizes[id(node)] > MAX_VALUES:
            raise SpecError([f"{_line(node)}: more than {MAX_VALUES} values"])
        return self._sizes[id(node)]

    def _children(self, node: yaml.Node) -> list[yaml.Node]:
        if isinstance(node, yaml.MappingNode):
            self._expect_tag(node, "map")
            self._check_keys(node)
            return [part for pair in node.value for part in pair]
        if isinstance(node, yaml.SequenceNode):
            self._expect_tag(node, "seq")
            return list(node.value)
        if node.tag != f"{STANDARD_TAG}str":
            meant = self._loader.resolve(yaml.ScalarNode, node.value, (True, False))  # type: ignore[no-untyped-call]
            self._expect_tag(node, str(meant).removeprefix(STANDARD_TAG))
        return []

    def _check_keys(self, node: yaml.MappingNode) -> None:
        seen: set[str] = set()
        for key_node, _ in node.value:
            if not isinstance(key_node, yaml.ScalarNode):
                raise SpecError([f"{_line(key_node)}: a key must be text, not a list or mapping"])
            if key_node.value in seen:
                raise SpecError([f"{_line(key_node)}: key {shown(key_node.value)} is written twice"])
            seen.add(key_node.value)

    def _expect_tag(self, node: yaml.Node, name: str) -> None:
        if node.tag != f"{STANDARD_TAG}{name}":
            raise SpecError([f"{_line(node)}: the tag {shown(node.tag)} is not supported here"])


def _refuse_too_much(text: str) -> None:
    """Count the values without building objects, which libyaml does in a second if reading takes a minute. Raises
    SpecError."""
    documents = values = 0
    with suppress(yaml.YAMLError, UnicodeError):  # told by who reads it
        for event in yaml.parse(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
            documents += isinstance(event, yaml.DocumentStartEvent)
            values += isinstance(event, yaml.NodeEvent)
            if documents > MAX_DOCUMENTS:
                raise SpecError([f"{_line(event)}: more than {MAX_DOCUMENTS} documents"])
            if values > MAX_VALUES:
                raise SpecError([f"{_line(event)}: more than {MAX_VALUES} values"])


def _line(part: yaml.Node | yaml.Event) -> str:
    return f"line {part.start_mark.line + 1}" if part.start_mark else ""


def _syntax_problem(error: yaml.MarkedYAMLError, text: str) -> str:
    mark = error.problem_mark or error.context_mark
    where = f"line {mark.line + 1}, column {mark.column + 1}: " if mark else ""
    problem = str(error.problem or error.context)
    return f"{where}not YAML: {problem}{_advice(problem, text)}"


def _advice(problem: str, text: str) -> str:
    """Advice on characters that editors, chats and web pages insert into files; empty if the problem is another one."""
    if r"'\t'" in problem:
        return "; indent with spaces instead of tabs"
    if "'`'" in problem:
        return "; leave out the lines with ``` around the text"
    if found := _SPECIAL_SPACE.search(text):
        line = text.count("\n", 0, found.end()) + 1
        return f"; line {line} has a non-breaking or other special space, which YAML takes for a letter: type it anew"
    return ""
