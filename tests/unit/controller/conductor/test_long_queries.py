"""A query waits for a learner that computes its answer, if the sum needs it."""

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.conductor.tables.sums.streams import SumStreams
from metisfl_controller.rounds.bookkeeping.progress import Progress


@pytest.mark.parametrize(("hours", "needed", "accepted"), [(3, 1, {"a-0"}), (3, 0, set()), (25, 1, set())])
async def test_a_needed_answer_is_awaited_for_a_day(hours, needed, accepted):
    now = 0

    def clock():
        """Ten minutes pass between two readings, and the learner answers after its hours."""
        nonlocal now
        now += 600
        if now == hours * 3600:
            streams.receive(stream, pb.SumMessage(task_id="1"))
        return now

    streams = SumStreams(Progress(), clock)
    stream = streams.add("a-0")
    answered, _ = await streams.ask({stream: pb.SumTask(task_id="1", question="{}")}, 0, lambda *_: None, needed)
    assert answered == accepted
