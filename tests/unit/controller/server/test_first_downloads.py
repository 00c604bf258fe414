"""Which download counts as the measurement of a learner's line."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.server.attachments import Attachments
from metisfl_controller.state.registry import Learner


@pytest.mark.parametrize(("continues", "expected"), [("", [False, True, True]), ("earlier", [False, False, True])])
async def test_a_task_that_continues_another_does_not_measure_the_line(continues: str, expected: list[bool]) -> None:
    """A masked round begins again with such tasks after the controller's restart."""
    model = Mock(version=0, nbytes=1, attachment=AsyncMock(return_value=Mock(pieces=[b"model"])))
    calls = Mock(served=Mock(held=None, newest=model))
    calls.grant_in_advance.return_value = True
    learner = Learner("a-0", "a", 0, 0, 1, {})
    attachments, attached = Attachments(calls, learner, asyncio.Semaphore()), []
    for task_id, earlier in (("first", continues), ("second", ""), ("third", "")):
        task = pb.Task(task_id=task_id, kind=pb.TASK_KIND_TRAIN, continues=earlier)
        attached.append(bool(await attachments.add_to(task)))
        learner.uploaded_task = task_id
    assert attached == expected
