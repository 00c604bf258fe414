"""Turns conversations into examples for a language model, with the model's own chat template."""

from array import array
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.text import plural
from metisfl_learner.conversations.files import ConversationError, read_conversations
from metisfl_learner.conversations.forms import Conversation, Message

IGNORED = -100
"""The label that the losses of Transformers ignore."""


class Example(NamedTuple):
    """The tokens of a text, and for each whether it belongs to an answer. Both have the shape (tokens,)."""

    tokens: NDArray[np.int32]
    is_answer: NDArray[np.bool_]

    def columns(self) -> dict[str, NDArray[np.int64]]:
        """Return the arguments of a causal model of Transformers."""
        tokens = self.tokens.astype(np.int64)
        return {"input_ids": tokens, "labels": np.where(self.is_answer, tokens, IGNORED)}


class Examples:
    """A data set of examples, which takes five bytes for each token."""

    def __init__(self) -> None:
        self._tokens = array("i")
        self._is_answer = bytearray()
        self._bounds = array("q", [0])
        self._digests = array("Q")

    def add(self, example: Example, digest: int) -> None:
        self._tokens.frombytes(example.tokens.tobytes())
        self._is_answer += example.is_answer.tobytes()
        self._bounds.append(len(self._tokens))
        self._digests.append(digest)

    @property
    def content_hashes(self) -> NDArray[np.uint64]:
        """The fingerprints of the examples. Their tokens would not do, because some templates insert today's date."""
        return np.array(self._digests, np.uint64)

    @property
    def longest(self) -> int:
        """The most tokens of an example, or 0 if there is none."""
        return int(np.diff(self._bounds).max(initial=0))

    def __len__(self) -> int:
        return len(self._digests)

    def __getitem__(self, index: int) -> dict[str, NDArray[np.int64]]:
        part = slice(self._bounds[index], self._bounds[index + 1])
        return Example(np.array(self._tokens[part], np.int32), np.array(self._is_answer[part], bool)).columns()


@dataclass
class ChatEncoder:
    """Encodes conversations with a tokenizer of Transformers, and counts those that it cannot use in full."""

    tokenizer: Any
    max_length: int
    conversations: int = 0
    cut: int = 0
    """The conversations whose last tokens are left out."""
    too_long: int = 0
    """The conversations that are left out, because no answer begins within `max_length`."""
    unanswered: int = 0

    def read(self, file: Path, person: str | None = None) -> Iterator[tuple[int, Conversation, list[Example]]]:
        """Yield the line and the examples of each conversation that has some. Raises ConversationError."""
        for line, conversation in read_conversations(file, person):
            try:
                examples = self.encode(conversation)
            except ValueError as error:
                raise ConversationError(file, f"line {line}: {error}") from None
            if examples:
                yield line, conversation, examples

    def encode(self, conversation: Conversation) -> list[Example]:
        """Return the examples that contain each answer once. Raises ValueError."""
        examples = []
        is_cut = False
        for text, answers in _texts_of(self.tokenizer, conversation):
            encoded = self.tokenizer(text, add_special_tokens=False, return_offsets_mapping=True, verbose=False)
            starts, ends = np.array(encoded["offset_mapping"][: self.max_length]).T
            is_answer = np.any([(ends > answer.start) & (starts < answer.stop) for answer in answers], axis=0)
            is_cut |= len(encoded["input_ids"]) > self.max_length
            if is_answer.any():
                examples.append(Example(np.array(encoded["input_ids"][: self.max_length], np.int32), is_answer))

        self.conversations += 1
        self.unanswered += not conversation.answers
        self.cut += is_cut and bool(examples)
        self.too_long += is_cut and not examples
        return examples

    @property
    def losses(self) -> list[str]:
        """Phrases that say which conversations were not used in full."""
        limit = f"{self.max_length:,} tokens (the parameter maxLength)"
        counts = {
            f"cut after {limit}": self.cut,
            f"left out, because no answer begins within {limit}": self.too_long,
            "left out, because there is no answer to a user": self.unanswered,
        }
        whole = plural(self.conversations, "conversation")
        return [f"{count:,} of {whole} {fate}" for fate, count in counts.items() if count]


def rendered(tokenizer: Any, messages: list[Message], *, is_prompt: bool) -> str:
    """Apply the chat template. A prompt ends where the answer begins. Raises ValueError."""
    try:
        return str(tokenizer.apply_chat_template(messages, add_generation_prompt=is_prompt, tokenize=False))
    except Exception as error:  # A template is a program, and raises the errors of Jinja and of Python.
        raise ValueError(f"the model's chat template refuses the conversation: {error}") from error


def _texts_of(tokenizer: Any, conversation: Conversation) -> list[tuple[str, list[range]]]:
    """Return texts, each with the positions of its answers.

    Usually one text has all answers. But an answer must follow the prompt that the model gets when it is used, so it
    begins a new text if the template rewrites earlier turns, for example to remove their reasoning.
    """
    texts: list[tuple[str, list[range]]] = []
    for index in conversation.answers:
        prompt = rendered(tokenizer, conversation.messages[:index], is_prompt=True)
        whole = rendered(tokenizer, conversation.messages[: index + 1], is_prompt=False)
        if not whole.startswith(prompt):
            raise ValueError("the model's chat template changes a prompt once it is answered; choose another model")
        earlier = texts.pop()[1] if texts and prompt.startswith(texts[-1][0]) else []
        texts.append((whole, [*earlier, range(len(prompt), len(whole))]))
    return texts
