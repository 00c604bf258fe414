"""Reads `intended_changes.yaml`, which lists what may differ from the last release."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

import yaml


@dataclass(frozen=True)
class Change:
    step: str
    """A quotation from the change's step in docs/operations/upgrading.md."""

    lines: list[str]
    """The differences that the change causes. `*` stands for any text."""

    def explains(self, difference: str) -> bool:
        return any(re.fullmatch(re.escape(line).replace(r"\*", ".*"), difference) for line in self.lines)

    def has_step_in(self, page: str) -> bool:
        """Whether the first section "Steps from …" has the step, however its lines are wrapped."""
        steps = page.partition("\n## Steps from ")[2].partition("\n## ")[0]
        return " ".join(self.step.split()) in " ".join(steps.split())


CHANGES = [Change(**entry) for entry in yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text()) or []]


def assert_intended(differences: Iterable[str], changes: list[Change] = CHANGES) -> None:
    unintended = [line for line in differences if not any(change.explains(line) for change in changes)]
    advice = "Undo these changes, or list them with their upgrade step in intended_changes.yaml:"
    assert not unintended, "\n".join([advice, *unintended])
