"""Turns the usual forms of records into conversations. Pure. The functions raise ValueError."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from xxhash import xxh3_64_intdigest

type Message = dict[str, str]
"""A `role` and a `content`, as chat templates take them."""

_FIRST_KEYS = ("messages", "conversations", "prompt", "instruction")
_ROLES = {
    "system": "system",
    "developer": "system",
    "user": "user",
    "human": "user",
    "assistant": "assistant",
    "gpt": "assistant",
}


@dataclass(frozen=True)
class Conversation:
    messages: list[Message]
    answers: list[int]
    """The indices of the messages that a model learns to write."""

    person: str | None = None

    @property
    def digest(self) -> int:
        """A 64-bit hash that copies share, whatever their form, their spaces, and their upper and lower case."""
        return xxh3_64_intdigest(repr([each["content"].casefold().split() for each in self.messages]).encode())

    @property
    def prompt(self) -> list[Message]:
        """The messages without a final one of the assistant."""
        ends_with_answer = bool(self.messages) and self.messages[-1]["role"] == "assistant"
        return self.messages[:-1] if ends_with_answer else self.messages


def has_form(record: Any) -> bool:
    return isinstance(record, Mapping) and any(record.get(key) is not None for key in _FIRST_KEYS)


def conversation_of(record: Any, person: str | None = None) -> Conversation:
    """Read a record with `messages`, ShareGPT's `conversations`, `prompt` and `completion`, or Alpaca's fields.

    `person` is the key under which it names its person.
    """
    if not has_form(record):
        raise ValueError("a conversation needs `messages`, `conversations`, `prompt` or `instruction`")
    context, turns = _turns_of(record)
    messages = [_message(turn) for turn in (*context, *turns)]
    answers = []
    has_question = False  # An opening greeting answers nothing.
    for index, message in enumerate(messages):
        has_question |= message["role"] == "user"
        is_excluded = index < len(context) or turns[index - len(context)].get("weight") == 0
        if message["role"] == "assistant" and message["content"].strip() and has_question and not is_excluded:
            answers.append(index)
    return Conversation(messages, answers, None if person is None else _person(record, person))


def _turns_of(record: Mapping[str, Any]) -> tuple[list[Any], list[Any]]:
    """Return the turns that are only context, and the later ones, whose answers count."""
    context = _as_turns(record.get("system") or None, "system")
    for key in ("messages", "conversations"):
        if (turns := record.get(key)) is not None:
            if not isinstance(turns, list):
                raise ValueError(f"`{key}` must be a list of messages")
            return context, turns
    if record.get("prompt") is not None and record.get("instruction") is None:
        return context + _as_turns(record["prompt"], "user"), _as_turns(record.get("completion"), "assistant")
    if record.get("history"):
        raise ValueError("`history` is not supported; write all turns as `messages`")
    parts = (_text(record.get(key)) for key in ("instruction", "input"))
    question = "\n\n".join(part for part in parts if part.strip())
    return context + _as_turns(question, "user"), _as_turns(record.get("output"), "assistant")


def _as_turns(value: Any, role: str) -> list[Any]:
    if value is None:
        return []
    return value if isinstance(value, list) else [{"role": role, "content": value}]


def _message(turn: Any) -> Message:
    if not isinstance(turn, Mapping) or turn.keys().isdisjoint(("content", "value", "tool_calls")):
        raise ValueError("each message needs `role` and `content`, or `from` and `value`")
    if turn.get("tool_calls") or turn.get("function_call"):
        raise ValueError("calls of tools are not supported; remove the conversations that have them")
    role = str(turn.get("role", turn.get("from"))).strip().lower()
    if role not in _ROLES:
        raise ValueError(f"the role {role[:40]!r} is not known; use system, user or assistant")
    return {"role": _ROLES[role], "content": _text(turn.get("content", turn.get("value")))}


def _text(content: Any) -> str:
    match content:
        case None:
            return ""
        case str() | int() | float():
            # JSON can hold half of a surrogate pair, as when a program has cut a text within an emoji.
            return str(content).encode(errors="replace").decode()
        case {"type": "text", "text": text}:
            return _text(text)
        case list():
            return "".join(map(_text, content))
    raise ValueError("the content of a message must be text")


def _person(record: Mapping[str, Any], key: str) -> str:
    value = record.get(key)
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if not (name := "" if value is None else str(value).strip().casefold()):
        raise ValueError(f"the conversation names no person in `{key}`")
    return name
