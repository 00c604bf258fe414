"""Which heartbeats wait for the next message, and for how long."""

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.session.delayed_heartbeats import DelayedHeartbeats

TRAINING, IDLE, UNRESPONSIVE = (
    pb.LearnerMessage(heartbeat=pb.Heartbeat(activity=activity))
    for activity in (pb.ACTIVITY_TRAINING, pb.ACTIVITY_IDLE, pb.ACTIVITY_UNRESPONSIVE)
)
EVALUATION = pb.LearnerMessage(evaluation=pb.Evaluation(examples=3))
WARNING = pb.LearnerMessage(heartbeat=IDLE.heartbeat, warnings=[pb.LearnerWarning(reason="Odd")])


def test_the_next_message_carries_them_once_with_their_ages() -> None:
    delayed = DelayedHeartbeats(5, now=0)
    assert delayed.delay(TRAINING, 1)
    assert delayed.delay(IDLE, 1.5)
    assert delayed.due_at == 2
    sent = delayed.attach(EVALUATION, 1.75)
    ages = [(each.heartbeat, each.age_milliseconds) for each in sent.delayed]
    assert ages == [(TRAINING.heartbeat, 750), (IDLE.heartbeat, 250)]
    assert (sent.evaluation.examples, delayed.due_at) == (3, 6.75)
    assert not delayed.attach(EVALUATION, 2).delayed


def test_the_interval_of_the_lease_is_kept() -> None:
    delayed = DelayedHeartbeats(5, now=0)
    assert delayed.delay(TRAINING, 4.5)
    assert delayed.due_at == 5
    assert not delayed.delay(IDLE, 5)


@pytest.mark.parametrize("message", [EVALUATION, WARNING, UNRESPONSIVE], ids=["evaluation", "warning", "unresponsive"])
def test_what_the_controller_acts_on_does_not_wait(message: pb.LearnerMessage) -> None:
    assert not DelayedHeartbeats(5, now=0).delay(message, 1)


def test_a_learner_that_responds_again_says_so_at_once() -> None:
    delayed = DelayedHeartbeats(5, now=0)
    delayed.attach(UNRESPONSIVE, 1)
    assert not delayed.delay(TRAINING, 2)
    delayed.attach(TRAINING, 2)
    assert delayed.delay(IDLE, 3)
