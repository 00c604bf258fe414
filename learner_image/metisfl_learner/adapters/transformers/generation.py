"""Lets a language model with a PEFT adapter answer prompts, and score conversations."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from metisfl.exits import DataError
from metisfl_learner.conversations.files import has_conversations, read_conversations, read_lines
from metisfl_learner.conversations.forms import Conversation, conversation_of
from metisfl_learner.conversations.tokens import ChatEncoder, Example, rendered
from metisfl_learner.prediction import NewExample, Score, TextPredictor


@dataclass(frozen=True)
class Generator:
    """A model whose inputs are conversations. Its methods raise DataError for one that it cannot take."""

    model: Any
    encoder: ChatEncoder
    context_length: int | None
    max_new_tokens: int

    def predictor(self) -> TextPredictor:
        return TextPredictor(self.answer, _read, model=self.model, tokenizer=self.encoder.tokenizer, score=self.score)

    @torch.no_grad()
    def answer(self, given: Any) -> str:
        """Return the answer to a prompt, with the most probable token at each step. One that is cut ends with […]."""
        prompt = self._prompt(_conversation(given))
        room = self.context_length - len(prompt) if self.context_length else self.max_new_tokens
        ends = self._end_tokens
        tokens = torch.tensor([prompt], device=self.model.device)
        whole = self.model.generate(
            input_ids=tokens,
            attention_mask=torch.ones_like(tokens),
            max_new_tokens=min(self.max_new_tokens, room),
            do_sample=False,
            eos_token_id=ends or None,
            pad_token_id=ends[0] if ends else 0,
        )
        new = whole[0, len(prompt) :].tolist()
        text: str = self.encoder.tokenizer.decode(new, skip_special_tokens=True).strip()
        return text if new[-1] in ends else f"{text} […]"

    @property
    def _end_tokens(self) -> list[int]:
        """The tokens that end an answer. Many models state only in their tokenizer which one ends a turn."""
        stated = self.model.generation_config.eos_token_id
        ends = [*(stated if isinstance(stated, list) else [stated]), self.encoder.tokenizer.eos_token_id]
        return [end for end in ends if end is not None]

    def _prompt(self, conversation: Conversation) -> list[int]:
        if not any(message["content"].strip() for message in conversation.prompt):
            raise DataError("the prompt is empty")
        try:
            text = rendered(self.encoder.tokenizer, conversation.prompt, is_prompt=True)
        except ValueError as error:
            raise DataError(str(error)) from error
        tokens: list[int] = self.encoder.tokenizer(text, add_special_tokens=False, verbose=False)["input_ids"]
        if self.context_length and len(tokens) >= self.context_length:
            raise DataError(f"the prompt has {len(tokens):,} tokens, and the model reads {self.context_length:,}")
        return tokens

    @torch.no_grad()
    def score(self, given: Any) -> Score:
        """Return the losses of a conversation's answers, which are cut as in training."""
        cut_before = self.encoder.cut + self.encoder.too_long
        try:
            examples = self.encoder.encode(_conversation(given))
        except ValueError as error:
            raise DataError(str(error)) from error
        with self.model.disable_adapter():
            base_loss = sum(map(self._loss, examples))
        return Score(
            tokens=sum(int(example.is_answer[1:].sum()) for example in examples),
            loss=sum(map(self._loss, examples)),
            base_loss=base_loss,
            is_cut=self.encoder.cut + self.encoder.too_long > cut_before,
        )

    def _loss(self, example: Example) -> float:
        batch = {
            name: torch.tensor(values[None], device=self.model.device) for name, values in example.columns().items()
        }
        return float(self.model(**batch, use_cache=False).loss) * int(example.is_answer[1:].sum())


def _read(file: Path) -> Iterator[NewExample]:
    """Yield the conversations of a JSON file, or else each line of a text file as a prompt."""
    if file.suffix.lower() in (".json", ".jsonl", ".ndjson") or has_conversations(file):
        for number, (_, conversation) in enumerate(read_conversations(file), 1):
            yield NewExample(f"conversation {number}", conversation)
    elif file.suffix.lower() in (".txt", ""):
        yield from (NewExample(f"line {number}", line) for number, line in read_lines(file))
    else:
        raise DataError(f"{file}: a language model reads JSON with conversations, or a .txt with a prompt in each line")


def _conversation(given: Any) -> Conversation:
    """Convert a prompt, a list of messages or a record."""
    if isinstance(given, Conversation):
        return given
    if isinstance(given, str):
        given = {"prompt": given}
    elif isinstance(given, list):
        given = {"messages": given}
    try:
        return conversation_of(given)
    except ValueError as error:
        raise DataError(str(error)) from error
