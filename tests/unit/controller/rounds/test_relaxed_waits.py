"""An edit that relaxes a wait applies to the open round, on fake time. Lines are Script's."""

import pytest

from metisfl.spec.protocol import AsynchronousSpec
from metisfl_controller.rounds.policies.parameters import Buffering

DEADLINE = 100.0
SITES = ("north-0", "south-0", "west-0")
EXTERNAL = frozenset({"north", "south", "west"})


@pytest.fixture
def waiting(script):
    """A round in which only west-0 has not delivered."""

    def started(**changes):
        f = script(3, **{"external_groups": EXTERNAL, "max_rounds": 9} | changes)
        f.started(*SITES)
        f.uploads("north-0", "south-0")
        return f

    return started


def test_a_lower_quorum_closes_a_round_that_waits_for_an_absent_learner(waiting):
    f = waiting()
    f.lost("west-0")
    assert f.changes(quorum_percent=70, min_learners=3) == []
    assert f.changes(quorum_percent=60, min_learners=2)[-1] == "commit 1 of north-0 south-0, lost west-0"
    assert f.committed(1)[:2] == ["new plan", "begin 2"]


def test_a_lower_quorum_still_gives_a_working_learner_its_deadline(waiting):
    f = waiting()
    assert f.changes(quorum_percent=60) + f.after(DEADLINE - 1) == []
    assert f.after(1)[-2] == "commit 1 of north-0 south-0, lost west-0"


def test_a_lower_quorum_keeps_the_minimum_of_updates(waiting):
    f = waiting(min_updates=3)
    f.lost("west-0")
    assert f.changes(quorum_percent=1) + f.after(9 * DEADLINE) == []
    assert list(f.machine.awaited) == ["west-0"]


def test_a_higher_quorum_applies_from_the_next_round(waiting):
    f = waiting(quorum_percent=60)
    f.changes(quorum_percent=100)
    assert f.lost("west-0")[-1] == "commit 1 of north-0 south-0, lost west-0"


def test_a_shorter_deadline_closes_a_round_with_a_quorum(waiting):
    f = waiting(quorum_percent=60)
    assert f.changes(round_deadline=10.0) + f.after(9) == []
    assert "commit 1 of north-0 south-0, lost west-0" in f.after(1)


def test_a_shorter_deadline_does_not_fail_a_round(waiting):
    f = waiting()
    assert f.changes(round_deadline=1.0) + [line for _ in range(9) for line in f.after(10)] == []
    assert f.uploads("west-0")[-1] == "commit 1 of north-0 south-0 west-0"
    assert f.commits[-1].attempts == 1


@pytest.mark.parametrize("buffering", [None, Buffering.of(AsynchronousSpec(buffer_size=3))])
def test_a_longer_deadline_saves_a_round_in_its_last_attempt(waiting, buffering):
    f = waiting(buffering=buffering)
    f.after(DEADLINE)
    f.after(DEADLINE)
    assert f.changes(round_deadline=5 * DEADLINE) + f.after(5 * DEADLINE - 1) == []
    assert f.after(1)[-1].startswith("Failed")


@pytest.mark.parametrize("limit", ["too_few_learners", "max_duration", "max_active"])
@pytest.mark.parametrize("longer", [None, 500.0])
def test_a_longer_time_limit_lets_a_waiting_round_go_on(waiting, limit, longer):
    f = waiting(**{limit: 50.0})
    f.lost("west-0")
    assert f.changes(**{limit: longer}) + f.after(499) == []
    assert bool(f.after(1)) == (longer is not None)


def test_a_new_limit_for_absent_learners_ends_the_wait(waiting):
    f = waiting()
    f.lost("west-0")
    assert f.changes(too_few_learners=50.0) + f.after(49) == []
    assert f.after(1)[-1] == "Failed: TooFewLearners at 0"
