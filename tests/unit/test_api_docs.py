"""docs/api.md says what the code does."""

from __future__ import annotations

import ast
import re
import runpy
from enum import StrEnum
from pathlib import Path

import pytest

from metisfl.api.reasons import RunReason
from metisfl.spec.status import ConditionType
from metisfl_operator.reconcile.reasons import Reason

ROOT = Path(__file__).parents[2]
CONTROLLER = ROOT / "controller_service" / "metisfl_controller"
SCRIPT = runpy.run_path(str(ROOT / "hack" / "api-docs"))


def test_the_page_is_up_to_date() -> None:
    assert (ROOT / "docs" / "api.md").read_text() == SCRIPT["api_docs"](), "stale: run hack/api-docs"


@pytest.mark.parametrize("words", [ConditionType, Reason, RunReason], ids=lambda words: words.__name__)
def test_every_word_is_explained(words: type[StrEnum]) -> None:
    assert [word for word, meaning in SCRIPT["documented"](words).items() if not meaning] == []


def test_the_controller_uses_every_documented_reason() -> None:
    source = "".join(path.read_text() for path in CONTROLLER.rglob("*.py"))
    assert set(re.findall(r"RunReason\.([A-Z_]+)", source)) == set(RunReason.__members__)


def test_the_controller_gives_no_reason_as_a_plain_string() -> None:
    """Only members of RunReason reach the page. The only other CamelCase string here is the activity `Lost`."""
    paths = [
        *(CONTROLLER / "rounds").rglob("*.py"),
        *(CONTROLLER / "conductor" / "summation").glob("*.py"),
        CONTROLLER / "conductor" / "conductor.py",
        CONTROLLER / "server" / "documents.py",
    ]
    undocumented = [
        f"{path.name}:{node.lineno}: {node.value}"
        for path in paths
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and re.fullmatch("([A-Z][a-z]+)+", node.value)
        if node.value != "Lost"
    ]
    assert undocumented == []
