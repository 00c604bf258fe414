"""Whose turn it is to merge, and what happens if it has no result."""

import pytest

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.policies.parameters import Merging
from metisfl_controller.rounds.training.swarm import messages as swarm
from metisfl_controller.rounds.training.swarm.training import SwarmTraining
from tests.unit.controller.conftest import Script

LEARNERS = ("a-0", "a-1", "b-0")
SECONDS = 30.0


class SwarmScript(Script):
    training = SwarmTraining

    def __init__(self, groups=None, **changes):
        super().__init__(3, merging=Merging(SECONDS, groups), **{"max_rounds": 9, "evaluate_every": 100} | changes)
        self.started(*LEARNERS)

    def _line(self, command):
        match command:
            case swarm.KeepUpdate(task):
                return f"keep {task.learner}"
            case swarm.AskToMerge(task, weights):
                self.tasks[task.learner] = task
                self.updates = {update.learner: update for update in weights}
                return f"{task.learner} merges {' '.join(self.updates)}"
            case swarm.MergeFailed(task):
                return f"{task.learner} has not merged"
            case swarm.UpdateRefused(task):
                return f"refuse {task.learner}"
        return super()._line(command)

    def merger(self):
        """Of the next round, in which all deliver."""
        return self.uploads(*LEARNERS)[-1].split()[0]

    def finish(self, merger):
        self.uploads(merger)
        assert self.commits[-1].merger == merger
        self.committed(self.commits[-1].number)


def test_learners_take_turns_and_add_in_the_same_order():
    f = SwarmScript()
    for merger in (*LEARNERS, "a-0"):
        assert f.uploads("b-0", "a-1", "a-0") == ["keep b-0", "keep a-1", "keep a-0", f"{merger} merges a-0 a-1 b-0"]
        assert f.machine.round.merger == merger
        f.finish(merger)


@pytest.mark.parametrize("fault", [lambda f: f.lost("a-0"), lambda f: f.after(SECONDS), lambda f: f.fails("a-0")])
def test_the_next_learner_takes_over_and_nobody_trains_again(fault):
    f = SwarmScript()
    f.merger()
    first, trainings = f.tasks["a-0"], len(f.dispatched)
    said = fault(f)
    assert (said[0], said[-1]) == ("a-0 has not merged", "a-1 merges a-0 a-1 b-0")
    assert not f.machine.expects(first)
    assert f.uploads("a-1") == ["commit 1 of a-0 a-1 b-0"]
    assert len(f.dispatched) == trainings


def test_a_learner_that_was_late_does_not_delay_later_rounds():
    f = SwarmScript()
    f.merger()
    f.after(SECONDS)
    f.finish("a-1")
    for _ in range(4):
        merger = f.merger()
        assert merger != "a-0"
        f.finish(merger)


def test_a_merger_that_reconnects_keeps_its_task_and_deadline():
    f = SwarmScript()
    f.merger()
    task = f.tasks["a-0"]
    f.after(SECONDS - 1)
    assert f.ready("a-0", running=str(task)) == ["a-0 merges a-0 a-1 b-0"]
    assert f.tasks["a-0"] == task
    assert f.after(1)[0] == "a-0 has not merged"


def test_the_round_waits_for_a_learner_of_the_merge_groups():
    f = SwarmScript(frozenset({"b"}), quorum_percent=50)
    f.lost("b-0")
    assert f.uploads("a-0", "a-1")[-1] == "keep a-1"
    assert f.after(SECONDS - 1) == []
    assert f.ready("b-0")[-1] == "b-0 merges a-0 a-1"
    assert f.lost("b-0") == ["b-0 has not merged"]
    assert f.after(SECONDS) == ["Failed: AggregationFailed at 0"]
    assert "b-0: it was lost" in f.end.message


def test_the_wait_for_a_site_that_may_merge_has_no_deadline():
    f = SwarmScript(frozenset({"b"}), quorum_percent=50, external_groups=frozenset({"b"}))
    f.lost("b-0")
    f.uploads("a-0", "a-1")
    assert f.after(100 * SECONDS) == []
    assert f.machine.awaited == ["b-0"]
    assert f.ready("b-0")[-1] == "b-0 merges a-0 a-1"


def test_the_run_fails_with_its_last_version_when_all_attempts_are_used():
    f = SwarmScript()
    f.finish(f.merger())
    f.merger()
    assert [f.after(SECONDS)[-1] for _ in range(9)][-1] == "Failed: AggregationFailed at 1"


def test_a_user_can_stop_a_run_in_which_nobody_can_merge():
    f = SwarmScript(frozenset({"b"}))
    f.merger()
    f.lost("b-0")
    f.do(m.Stopped())
    f.evaluates(0, a_0=0.5, a_1=0.5)
    f.after(1000)
    assert (f.end.reason, f.end.published) == ("Stopped", 0)


def test_only_the_merger_can_refuse_an_update():
    f = SwarmScript()
    f.merger()
    task, update = f.tasks["a-0"], str(f.updates["b-0"])
    assert f.do(m.TaskFailed(task, "damaged", update)) == ["refuse b-0", "drop b-0", "a-0 merges a-0 a-1"]
    assert f.do(m.TaskFailed(task, "damaged", str(f.updates["a-1"]))) == []
    assert f.uploads("a-0") == ["commit 1 of a-0 a-1, lost b-0"]
