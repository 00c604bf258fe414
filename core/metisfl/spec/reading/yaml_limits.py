"""Refuses YAML that is too large with its aliases expanded, before any object is built.

With aliases, a few lines can stand for billions of values or gigabytes of text.
"""

from collections.abc import Iterable
from contextlib import suppress

import yaml

from metisfl.spec.problems import SpecError

# etcd stores objects of at most 1.5 MiB, so a file that can be applied is not much larger.
MAX_FILE_BYTES = 4 * 1024 * 1024
MAX_VALUES = 200_000
MAX_DEPTH = 100
MAX_DOCUMENTS = 1000

TOO_DEEP = f"nested more than {MAX_DEPTH} levels deep"


def check_limits(text: str) -> None:
    """Raise SpecError if the text is too large or too deep. Syntax errors are left to the loader."""
    # Try libyaml first, which needs a second where the Python parser needs a minute. It stops at some text that the
    # Python parser accepts, so that one is the fallback.
    for parser in (getattr(yaml, "CSafeLoader", yaml.SafeLoader), yaml.SafeLoader):
        with suppress(yaml.YAMLError, UnicodeError):
            _count(yaml.parse(text, Loader=parser))
            return


def line_of(part: yaml.Node | yaml.Event) -> str:
    return f"line {part.start_mark.line + 1}" if part.start_mark else ""


def _count(events: Iterable[yaml.Event]) -> None:
    """Count the documents, values and characters of YAML with its aliases expanded. Raises SpecError beyond a limit."""
    documents = values = characters = 0
    # The values and characters that each anchor stands for.
    anchor_sizes: dict[str | None, tuple[int, int]] = {}
    # For each open list or mapping: its anchor, and the counts before it.
    open_collections: list[tuple[str | None, int, int]] = []
    for event in events:
        if isinstance(event, (yaml.ScalarEvent, yaml.AliasEvent)):
            if isinstance(event, yaml.ScalarEvent):
                anchor_sizes[event.anchor] = (1, len(event.value))
            more_values, more_characters = anchor_sizes.get(event.anchor, (1, 0))
            values += more_values
            characters += more_characters
        elif isinstance(event, yaml.CollectionStartEvent):
            open_collections.append((event.anchor, values, characters))
            values += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, values_before, characters_before = open_collections.pop()
            anchor_sizes[anchor] = (values - values_before, characters - characters_before)
        elif isinstance(event, yaml.DocumentStartEvent):
            documents += 1

        if len(open_collections) > MAX_DEPTH + 1:
            raise SpecError([TOO_DEEP])
        if documents > MAX_DOCUMENTS:
            raise SpecError([f"{line_of(event)}: more than {MAX_DOCUMENTS} documents"])
        if values > MAX_VALUES:
            raise SpecError([f"{line_of(event)}: more than {MAX_VALUES} values"])
        if characters > MAX_FILE_BYTES:
            raise SpecError([f"{line_of(event)}: more than {MAX_FILE_BYTES >> 20} MiB of text with aliases expanded"])
