"""The order in which the conductor gets its events."""

import pytest

from metisfl_controller.conductor.event_queue import EventQueue
from metisfl_controller.rounds import messages as m


def test_an_event_that_the_receiver_causes_follows_the_current_one() -> None:
    queue, handled = EventQueue(), []

    def receive(event: m.Event) -> None:
        if event == m.Tick():
            queue.put(m.LearnerLost("a-0"))
            queue.put(m.LearnerLost("a-1"))
        handled.append(event)

    queue.receiver = receive
    queue.put(m.Tick())
    assert handled == [m.Tick(), m.LearnerLost("a-0"), m.LearnerLost("a-1")]


def test_an_error_of_the_receiver_reaches_the_sender_and_later_events_are_delivered() -> None:
    def fail(event: m.Event) -> None:
        raise OSError("the disk is full")

    queue, handled = EventQueue(), []
    queue.receiver = fail
    with pytest.raises(OSError, match="the disk is full"):
        queue.put(m.Tick())
    queue.receiver = handled.append
    queue.put(m.Stopped())
    assert handled == [m.Stopped()]
