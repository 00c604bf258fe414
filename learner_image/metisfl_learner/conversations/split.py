"""Divides a file of conversations into a learner's training set and held-out set."""

import time
from pathlib import Path

from xxhash import xxh3_64_intdigest

from metisfl_learner.conversations.files import ConversationError
from metisfl_learner.conversations.forms import Conversation
from metisfl_learner.conversations.tokens import ChatEncoder, Examples
from metisfl_learner.learner import LearnerContext

_PARTS = 10
"""One of this many parts is held out."""
_PROGRESS_SECONDS = 2


def place_of(conversation: Conversation, learners: int) -> tuple[int, bool]:
    """Return which of the learners that share a file gets a conversation, and whether it is held out.

    Its person decides, or else its content. So copies are on the same side at all sites, and no conversation moves
    when others are added.
    """
    person = conversation.person
    key = conversation.digest if person is None else xxh3_64_intdigest(person.encode(errors="replace"))
    return key // _PARTS % learners, key % _PARTS == 0


def split_conversations(
    context: LearnerContext, file: Path, encoder: ChatEncoder, person: str | None
) -> tuple[Examples, Examples]:
    """Return this learner's training examples and held-out examples. An evaluator with a file of its own holds out all.

    `person` is the key under which each record names its person. Raises ConversationError.
    """
    partition = context.partition_of(file)
    holds_out_all = context.evaluator and not context.is_trained_on(file)
    train, test = Examples(), Examples()
    persons: dict[Examples, list[str | None]] = {train: [], test: []}
    logged_at = time.monotonic()
    for _, conversation, examples in encoder.read(file, person):
        learner, is_held_out = place_of(conversation, partition.count)
        side = test if is_held_out or holds_out_all else train
        if learner == partition.index and (side is test or not context.evaluator):
            for number, example in enumerate(examples):
                side.add(example, conversation.digest ^ number)
                persons[side].append(conversation.person)
        if time.monotonic() > logged_at + _PROGRESS_SECONDS:
            logged_at = time.monotonic()
            context.logger.info("read %d conversations", encoder.conversations)

    for loss in encoder.losses:
        context.logger.warning("%s", loss)
    if not (test if context.evaluator else train):
        raise ConversationError(file, "; ".join(["too few conversations remain for this learner", *encoder.losses]))
    if not test:
        context.warn("SplitOneSided", "this learner has so few conversations that none is held out, so it has no loss")
    if person is not None:
        context.set_persons(persons[train], persons[test])
    return train, test
