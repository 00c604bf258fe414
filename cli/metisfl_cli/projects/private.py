"""Turns a template into a project with differential privacy. Its settings follow from public facts alone."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import click

from metisfl_cli.projects.pretrained import WEIGHTS_FILE
from metisfl_cli.projects.tables import quoted

NEEDS_PRETRAINED = "with --epsilon, images and texts need --pretrained, because noise would ruin a larger model"


class Privacy(NamedTuple):
    epsilon: str
    form: Path | None
    """The file in which the user declares what the data must not reveal; None if the data is public."""


class _Method(NamedTuple):
    clip_norm: str
    rate: str
    rounds: int


def _method(classes: int, *, is_head: bool) -> _Method:
    """Return the settings for a table's model or a head, with so many classes. A regression has none."""
    if not is_head:
        return _Method("1", "0.45", 100) if classes else _Method("0.35", "0.3", 100)
    # With features of length 20, 28 clips no gradient. A tighter limit learns faster, but shrinks a rare event's risks.
    return _Method("28" if classes == 2 else "10", "0.025", 40)


def private_replacements(epsilon: str, classes: int, rows: int, *, has_persons: bool, is_head: bool) -> dict[str, str]:
    """Return the replacements for private/federation.yaml, and print the guarantee. `rows` is 0 if it is not known."""
    method = _method(classes, is_head=is_head)
    delta = f"0.{1:0{max(5, len(str(rows)))}}"  # It must be less than 1 / rows.
    unit = "all examples of a person" if has_persons else "each example; if a person can have several, use --person"
    click.echo(f"privacy: ε = {epsilon} and δ = {delta} for {unit}")
    initial_model = f"  initialModel: {{from: File, file: {WEIGHTS_FILE}}}\n"
    return {
        "  initialModel: MODEL\n": initial_model if is_head else "",
        "epsilon: EPSILON": f"epsilon: {quoted(epsilon)}",
        "delta: DELTA": f"delta: {quoted(delta)}",
        "unit: UNIT": f"unit: {'Person' if has_persons else 'Example'}",
        "CLIP_NORM": quoted(method.clip_norm),
        "SERVER_RATE": quoted(method.rate),
        "maxRounds: ROUNDS": f"maxRounds: {method.rounds}",
        "FINE_TUNED = []": "FINE_TUNED = []  # With differential privacy, only the head is trained.",
    }
