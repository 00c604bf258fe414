"""What cannot be measured, and what is tried again."""

import sys
from pathlib import Path
from typing import Any

import pytest

from benchmarks.compare import environments, runner
from benchmarks.compare.attempts import ATTEMPTS, AttemptError, first_success
from benchmarks.compare.children import CompareError
from benchmarks.compare.work import Work


def _work(learners: int) -> Work:
    return Work(learners, 20, "uniform16", ((20,),), repetitions=1)


def test_attempts_go_on_until_one_succeeds() -> None:
    begun = []

    def attempt() -> dict[str, Any]:
        begun.append(1)
        if len(begun) < 3:
            raise AttemptError("bad luck")
        return {"seconds": [1.0]}

    assert first_success(attempt) == {"seconds": [1.0]}
    assert len(begun) == 3


def test_attempts_come_to_an_end(capsys: pytest.CaptureFixture[str]) -> None:
    def attempt() -> dict[str, Any]:
        raise AttemptError("bad luck")

    with pytest.raises(CompareError, match=rf"^bad luck \(attempt {ATTEMPTS} of {ATTEMPTS}\)$"):
        first_success(attempt)
    assert capsys.readouterr().err.count("bad luck") == ATTEMPTS


def test_a_system_without_an_interpreter_is_skipped_at_every_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shim = tmp_path / "python3.10"
    shim.write_text("#!/bin/sh\nexit 127\n")
    shim.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(environments, "CACHE", tmp_path)
    results = runner.Comparison(["metisfl_cpp"], "", print).stress([_work(2), _work(3)], tmp_path / "stress.json")
    assert [(skipped["learners"], skipped["reason"]) for skipped in results.skipped] == [
        (2, "there is no python3.10 or python3.9 on this machine"),
        (3, "there is no python3.10 or python3.9 on this machine"),
    ]


def test_a_system_with_processes_for_each_learner_is_skipped_with_many(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runner, "python_of", lambda system, tell: Path(sys.executable))
    results = runner.Comparison(["nvflare"], "", print).stress([_work(60)], tmp_path / "stress.json")
    assert {skipped["reason"] for skipped in results.skipped} == {
        "processes for each of 60 learners are too many for this machine"
    }
