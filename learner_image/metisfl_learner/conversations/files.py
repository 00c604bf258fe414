"""Reads the conversations of a JSON file one by one, so that memory does not grow with the file."""

import io
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TextIO

from metisfl.exits import ConfidentialError, DataError
from metisfl_learner.conversations.forms import Conversation, conversation_of, has_form

_CHUNK_CHARACTERS = 1 << 20
_MAX_RECORD_CHARACTERS = 16 << 20
_BETWEEN_RECORDS = re.compile(r"[\s,\[\]\ufeff]*")
"""With these skipped, an array of records reads like JSON Lines."""


class ConversationError(ConfidentialError, DataError):
    """An error in a file of conversations. Its message can quote the file."""

    def __init__(self, file: Path, problem: str) -> None:
        super().__init__(f"{file}: {problem}", shared="the conversations cannot be used; the learner's log says why")


def has_conversations(file: Path) -> bool:
    """Return whether the file begins with a record in one of the known forms."""
    try:
        return has_form(next(_records(file))[1])
    except ConversationError, StopIteration:
        return False


def read_conversations(file: Path, person: str | None = None) -> Iterator[tuple[int, Conversation]]:
    """Yield each conversation of a file of JSON Lines or with a JSON array, and the line in which it begins.

    `person` is the key under which each record names its person. Raises ConversationError.
    """
    for line, record in _records(file):
        try:
            yield line, conversation_of(record, person)
        except ValueError as error:
            raise ConversationError(file, f"line {line}: {error}") from None


def keys_of(file: Path) -> set[str]:
    """Return the keys that have a value in some conversation of the file. Raises ConversationError."""
    records = (record for _, record in _records(file) if has_form(record))
    return {key for record in records for key, value in record.items() if value not in (None, "")}


def read_lines(file: Path) -> Iterator[tuple[int, str]]:
    """Yield the number and the text of each line that is not empty. Raises ConversationError."""
    with _opened(file) as text:
        yield from ((number, line.strip()) for number, line in enumerate(text, 1) if line.strip())


def _records(file: Path) -> Iterator[tuple[int, Any]]:
    decoder = json.JSONDecoder()
    buffer = ""
    position = 0
    line = 1
    with _opened(file) as text:
        while True:
            start = _BETWEEN_RECORDS.match(buffer, position).end()  # type: ignore[union-attr]  # it always matches
            line += buffer.count("\n", position, start)
            try:
                record, position = decoder.raw_decode(buffer, start)
            except json.JSONDecodeError as error:
                # A record that the end of the buffer has cut looks invalid too.
                rest = buffer[start:]
                chunk = text.read(_CHUNK_CHARACTERS) if len(rest) < _MAX_RECORD_CHARACTERS else ""
                if not (chunk or rest):
                    return
                if not chunk:
                    raise ConversationError(file, _about_invalid(error, start, line)) from None
                buffer, position = rest + chunk, 0
            except RecursionError:
                raise ConversationError(file, f"line {line}: its JSON values are nested too deeply") from None
            else:
                yield line, record
                line += buffer.count("\n", start, position)


def _about_invalid(error: json.JSONDecodeError, start: int, line: int) -> str:
    """Describe the error in the record that begins at position `start` of the parsed text, and in this `line`."""
    if error.doc.find("\n", error.pos) < 0 and len(error.doc) - start >= _MAX_RECORD_CHARACTERS:
        return f"line {line} has more than {_MAX_RECORD_CHARACTERS:,} characters; put each conversation in its own line"
    return f"the record that begins in line {line} is not valid JSON: {error.msg.removesuffix(' at')}"


@contextmanager
def _opened(file: Path) -> Iterator[TextIO]:
    try:
        with file.open("rb") as content:
            yield io.TextIOWrapper(content, json.detect_encoding(content.peek(4)[:4]))
    except OSError as error:
        raise ConversationError(file, f"it cannot be read: {error.strerror or error}") from None
    except UnicodeError:
        raise ConversationError(file, "it is not UTF-8 text; save it as UTF-8") from None
