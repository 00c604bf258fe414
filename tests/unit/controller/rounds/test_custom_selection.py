"""Users' selection policies in the course of rounds, and the loading of users' classes."""

import hashlib
import json
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from metisfl.extensions import Candidate, Selection
from metisfl.settings import SettingsError
from metisfl.spec import parse_federation
from metisfl.spec.custom import CustomSelectionSpec
from metisfl_controller.configuration import ConfigurationFiles
from metisfl_controller.output.lineage import lineage
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.selection.custom import CustomSelection

Scripts = Callable[..., Any]
Make = Callable[..., CustomSelection]


@pytest.fixture
def make(monkeypatch: pytest.MonkeyPatch) -> Make:
    def policy(select: Callable[..., Any], learners: int = 2) -> CustomSelection:
        module = ModuleType("mine")
        module.Mine = type("Mine", (Selection,), {"select": select})
        monkeypatch.setitem(sys.modules, "mine", module)
        return CustomSelection(CustomSelectionSpec(entrypoint="mine:Mine", learners=learners))

    return policy


def federation(entrypoint: str) -> dict[str, Any]:
    spec = {
        "learner": {"entrypoint": "any:Class"},
        "learnerGroups": [{"name": "a", "replicas": 5}],
        "selection": {"type": "Custom", "custom": {"entrypoint": entrypoint, "learners": 2}},
    }
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}, "spec": spec}


def fastest(self: Selection, candidates: Any, count: int) -> Any:
    yield from sorted(candidates, key=lambda candidate: candidate.seconds or 0)[:count]


def test_a_policy_sees_the_times_of_earlier_rounds(script: Scripts, make: Make) -> None:
    f = script(learners=3, selection=make(fastest))
    f.started("a-0", "a-1", "a-2")
    f.uploads("a-0", seconds=9.0)
    assert f.uploads("a-1", seconds=2.0)[-1] == "commit 1 of a-0 a-1"
    assert f.committed(1)[-2:] == ["a-1 trains and evaluates 1", "a-2 trains and evaluates 1"]


def test_count_includes_extra_learners_and_never_exceeds_the_candidates(make: Make) -> None:
    ready = [Candidate(f"a-{k}") for k in range(4)]
    policy = make(fastest)
    assert [len(policy.select(ready, 1, extra)) for extra in (0, 1, 5)] == [2, 3, 4]
    assert policy.replacements(ready[2:], 1, 1, ready[:2]) == ["a-2"]


def test_the_quorum_is_known_without_calling_the_class() -> None:
    assert Plan.of(parse_federation(federation("not_there:Mine")).spec).min_learners == 2


@pytest.mark.parametrize(
    ("select", "message"),
    [
        (lambda self, candidates, count: 1 / 0, "raised ZeroDivisionError"),
        (lambda self, candidates, count: None, "returned None; it must return a list"),
        (lambda self, candidates, count: ["a-0", "a-1"], "returned 'a-0'; it must return a list"),
        (lambda self, candidates, count: [candidates[0]] * count, "a-0 more than once"),
        (lambda self, candidates, count: [Candidate("b-0")], "b-0, which is not one of the candidates"),
        (lambda self, candidates, count: candidates, "3 of the candidates, but count is 2"),
        (lambda self, candidates, count: setattr(self, "seen", 1), "a selection has no state"),
    ],
)
def test_a_mistake_fails_the_run_and_names_the_line(script: Scripts, make: Make, select: Any, message: str) -> None:
    f = script(learners=3, selection=make(select))
    assert f.started("a-0", "a-1", "a-2") == ["Failed: SelectionFailed at 0"]
    assert message in f.end.message
    assert f"test_custom_selection.py, line {select.__code__.co_firstlineno}" in f.end.message


CODE = """\
from metisfl.extensions import Selection
class First(Selection):
    def select(self, candidates, count): return candidates[:count]
class WithInit(First):
    def __init__(self): self.seen = []
class Empty(Selection): pass
class Other: pass
"""


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], ConfigurationFiles]:
    (tmp_path / "my_policies.py").write_text(CODE)
    (tmp_path / "my_broken.py").write_text("\n1 / 0\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "my_policies", raising=False)

    def write(entrypoint: str) -> ConfigurationFiles:
        (tmp_path / "federation.yaml").write_text(json.dumps(federation(entrypoint)))
        return ConfigurationFiles(tmp_path / "federation.yaml")

    return write


@pytest.mark.parametrize(
    ("entrypoint", "message"),
    [
        ("my_missing:First", "controller image or in controller.sourceRef"),
        ("my_broken:First", r"ZeroDivisionError: division by zero \(my_broken.py, line 2"),
        ("my_policies:Frist", "the selections in it are First, WithInit, Empty"),
        ("my_policies:Other", "must be a subclass of metisfl.extensions.Selection"),
        ("my_policies:Empty", "does not define select"),
        ("my_policies:WithInit", "must not define __init__"),
    ],
)
def test_an_unusable_class_is_found_with_the_configuration(files: Any, entrypoint: str, message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        files(entrypoint).read()


def test_the_lineage_has_the_digest_of_the_code(files: Any) -> None:
    spec = files("my_policies:First").read().federation.spec
    document = json.loads(lineage("test", "uid", spec, [], [], {}, None, [], named_models=lambda version: {}))
    assert document["codeSha256"] == {"my_policies:First": hashlib.sha256(CODE.encode()).hexdigest()}
