"""With `evaluation.allLearners`, the learners that are not selected evaluate too."""

from collections.abc import Callable
from typing import Any

import pytest

from metisfl.spec.selection import SelectionSpec
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.policies.selection.choice import selection_of
from metisfl_controller.rounds.policies.termination.target import Target

LEARNERS = ("a-0", "a-1", "a-2")


@pytest.fixture
def started(script: Callable[..., Any]) -> Callable[..., Any]:
    def start(**changes: object) -> Any:
        spec = SelectionSpec.model_validate({"type": "RoundRobin", "roundRobin": {"learners": 1}})
        f = script(learners=3, selection=selection_of(spec, lambda seed: 0), all_evaluate=True, **changes)
        assert f.started(*LEARNERS) == [f"{name} evaluates 0" for name in LEARNERS]
        return f

    return start


def test_all_evaluate_each_version_and_the_selected_learner_only_trains(started: Callable[..., Any]) -> None:
    f = started()
    assert f.evaluates(0, a_0=0.0, a_1=0.5) == []
    said = f.evaluates(0, a_2=1.0)
    assert said[0] == "metrics 0 accuracy=0.5/30"
    assert [line for line in said if "train" in line] == ["a-0 trains 0"]
    f.uploads("a-0")
    assert f.committed(1) == [f"{name} evaluates 1" for name in LEARNERS]


def test_the_round_waits_neither_for_lost_nor_for_failed_learners(started: Callable[..., Any]) -> None:
    f = started(min_learners=1)
    f.evaluates(0, a_0=0.5)
    f.lost("a-1")
    assert {"metrics 0 accuracy=0.5/10", "a-0 trains 0"} <= set(f.fails("a-2"))


def test_a_slow_learner_has_until_the_deadline(started: Callable[..., Any]) -> None:
    f = started()
    f.evaluates(0, a_0=0.5, a_1=0.5)
    assert {"a-2 discards 0", "metrics 0 accuracy=0.5/20", "a-0 trains 0"} <= set(f.after(100))


def test_the_metrics_can_end_the_run(started: Callable[..., Any]) -> None:
    f = started(target=Target("accuracy", at_least=0.9))
    f.evaluates(0, a_0=0.5, a_1=0.5, a_2=0.5)
    f.uploads("a-0")
    f.committed(1)
    assert f.evaluates(1, a_0=1.0, a_1=1.0, a_2=1.0)[-1] == "Complete: TargetMetricReached at 1"


def test_a_stopped_run_begins_no_further_round(started: Callable[..., Any]) -> None:
    f = started()
    f.do(m.Stopped())
    assert f.evaluates(0, a_0=0.5, a_1=0.5, a_2=0.5)[-1] == "Complete: Stopped at 0"
