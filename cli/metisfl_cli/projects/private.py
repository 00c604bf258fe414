"""The settings of a project with differential privacy, and the form for what must not be taken from the data.

All functions raise click.ClickException.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import click

from metisfl.host.files import decoded
from metisfl_cli.projects.pretrained import WEIGHTS_FILE

NEEDS_PRETRAINED = "with --epsilon, images and texts need --pretrained, because noise would ruin a larger model"

_INTRODUCTION = """\
# Fill in each line after its colon, and repeat `metisfl new`. The answers become public, so take them from general
# knowledge or a data dictionary, and never from the data.
"""
_CLASSES = "# The names of the classes' folders, as in: benign, malignant. Of two, put the event last.\nclasses:\n"
_PATTERN = "# A regular expression that finds the person in an image's path, as in: patient[0-9]+"
_QUESTION = re.compile(r'^(person|classes| +"[^"\n]*"):\xa0?', re.MULTILINE)  # People omit the space that YAML needs.
_SYNTAX = 'Keep the indentation of the lines. Put values with quotes or signs in brackets, as in [">50", "1: mild"]'


class Privacy(NamedTuple):
    epsilon: str
    form: Path | None
    """The file in which the user declares what the data must not reveal; None if the data is public."""


def private_replacements(epsilon: str, classes: int, rows: int, *, has_persons: bool, is_head: bool) -> dict[str, str]:
    """Return the replacements for private/federation.yaml, and print the guarantee.

    A regression has no `classes`, and `rows` is 0 if it is not known.
    """
    clip_norm, rate, rounds = (1, 0.45, 100) if classes else (0.35, 0.3, 100)
    beta2 = 0.99
    if is_head:
        # With features of length 20, 28 clips no gradient. A tighter limit learns faster, but shrinks a rare risk.
        clip_norm, rate, rounds = 28 if classes == 2 else 10, 0.025, 40
    elif classes == 2:
        # A rare outcome's first gradients are by far the largest. Adam must forget them, or the risks stay too low.
        rate, beta2 = 0.25, 0.9
    delta = f"0.{1:0{max(5, len(str(rows)))}}"  # It must be less than 1 / rows.
    unit = "all examples of a person" if has_persons else "each example; if a person can have several, use --person"
    click.echo(f"privacy: ε = {epsilon} and δ = {delta}, in one site's records, for {unit}")
    return {
        "  initialModel: MODEL\n": f"  initialModel: {{from: File, file: {WEIGHTS_FILE}}}\n" if is_head else "",
        "epsilon: EPSILON": f'epsilon: "{epsilon}"',
        "delta: DELTA": f'delta: "{delta}"',
        "unit: UNIT": f"unit: {'Person' if has_persons else 'Example'}",
        "CLIP_NORM": f'"{clip_norm}"',
        "SERVER_RATE": f'"{rate}"',
        "BETA2": f'"{beta2}"',
        "maxRounds: ROUNDS": f"maxRounds: {rounds}",
        "FINE_TUNED = []": "FINE_TUNED = []  # With differential privacy, only the head is trained.",
    }


class Form:
    """The user's answers in `file`, as texts and lists of texts. If it does not exist, it is written and asked for.

    `about_person` is the comment above the question for persons; empty if an option has answered that.
    """

    def __init__(self, file: Path, about_person: str, questions: str) -> None:
        import yaml

        from metisfl.spec.reading.documents import parse_documents

        if about_person:
            questions = f"{about_person}\n# Write none if no person has more than one example.\nperson:\n\n{questions}"
        try:
            if not file.exists():
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(f"{_INTRODUCTION}\n{questions}", encoding="utf-8")
                raise click.ClickException(
                    f"a private project must not depend on the data. Fill in {file}, and repeat this command. If the "
                    "data is public or invented, add --public instead"
                )
            text = _QUESTION.sub(r"\1: ", decoded(file.read_bytes()).expandtabs(2))
            answers = next(parse_documents(text, yaml.BaseLoader), None)  # It keeps no and 01 as they were typed.
        except (OSError, ValueError) as error:
            advice = f"\n{_SYNTAX}" if "not YAML" in str(error) else ""
            raise click.ClickException(f"{file} cannot be used: {error}{advice}") from error
        self._file = file
        self.answers: Mapping[str, Any] = answers if isinstance(answers, dict) else {}
        person = str(self.answers.get("person", "")).strip()
        self.person = person if about_person and person.casefold() not in ("", "none") else None
        self.problems = ["person: say what identifies a person, or write none"] if about_person and not person else []

    def require_complete(self) -> None:
        if self.problems:
            raise click.ClickException(
                "\n  ".join([f"complete {self._file}, and repeat this command:", *self.problems])
            )


def items_of(answer: Any) -> list[str]:
    """Return the different items of an answer, which is a list or a text with commas."""
    items = answer if isinstance(answer, list) else str(answer or "").split(",")
    return list(dict.fromkeys(text for item in items if (text := str(item).strip())))


def declared_classes(file: Path, person: str | None, *, no_person: bool) -> tuple[list[str], str | None]:
    """Return the classes of images and the pattern of their persons, from the form and the command's options."""
    form = Form(file, "" if person or no_person else _PATTERN, _CLASSES)
    classes = items_of(form.answers.get("classes"))
    if len(classes) < 2:
        form.problems.append("classes: list at least two")
    form.require_complete()
    return classes, person or form.person
