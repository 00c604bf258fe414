"""The work of the state machine for one event does not grow with the number of learners. Work is counted in executed
lines, not in seconds."""

import sys
from collections.abc import Callable
from typing import Any

import pytest

from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.policies.selection.round_robin import RoundRobin
from metisfl_controller.rounds.policies.staleness import polynomial

Scripts = Callable[..., Any]


class Name(str):
    """A learner's name that is hashed in Python, so that operations on whole dictionaries count as lines, too."""

    def __hash__(self) -> int:
        return str.__hash__(self)


def names(count: int) -> list[str]:
    return [Name(f"a-{i}") for i in range(count)]


def lines_executed(work: Callable[[], object]) -> int:
    lines = 0

    def trace(*_: object) -> Any:
        nonlocal lines
        lines += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(previous)
    return lines


def asynchronous_version(script: Scripts, learners: list[str]) -> int:
    f = script(len(learners), buffering=Buffering(5, 1.0, polynomial(0.5), 20))
    f.started(*learners)
    return lines_executed(lambda: (f.uploads(*learners[:5]), f.committed(1), f.machine.versions, f.machine.round))


def lost_participant(script: Scripts, learners: list[str]) -> int:
    f = script(len(learners))
    f.started(*learners)
    f.lost(*learners[1::2])
    return lines_executed(lambda: f.lost(learners[0]))


def round_after_the_draw(script: Scripts, learners: list[str]) -> int:
    f = script(len(learners), selection=RoundRobin(5))
    f.started(*learners)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("metisfl_controller.rounds.bookkeeping.selector.Selector.choose", lambda *_: learners[5:10])
        return lines_executed(lambda: (f.uploads(*learners[:5]), f.committed(1)))


def last_report_among_lost_learners(script: Scripts, learners: list[str]) -> int:
    f = script(len(learners), max_rounds=0)
    f.started(*learners)
    f.lost(*learners[1:])
    return lines_executed(lambda: f.evaluates(0, a_0=0.5))


@pytest.mark.parametrize(
    "cost", [asynchronous_version, lost_participant, round_after_the_draw, last_report_among_lost_learners]
)
def test_ten_times_the_learners_cause_no_more_work(script: Scripts, cost: Callable[..., int]) -> None:
    assert cost(script, names(500)) <= 1.2 * cost(script, names(50))


def test_an_idle_learner_is_told_to_wait_once_until_it_takes_part_or_reconnects(script: Scripts) -> None:
    f = script(4, selection=RoundRobin(1), max_rounds=9)
    assert f.started(*names(4))[:3] == ["a-1 waits", "a-2 waits", "a-3 waits"]
    f.ready("a-3", kept=("old",))
    f.uploads("a-0")
    assert f.committed(1)[:-1] == ["a-0 waits", "a-3 discards old", "a-3 waits", "begin 2"]
