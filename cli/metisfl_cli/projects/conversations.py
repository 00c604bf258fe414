"""Fills in the template for files of conversations. Raises click.ClickException."""

import math
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.display.status_line import status_line
from metisfl.sites.language_models import REPEATS_TEXTS
from metisfl.text import plural
from metisfl_cli.extras import require
from metisfl_cli.projects.pretrained import unusable
from metisfl_cli.projects.tables import quoted, show_note

if TYPE_CHECKING:
    from metisfl_learner.conversations.tokens import ChatEncoder

DEFAULT_LANGUAGE_MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
"""It is small enough for a CPU, and has the Apache licence."""

_USUAL_LENGTH = 1024
_BATCH_SIZE = 8
_ROUNDS_IN_EPOCH = 4
"""More rounds would keep the sites closer together, but each one evaluates all held-out conversations."""
_LEAST_STEPS = 4
_POOLED_RATE = 0.0003
_MOST_RATE = 0.0006


def with_language_model(files: Sequence[Path], source: str, person: str | None, learners: int) -> dict[str, str]:
    """Return the replacements for the model with this name or folder. So many `learners` share each file."""
    require("transformers", "torch", "transformers", "peft")
    click.echo(f"loading {source}")
    from metisfl_learner.adapters.transformers.base_model import BaseModel
    from metisfl_learner.conversations.tokens import ChatEncoder

    try:
        base = BaseModel.fetch(source)
        max_length = min(_USUAL_LENGTH, base.context_length() or _USUAL_LENGTH)
        tokenizer = base.tokenizer()
    except Exception as error:  # The hub's client and the readers of its files have many types of errors.
        advice = f"For conversations, --pretrained takes the name of a language model, such as {DEFAULT_LANGUAGE_MODEL}"
        raise unusable(source, error, advice) from error
    click.echo(f"base model: {base.name}" + (f", revision {base.revision}" if base.revision else ""))

    counts = [_count(file, ChatEncoder(tokenizer, max_length), person, learners) for file in files]
    trained, held_out = map(sum, zip(*counts, strict=True))
    if not held_out:
        units = "persons" if person else "different conversations"
        raise click.ClickException(f"there are so few {units} that none falls into the held-out tenth; add more")
    if not person:
        click.echo("split: by conversation; if a person has several, use --person, or the loss will be too good")
    needed = "languageModels" if person else "languageModels and unrelatedTexts"
    show_note(f"{REPEATS_TEXTS}, so remove secrets from the texts. An external site needs {needed} in its policy")

    identity = {"base": base.name, "revision": base.revision, "checksum": base.checksum, "person": person}
    steps = math.ceil(trained / (len(files) * learners * _BATCH_SIZE * _ROUNDS_IN_EPOCH))
    return {
        "      base: BASE\n": "".join(f"      {name}: {quoted(value)}\n" for name, value in identity.items() if value),
        "MAX_LENGTH": str(max_length),
        "STEPS": str(max(_LEAST_STEPS, steps)),
        "BATCH_SIZE": str(_BATCH_SIZE),
        "LEARNING_RATE": f"{_learning_rate(len(files) * learners):.2g}",
    }


def _learning_rate(learners: int) -> float:
    """Return AdamW's rate. The mean of the learners' steps is like one step with all their batches, and Adam's rate
    should grow with the square root of the batch size. It has a limit, because each learner also steps alone."""
    return min(_MOST_RATE, _POOLED_RATE * math.sqrt(learners))


def _count(file: Path, encoder: ChatEncoder, person: str | None, learners: int) -> tuple[int, int]:
    """Say what becomes of a file's conversations, and return how many are trained on and held out."""
    from metisfl_learner.conversations.files import ConversationError
    from metisfl_learner.conversations.split import place_of

    trained = Counter[int]()
    held_out = 0
    with status_line() as show:
        try:
            for _, conversation, _ in encoder.read(file, person):
                learner, is_held_out = place_of(conversation, learners)
                held_out += is_held_out
                trained[learner] += not is_held_out
                show(f"read {encoder.conversations:,} conversations of {file.name}")
        except ConversationError as error:
            raise click.ClickException(str(error)) from error

    click.echo(f"{file.name}: {plural(trained.total(), 'conversation')} for training, and {held_out:,} held out")
    for loss in encoder.losses:
        click.echo(f"  {loss}")
    if not all(trained[learner] for learner in range(learners)):
        raise click.ClickException(f"{file} has too few usable conversations for {plural(learners, 'learner')}")
    return trained.total(), held_out
