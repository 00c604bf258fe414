"""A learner that has never downloaded a model cannot subtract its transfers from a deadline, so the controller does."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.server.attachments import Attachments
from metisfl_controller.transfers.downloads import Attachment

RESERVE = 4.0
"""Two round trips of a second, and 125 kB in each direction at 1 Mbit/s."""


def stream() -> Attachments:
    attachment = Attachment([pb.Task(download=[b"model"]).SerializeToString()], 5)
    model = SimpleNamespace(version=0, nbytes=125_000, attachment=AsyncMock(return_value=attachment))
    conductor: Any = Mock(served=SimpleNamespace(held=None, newest=model))
    conductor.committed.uploads.nbytes = 125_000
    conductor.uploads.grant_in_advance.return_value = True
    return Attachments(conductor, Mock(own_names={}), asyncio.Semaphore())


async def sent(attachments: Attachments, seconds: float, continues: str = "") -> tuple[bool, float]:
    """Whether a training task gets the model, and its deadline."""
    message = await attachments.add_to(pb.Task(kind=pb.TASK_KIND_TRAIN, deadline_seconds=seconds, continues=continues))
    task = pb.Task.FromString(message) if isinstance(message, bytes) else message
    return bool(task.download), task.deadline_seconds


async def test_a_task_that_continues_another_does_not_count_as_a_download() -> None:
    attachments = stream()
    assert await sent(attachments, 600) == (True, 600 - RESERVE)
    assert await sent(attachments, 600, continues="earlier") == (False, 600 - RESERVE)
    assert await sent(attachments, 600) == (True, 600 - RESERVE)


@pytest.mark.parametrize(("seconds", "left"), [(100, 99), (0, 0)])
async def test_a_task_that_continues_another_gives_up_at_most_the_spare_share(seconds: float, left: float) -> None:
    attachments = stream()
    assert await sent(attachments, seconds, continues="earlier") == (False, left)
    assert await sent(attachments, seconds) == (False, seconds)


async def test_deadlines_stay_whole_after_a_download() -> None:
    attachments = stream()
    assert await sent(attachments, 100) == (False, 100)
    assert await sent(attachments, 600, continues="earlier") == (False, 600)
    assert await sent(attachments, 600) == (True, 600)
