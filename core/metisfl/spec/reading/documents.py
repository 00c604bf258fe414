"""Reads the objects in YAML text as plain JSON values, as strictly as the Kubernetes tools."""

import math
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, cast

import yaml

from metisfl.host.files import TextError, read_text
from metisfl.spec.problems import SpecError, path_text, shown
from metisfl.spec.reading.typed import TypedMapping
from metisfl.spec.reading.yaml_limits import MAX_DEPTH, MAX_FILE_BYTES, TOO_DEEP, check_limits, line_of
from metisfl.spec.reading.yaml_types import STANDARD_TAG, Dumper, Loader
from metisfl.text import plural

# Special spaces where YAML requires an ordinary one: before the text of a line, or after a colon or dash.
_SPECIAL_SPACE = re.compile(r"(^|[:-]) *[\u00a0\u2000-\u200b\u202f\u3000]", re.MULTILINE)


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


def parse_documents(text: str, reader: type[Loader | yaml.BaseLoader] = Loader) -> Iterator[Any]:
    """The YAML documents in `text`, one at a time. Raises SpecError."""
    try:
        check_limits(text)
        loader = reader(text)
        while loader.check_node():
            node = cast(yaml.Node, loader.get_node())
            _Inspection(loader).check(node)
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
        raise SpecError([TOO_DEEP]) from error


def yaml_text(document: Mapping[str, Any]) -> str:
    """`document` as YAML that all readers understand in the same way."""
    text: str = yaml.dump(document, Dumper=Dumper, sort_keys=False, width=120, allow_unicode=True)
    return text


def plain(value: Any, path: tuple[str | int, ...] = ()) -> Any:
    """`value` as plain JSON types: dicts with string keys, lists, strings, numbers. Raises SpecError for anything
    else."""
    if len(path) > MAX_DEPTH:
        raise SpecError([TOO_DEEP])
    if isinstance(value, Mapping):
        return {_key_text(key): plain(entry, (*path, _key_text(key))) for key, entry in value.items()}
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
        for key, as_typed in value.typed_keys:
            as_read = _key_text(key)
            if as_typed != as_read:
                yield f'{path_text(path)}: the key {as_typed} is read as {as_read}; write it in quotes: "{as_typed}"'

    entries: Iterable[tuple[Any, Any]] = ()
    if isinstance(value, dict):
        entries = value.items()
    elif isinstance(value, list):
        entries = enumerate(value)
    for key, entry in entries:
        yield from misread_keys(entry, (*path, key if isinstance(key, int) else _key_text(key)))


def _key_text(key: object) -> str:
    """Convert a key that YAML has read as any type to the string that it becomes in JSON."""
    if isinstance(key, bool):
        return str(key).lower()
    return "null" if key is None else str(key)


class _Inspection:
    """Refuses duplicate keys, unknown tags and loops before any object is created from the nodes."""

    def __init__(self, loader: yaml.SafeLoader | yaml.BaseLoader) -> None:
        self._loader = loader
        self._ancestor_ids: set[int] = set()

    def check(self, node: yaml.Node) -> None:
        """Check a node and all nodes below it. Raises SpecError."""
        if id(node) in self._ancestor_ids:
            raise SpecError([f"{line_of(node)}: the alias refers to what it is part of"])
        if len(self._ancestor_ids) > MAX_DEPTH:
            raise SpecError([TOO_DEEP])
        self._ancestor_ids.add(id(node))
        for child in self._children(node):
            self.check(child)
        self._ancestor_ids.remove(id(node))

    def _children(self, node: yaml.Node) -> list[yaml.Node]:
        """Check a node's tag and, for a mapping, its keys. Returns the nodes directly below it."""
        if isinstance(node, yaml.MappingNode):
            self._expect_tag(node, "map")
            self._check_keys(node)
            return [part for pair in node.value for part in pair]
        if isinstance(node, yaml.SequenceNode):
            self._expect_tag(node, "seq")
            return list(node.value)
        if node.tag != f"{STANDARD_TAG}str":
            implicit_tag = self._loader.resolve(yaml.ScalarNode, node.value, (True, False))
            self._expect_tag(node, str(implicit_tag).removeprefix(STANDARD_TAG))
        return []

    def _check_keys(self, node: yaml.MappingNode) -> None:
        seen: set[str] = set()
        for key_node, _ in node.value:
            if not isinstance(key_node, yaml.ScalarNode):
                raise SpecError([f"{line_of(key_node)}: a key must be text, not a list or mapping"])
            if key_node.value in seen:
                raise SpecError([f"{line_of(key_node)}: key {shown(key_node.value)} is written twice"])
            seen.add(key_node.value)

    def _expect_tag(self, node: yaml.Node, name: str) -> None:
        if node.tag != f"{STANDARD_TAG}{name}":
            raise SpecError([f"{line_of(node)}: the tag {shown(node.tag)} is not supported here"])


def _syntax_problem(error: yaml.MarkedYAMLError, text: str) -> str:
    """Describe a YAML syntax error in `text`, with its position and, if the cause is a common one, advice."""
    mark = error.problem_mark or error.context_mark
    where = f"line {mark.line + 1}, column {mark.column + 1}: " if mark else ""
    problem = str(error.problem or error.context)
    return f"{where}not YAML: {problem}{_character_advice(problem, text) or _indentation_advice(error, text)}"


def _indentation_advice(error: yaml.MarkedYAMLError, text: str) -> str:
    """Advice on a line's indentation; empty if the problem is another one. It names the line's key, but not its value,
    which may be a secret."""
    mark = error.problem_mark
    if mark is None or not str(error.problem).startswith(("expected <block end>", "mapping values are not")):
        return ""
    lines = text.splitlines()
    line = lines[mark.line] if mark.line < len(lines) else ""
    match = re.match(r"(?P<indent> *)(?P<key>(- +)?[\w.-]+:)", line)
    if match is None or mark.column >= match.end():
        return ""
    spaces = plural(len(match["indent"]), "space")
    return (
        f"; check the indentation of `{match['key']}` ({spaces}) and of the line above it: "
        "fields of the same parent must begin in the same column"
    )


def _character_advice(problem: str, text: str) -> str:
    """Advice on characters that editors, chats and web pages insert into files; empty if the problem is another one."""
    if r"'\t'" in problem:
        return "; indent with spaces instead of tabs"
    if "'`'" in problem:
        return "; leave out the lines with ``` around the text"
    if special_space := _SPECIAL_SPACE.search(text):
        line = text.count("\n", 0, special_space.end()) + 1
        return f"; line {line} has a non-breaking or other special space, which YAML takes for a letter: type it anew"
    return ""
