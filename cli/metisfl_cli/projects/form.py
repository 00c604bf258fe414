"""The form in which the user of `metisfl new --epsilon` declares what must not be taken from the data.

All functions raise click.ClickException.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from metisfl.host.files import decoded

FORM_FILE = "public-facts.yaml"
NO_PERSON = "none"

_INTRODUCTION = """\
# Fill in each line after its colon, and repeat `metisfl new`. The answers become public, so take them from general
# knowledge or a data dictionary, and never from the data.
"""
_IMAGES = f"""
# The names of the classes' folders, as in: benign, malignant. Of two classes, put the event last.
classes:
# A regular expression that finds the person in an image's path, as in: patient[0-9]+
# Write {NO_PERSON} if each image is of another person.
person:
"""


def answers_in(form: Path, questions: str) -> Mapping[str, Any]:
    """Return the answers in a form, as texts and lists of texts. If it does not exist, write it and ask for them."""
    import yaml

    try:
        if not form.exists():
            form.parent.mkdir(parents=True, exist_ok=True)
            form.write_text(_INTRODUCTION + questions, encoding="utf-8")
            raise click.ClickException(
                f"a private project must not depend on the data. Fill in {form}, and repeat this command. If the "
                "data is public or invented, add --public instead"
            )
        answers = yaml.load(decoded(form.read_bytes()), yaml.BaseLoader)  # It keeps no and 01 as they were typed.
    except (OSError, ValueError, yaml.YAMLError) as error:
        raise click.ClickException(f"{form} cannot be used: {error}") from error
    return answers if isinstance(answers, dict) else {}


def items_of(answer: Any) -> list[str]:
    """Return the items of an answer, which is a list or a text with commas."""
    items = answer if isinstance(answer, list) else str(answer or "").split(",")
    return [text for item in items if (text := str(item).strip())]


def person_in(answers: Mapping[str, Any], problems: list[str]) -> str | None:
    """Return the answer for persons, or None if there are none. A missing answer is added to `problems`."""
    person = str(answers.get("person", "")).strip()
    if not person:
        problems.append(f"person: say what identifies a person, or write {NO_PERSON}")
    return None if person.casefold() in ("", NO_PERSON) else person


def refuse(form: Path, problems: list[str]) -> None:
    if problems:
        raise click.ClickException("\n  ".join([f"complete {form}, and repeat this command:", *problems]))


def declared_classes(form: Path, person: str | None, *, no_person: bool) -> tuple[list[str], str | None]:
    """Return the classes of images and the pattern of their persons. The other arguments are the command's options."""
    is_decided = bool(person or no_person)
    answers = answers_in(form, _IMAGES.partition("# A regular")[0] if is_decided else _IMAGES)
    classes = list(dict.fromkeys(items_of(answers.get("classes"))))
    problems = [] if len(classes) > 1 else ["classes: list at least two"]
    if not is_decided:
        person = person_in(answers, problems)
    refuse(form, problems)
    return classes, person
