"""Fills in the template for files of conversations. Raises click.ClickException."""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.display.status_line import status_line
from metisfl.sites.floors import MIN_EXAMPLES
from metisfl.sites.language_models import REPEATS_TEXTS
from metisfl.text import listed, plural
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

_NAMES_PERSON = re.compile(r"(patient|person|participant|customer|client|student|user)\W?(id)?|subject\W?id|mrn")
"""A bare `subject` is usually a topic."""


def person_keys(files: Sequence[Path], named: str | None) -> dict[Path, str]:
    """Return the key that identifies the person of a conversation, for each file that has one.

    That is the `named` key, or in a file without it, one with a name such as `patient`.
    """
    from metisfl.spec.table import comparable
    from metisfl_learner.conversations.files import ConversationError, keys_of

    try:
        keys = {file: keys_of(file) for file in files}
    except ConversationError as error:
        raise click.ClickException(str(error)) from error
    if named and not any(named in each for each in keys.values()):
        raise click.ClickException(f"no conversation has the key `{named}`; name the person's key with --person")

    persons = {}
    for file, present in keys.items():
        if named and named in present:
            persons[file] = named
        elif found := [key for key in present if _NAMES_PERSON.fullmatch(comparable(key))]:
            persons[file] = min(found)
            click.echo(
                f"{_label(file, files)}: `{persons[file]}` identifies persons, who are held out whole; if it does not, "
                "use --person or --no-person"
            )
    return persons


def with_language_model(
    files: Sequence[Path], source: str, persons: Mapping[Path, str], common_person: str | None, learners: int
) -> dict[str, str]:
    """Return the replacements for the model with this name or folder. So many `learners` share each file.

    `persons` is the result of `person_keys`, and `common_person` its key if all files have the same.
    """
    require("transformers", "torch", "transformers", "peft")
    click.echo(f"loading {source}")
    from metisfl_learner.adapters.transformers.base_model import PLAIN_TEMPLATE, BaseModel
    from metisfl_learner.conversations.tokens import ChatEncoder

    try:
        base = BaseModel.fetch(source)
        max_length = min(_USUAL_LENGTH, base.context_length() or _USUAL_LENGTH)
        tokenizer = base.tokenizer()
    except Exception as error:  # The hub's client and the readers of its files have many types of errors.
        advice = f"For conversations, --pretrained takes the name of a language model, such as {DEFAULT_LANGUAGE_MODEL}"
        raise unusable(source, error, advice) from error
    click.echo(f"base model: {base.name}" + (f", revision {base.revision}" if base.revision else ""))
    if tokenizer.chat_template == PLAIN_TEMPLATE:
        show_note(
            "this model has no chat template, so each turn gets the heading `User:` or `Assistant:`. If it has a "
            "variant for chats, often called Instruct, prefer that"
        )

    counts = [
        _count(file, _label(file, files), ChatEncoder(tokenizer, max_length), persons.get(file), learners)
        for file in files
    ]
    trained, held_out = map(sum, zip(*counts, strict=True))
    if not held_out:
        units = "persons" if persons else "different conversations"
        raise click.ClickException(f"there are so few {units} that none falls into the held-out tenth; add more")
    if unnamed := [_label(file, files) for file in files if file not in persons]:
        where = f" in {listed(unnamed)}" if persons else ""
        click.echo(
            f"split: by conversation{where}; if a person has several, use --person, or the loss will be too good"
        )
    needed = "languageModels and unrelatedTexts" if unnamed else "languageModels"
    show_note(f"{REPEATS_TEXTS}, so remove secrets from the texts. An external site needs {needed} in its policy")

    identity = {"base": base.name, "revision": base.revision, "checksum": base.checksum, "person": common_person}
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


def _label(file: Path, files: Sequence[Path]) -> str:
    """Return the file's name, or its path if another site's file has the same name."""
    return file.name if [each.name for each in files].count(file.name) == 1 else str(file)


def _count(file: Path, label: str, encoder: ChatEncoder, person: str | None, learners: int) -> tuple[int, int]:
    """Say what becomes of a file's conversations, and return how many are trained on and held out."""
    from metisfl_learner.conversations.files import ConversationError
    from metisfl_learner.conversations.split import place_of

    trained = Counter[int]()
    held_out = 0
    held_out_persons = set[str | None]()
    with status_line() as show:
        try:
            for _, conversation, _ in encoder.read(file, person):
                learner, is_held_out = place_of(conversation, learners)
                if is_held_out:
                    held_out += 1
                    held_out_persons.add(conversation.person)
                trained[learner] += not is_held_out
                show(f"read {encoder.conversations:,} conversations of {label}")
        except ConversationError as error:
            raise click.ClickException(str(error)) from error

    click.echo(f"{label}: {plural(trained.total(), 'conversation')} for training, and {held_out:,} held out")
    for loss in encoder.losses:
        click.echo(f"  {loss}")
    if learners == 1 and (len(held_out_persons) if person else held_out) < MIN_EXAMPLES:
        click.echo(
            f"  with fewer than {MIN_EXAMPLES} held-out {'persons' if person else 'conversations'}, an external site "
            "sends its loss only if privacy.secureAggregation.metrics is Masked"
        )
    if not all(trained[learner] for learner in range(learners)):
        raise click.ClickException(f"{file} has too few usable conversations for {plural(learners, 'learner')}")
    return trained.total(), held_out
