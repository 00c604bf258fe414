"""docs/reference/api.md and the reasons in docs/reference/warnings.md say what the code does."""

import ast
import re
from enum import StrEnum
from pathlib import Path

import pytest

from hack._generate.api_docs import api_docs, documented, warnings_docs
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.faults import Fault
from metisfl.spec.status import ConditionType
from metisfl.wire.limits import WARNING_REASON
from metisfl_controller.rounds.values.stage import Stage
from metisfl_learner.warnings.harmless_warnings import ABOUT_VALUES, HARMLESS
from metisfl_operator.reconcile.reasons import Reason

ROOT = Path(__file__).parents[2]
CONTROLLER = ROOT / "controller_service" / "metisfl_controller"
LISTS = ROOT / "learner_image" / "metisfl_learner" / "warnings" / "harmless_warnings.py"
"""It lists reasons, and does not warn with them."""


def test_the_page_is_up_to_date() -> None:
    assert (ROOT / "docs" / "reference" / "api.md").read_text() == api_docs(), "stale: run hack/api-docs"


def test_the_table_of_warnings_is_up_to_date() -> None:
    assert (ROOT / "docs" / "reference" / "warnings.md").read_text() == warnings_docs(), "stale: run hack/api-docs"


@pytest.mark.parametrize("words", [ConditionType, Reason, RunReason, WarningReason], ids=lambda words: words.__name__)
def test_every_word_is_explained(words: type[StrEnum]) -> None:
    assert [word for word, meaning in documented(words).items() if not meaning] == []


def test_the_controller_uses_every_documented_reason() -> None:
    source = "".join(path.read_text() for path in CONTROLLER.rglob("*.py"))
    assert set(re.findall(r"RunReason\.([A-Z_]+)", source)) == set(RunReason.__members__)


def test_the_controller_gives_no_reason_as_a_plain_string() -> None:
    """Only members of RunReason reach the page. The only other CamelCase strings here are activities and stages."""
    paths = [
        *(CONTROLLER / "rounds").rglob("*.py"),
        *(CONTROLLER / "conductor" / "summation").glob("*.py"),
        *(CONTROLLER / "conductor" / name for name in ("conductor.py", "ending.py", "initial_model.py", "view.py")),
    ]
    undocumented = [
        f"{path.name}:{node.lineno}: {node.value}"
        for path in paths
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and re.fullmatch("([A-Z][a-z]+)+", node.value)
        if node.value not in ("Left", "Lost", *Stage)
    ]
    assert undocumented == []


def reasons_of_warnings(source):
    """Members of WarningReason and Fault, and CamelCase strings that are passed to something that warns or stops, or
    that are keys of a mapping named "warnings"."""
    found = {WarningReason[name].value for name in re.findall(r"WarningReason\.([A-Z0-9_]+)", source)}
    found |= {Fault[name].value for name in re.findall(r"\bFault\.([A-Z0-9_]+)", source)}
    for call in ast.walk(ast.parse(source)) if re.search("warn|stop", source.lower()) else ():
        if isinstance(call, ast.Dict):
            found.update(re.findall(r"'warnings': \{[^}]*?'(\w+)':", ast.unparse(call)))
        if isinstance(call, ast.Call):
            arguments = [each.value for each in call.keywords if each.arg == "warnings"]
            if re.search(r"warn|stop_unless|^(self\._)?stop$", ast.unparse(call.func).lower()):
                arguments += [*call.args, *(each.value for each in call.keywords)]
            texts = (node.value for each in arguments for node in ast.walk(each) if isinstance(node, ast.Constant))
            found.update(text for text in texts if isinstance(text, str) and re.fullmatch(WARNING_REASON, text))
    return found


def test_the_table_has_exactly_the_reasons_that_are_warned_with() -> None:
    packages = (
        "core",
        "analytics",
        "controller_service",
        "learner_image",
        "driver",
        "site_service",
        "simulation",
        "cli",
    )
    sources = [path.read_text() for package in packages for path in (ROOT / package).rglob("*.py") if path != LISTS]
    used = set().union(*map(reasons_of_warnings, sources))
    assert used == {*WarningReason, *Fault}, "each needs a row in api/warnings.py or faults.py, and each row a use"
    assert set(WarningReason).isdisjoint(Fault), "a warning with the name of a fault would give the result its caveat"


NEVER_WITHHELD = {"ExportNeedsCode", "ExportNotChecked", "TooManyWarnings"}
"""An export has no federation, and only warnings that are sent count as too many."""


def test_each_warning_of_a_learner_is_either_harmless_or_about_values() -> None:
    files = [*(ROOT / "learner_image").rglob("*.py"), *(ROOT / "analytics" / "metisfl_reader").rglob("*.py")]
    used = set().union(*(reasons_of_warnings(path.read_text()) for path in files if path != LISTS))
    assert sorted(used) == sorted([*HARMLESS, *ABOUT_VALUES, *NEVER_WITHHELD]), "see warnings/harmless_warnings.py"
