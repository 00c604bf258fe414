"""The round state machine of an aggregator's controller. Lines are those of conftest's Script."""

from collections.abc import Callable
from typing import Any

import pytest

from metisfl_controller.rounds.phases import Phase, Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.requests import Request

Scripts = Callable[..., Any]
ON_REQUEST = {"on_request": True, "max_rounds": 1_000_000, "max_attempts": 1}


@pytest.fixture
def waiting(script: Scripts) -> Any:
    """Two learners and version 0: nothing happens by itself."""
    f = script(learners=2, **ON_REQUEST)
    assert f.started("a-0", "a-1") == []
    assert f.after(10_000) == []
    return f


def test_each_request_is_one_round(waiting: Any) -> None:
    f = waiting
    for event, expected in (
        (lambda: f.requests(), ["take 1"]),
        (lambda: f.committed(1), ["begin 2", "a-0 trains and evaluates 1", "a-1 trains and evaluates 1"]),
        (lambda: f.evaluates(1, a_0=0.25, a_1=0.75), ["metrics 1 accuracy=0.5/20"]),
        (lambda: f.uploads("a-0", "a-1"), ["fold a-0 x10", "fold a-1 x10", "commit 2 of a-0 a-1"]),
        (lambda: f.committed(2), ["request done"]),
        (lambda: f.after(10_000), []),
        (lambda: f.requests(evaluate=False), ["take 3"]),
        (lambda: f.committed(3), ["begin 4", "a-0 trains 3", "a-1 trains 3"]),
        (lambda: f.uploads("a-1", "a-0"), ["fold a-1 x10", "fold a-0 x10", "commit 4 of a-0 a-1"]),
        (lambda: f.committed(4), ["request done"]),
    ):
        assert event() == expected


def test_a_model_can_be_evaluated_alone(waiting: Any) -> None:
    waiting.requests(train=False)
    assert waiting.committed(1) == ["a-0 evaluates 1", "a-1 evaluates 1"]
    assert waiting.evaluates(1, a_0=0.5, a_1=1.0) == ["metrics 1 accuracy=0.75/20", "request done"]
    assert waiting.requests() == ["take 2"]


def test_the_deadline_is_that_of_the_request(waiting: Any) -> None:
    f = waiting
    f.requests(seconds=30)
    f.committed(1)
    assert {order.deadline for order in f.dispatched[-2:]} == {f.now + 30}
    f.uploads("a-0")
    assert f.after(29) == []
    (line,) = [line for line in f.after(1) if line.startswith("request")]
    assert line.startswith("request failed: round 2: 1 of 2 learners delivered")
    assert f.end is None
    # The aggregator's parent decides whether to try again.
    assert f.requests() == ["take 2"]
    assert f.committed(2)[0] == "begin 3"


def test_a_newer_request_ends_the_round_of_the_older(waiting: Any) -> None:
    f = waiting
    f.requests()
    f.committed(1)
    assert f.requests() == ["a-0 discards 1", "a-1 discards 1", "take 2"]
    # Also while a version is being committed: that is waited for.
    assert f.requests() == []
    assert f.committed(2) == ["take 3"]
    f.committed(3)
    f.uploads("a-0", "a-1")
    assert f.requests() == []
    assert f.committed(4) == ["take 5"]


def test_a_request_waits_for_learners_until_its_deadline(waiting: Any) -> None:
    f = waiting
    f.lost("a-1")
    f.requests(seconds=30)
    assert f.committed(1) == []
    assert f.ready("a-1")[-1] == "a-1 trains and evaluates 1"
    f.lost("a-0", "a-1")
    f.after(30)
    f.requests(seconds=30)
    f.committed(2)
    assert f.after(30) == ["request failed: waiting for learners: 0 ready, 2 needed at the deadline"]


def test_a_restarted_controller_goes_on_with_the_round(script: Scripts) -> None:
    request = Request(deadline_at=1050.0, base_version=1)
    f = script(learners=2, resumed=Resumed(version=1, request=request), incarnation=2, **ON_REQUEST)
    assert f.ready("a-0", "a-1")[-3:] == ["begin 2", "a-0 trains and evaluates 1", "a-1 trains and evaluates 1"]
    f.uploads("a-0", "a-1")
    assert f.committed(2) == ["request done"]


def test_a_restarted_controller_says_that_the_round_is_done(script: Scripts) -> None:
    request = Request(deadline_at=1050.0, base_version=1)
    f = script(learners=2, resumed=Resumed(version=2, request=request), incarnation=2, **ON_REQUEST)
    assert f.after(0) == ["request done"]
    assert f.machine.phase is Phase.BETWEEN


def test_the_parent_decides_when_training_ends() -> None:
    plan = Plan(2, 2, 100, 60.0, max_rounds=3, max_duration=1.0, too_few_learners=1.0).on_requests()
    assert (plan.max_duration, plan.target, plan.plateau, plan.too_few_learners) == (None, None, None, None)
    assert plan.max_rounds > 1_000_000


def test_a_round_in_overtime_closes_as_soon_as_it_has_a_quorum(script: Scripts) -> None:
    f = script(learners=2, quorum_percent=50, **ON_REQUEST)
    f.started("a-0", "a-1")
    f.requests(seconds=30, overtime=90)
    f.committed(1)
    assert f.after(100) == []
    assert any(line.startswith("commit 2 of a-0") for line in f.uploads("a-0"))


def test_a_round_without_a_quorum_fails_at_the_end_of_its_overtime(waiting: Any) -> None:
    waiting.requests(seconds=30, overtime=90)
    waiting.committed(1)
    assert waiting.after(119) == []
    assert any(line.startswith("request failed") for line in waiting.after(1))


@pytest.mark.parametrize("waits_for_work", [True, False], ids=["default deadline", "chosen deadline"])
def test_only_the_default_deadline_of_a_request_waits_for_a_learner_that_loads_its_data(
    script: Scripts, waits_for_work: bool
) -> None:
    f = script(learners=2, waits_for_work=waits_for_work, **ON_REQUEST)
    f.started("a-0", "a-1")
    f.lost("a-0", "a-1")
    f.machine._learners.progress.joined("a-0", f.now)
    f.requests(seconds=30)
    f.committed(1)
    has_failed = any(line.startswith("request failed") for line in f.after(31))
    has_begun = "begin 2" in f.ready("a-0", "a-1")
    assert (has_begun, has_failed) == (waits_for_work, not waits_for_work)
