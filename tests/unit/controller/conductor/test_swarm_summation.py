"""An update stays in its memory while a merging learner downloads it."""

from contextlib import AsyncExitStack
from unittest.mock import AsyncMock, Mock

import numpy as np

from metisfl.wire.layout import Layout, TensorSpec
from metisfl.wire.transport import LOSSLESS
from metisfl_controller.conductor.summation.swarm import SwarmSummation
from metisfl_controller.rounds.training.swarm.messages import AskToMerge
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.transfers.admission import Use


async def test_update_is_in_use_until_the_last_of_overlapping_downloads_ends():
    sections = LOSSLESS.upload_sections(Layout((TensorSpec("w", "float32", (4,)),)))
    upload = Mock(sections=sections, slot=Mock(settled=AsyncMock()))
    upload.slot.buffer = np.zeros(sections.nbytes, np.uint8)
    versions = Mock()
    versions.uploads.of.return_value = upload
    summation = SwarmSummation(versions, Mock())
    update = TaskId("uid", 1, Kind.TRAIN, 0, "site-1", 1)
    summation.execute(AskToMerge(TaskId("uid", 1, Kind.MERGE, 0, "site-0", 1), {update: 1.0}, 60))

    async with AsyncExitStack() as broken:
        await broken.enter_async_context(summation.update("site-0", str(update)))
        async with summation.update("site-0", str(update)):
            await broken.aclose()
            upload.slot.set_use.assert_called_with(Use.IN_USE)

    upload.slot.set_use.assert_called_with(Use.PARKED)
