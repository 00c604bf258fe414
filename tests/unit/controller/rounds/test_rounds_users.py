"""Users pause, resume and stop a run. Lines are those of conftest's Script."""

from collections.abc import Callable
from typing import Any

import pytest

from metisfl_controller.rounds import messages as m

Scripts = Callable[..., Any]


def test_a_paused_run_finishes_its_round_and_begins_no_other(script: Scripts) -> None:
    f = script(learners=2, max_rounds=5)
    f.started("a-0", "a-1")
    assert f.do(m.Paused(True)) == []
    assert f.uploads("a-0", "a-1") == ["fold a-0 x10", "fold a-1 x10", "commit 1 of a-0 a-1"]
    assert f.committed(1) == []
    assert f.after(10_000) == []
    assert f.do(m.Paused(False)) == ["begin 2", "a-0 trains and evaluates 1", "a-1 trains and evaluates 1"]


def test_learners_that_come_during_a_pause_wait(script: Scripts) -> None:
    f = script(learners=2, min_learners=1, max_rounds=5)
    f.started("a-0", "a-1")
    f.do(m.Paused(True))
    f.lost("a-1")
    f.uploads("a-0")
    f.committed(1)
    assert f.ready("a-1") == ["a-1 waits"]
    assert f.do(m.Paused(False))[0] == "begin 2"


def test_a_stopped_run_ends_with_the_newest_version(script: Scripts) -> None:
    f = script(learners=2, max_rounds=5)
    f.started("a-0", "a-1")
    f.uploads("a-0", "a-1")
    f.committed(1)
    said = f.do(m.Stopped())
    assert sorted(said) == ["a-0 discards 1", "a-0 evaluates 1", "a-1 discards 1", "a-1 evaluates 1"]
    assert f.evaluates(1, a_0=0.5, a_1=0.5)[-1] == "Complete: Stopped at 1"


def test_a_run_can_be_stopped_while_it_is_paused(script: Scripts) -> None:
    f = script(learners=1, max_rounds=5)
    f.started("a-0")
    f.do(m.Paused(True))
    f.uploads("a-0")
    f.committed(1)
    assert f.do(m.Stopped()) == ["a-0 evaluates 1"]


@pytest.mark.parametrize("learners", [0, 1], ids=["before anybody came", "while the initial model is fetched"])
def test_a_run_that_is_stopped_before_there_is_a_model_has_failed(script: Scripts, learners: int) -> None:
    f = script(learners=1, max_rounds=5)
    f.ready(*["a-0"][:learners])
    assert f.do(m.Stopped()) == ["Failed: Stopped at None"]


def test_a_pause_does_not_count_as_active_time(script: Scripts) -> None:
    f = script(learners=1, max_rounds=5, max_active=30)
    f.started("a-0")
    f.after(20)
    f.do(m.Paused(True))
    f.uploads("a-0")
    f.committed(1)
    assert f.after(10_000) == []
    assert f.do(m.Paused(False))[0] == "begin 2"
    assert f.after(9) == []
    assert "a-0 evaluates 1" in f.after(1)
    assert f.evaluates(1, a_0=0.5)[-1] == "Complete: MaxActiveTimeReached at 1"
