"""What a run does when it has waited long enough, with limits short enough to see it."""

import os
import signal
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from metisfl.api import FederationState
from metisfl.backoff import Backoff
from metisfl_driver.local.session import Limits, Session
from tests.support.limited_runs import run_with
from tests.support.local_runs import processes_of
from tests.support.waiting import eventually


def test_a_controller_that_falls_silent_ends_the_run(tmp_path: Path) -> None:
    outcome, _ = run_with(tmp_path, {"controller": {"mute": True}}, Limits(silence=1, stop=1, poll=0.05))
    assert outcome.exit_code == 1
    assert outcome.message == "the controller has not answered for 1 second"
    assert not outcome.final


def test_a_restarted_controller_gets_as_much_time_as_at_the_start(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr("metisfl_driver.local.processes.restarts.BACKOFF", Backoff(2.0, 30.0))
    follow = Session.follow

    def kill_and_follow(session: Session) -> None:
        os.kill(processes_of(tmp_path / "out")["controller"], signal.SIGKILL)
        eventually(lambda: "controller" in session._supervisor.ended(), "the controller has ended")
        follow(session)

    monkeypatch.setattr(Session, "follow", kill_and_follow)
    outcome, notes = run_with(tmp_path, {}, Limits(silence=0.5, stop=1, poll=0.05))
    assert outcome.complete
    assert any(text.startswith("controller restarted") for text in notes.texts)


def test_a_learner_that_stays_after_the_end_is_stopped_and_the_run_is_complete(
    tmp_path: Path, monkeypatch: Any
) -> None:
    wait = Session.wait_for_learners

    def wait_for_the_last(session: Session) -> None:
        eventually(
            lambda: not {"silo-a-0", "silo-a-1"} & processes_of(tmp_path / "out").keys(), "the others have ended"
        )
        wait(session)

    monkeypatch.setattr(Session, "wait_for_learners", wait_for_the_last)
    plan = {"learners": {"silo-b-0": {"stubborn": True}}}
    outcome, notes = run_with(tmp_path, plan, Limits(learners_end=0.5, stop=0.5, poll=0.05))
    assert outcome.complete
    assert outcome.exit_code == 0
    assert notes.texts == ["silo-b-0 did not exit and is being stopped"]


def test_a_learner_that_dies_again_and_again_ends_the_run(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr("metisfl_driver.local.processes.restarts.BACKOFF", Backoff(0.01, 30.0))
    outcome, notes = run_with(tmp_path, {"learners": {"silo-b-0": {"signal": 11}}}, Limits(stop=1, poll=0.05))
    assert outcome.exit_code == 1
    assert outcome.message == "silo-b-0 ended: it was killed by SIGSEGV, after 5 restarts"
    assert sum("restarted as process" in text for text in notes.texts) == 5
    assert outcome.failed_process is not None
    assert outcome.failed_process.name == "silo-b-0"


@pytest.mark.parametrize(
    ("state", "expected"),
    [(FederationState.TRAINING, ["controller", "site-0"]), (FederationState.DELIVERING, ["controller"])],
)
def test_learners_are_not_restarted_while_results_are_delivered(monkeypatch, state, expected):
    judged, other = [], MagicMock()
    supervisor = MagicMock(ended=lambda: ["controller", "site-0"], judge=judged.extend)
    session = Session(other, other, "uid", other, supervisor, other, Limits(), print)
    documents = [MagicMock(state=each, output=None, warnings=[]) for each in (state, FederationState.COMPLETE)]
    monkeypatch.setattr(session, "_document", MagicMock(side_effect=documents))
    monkeypatch.setattr(session, "_rounds", other)
    session.follow()
    assert judged == expected
