"""Adds to a training task what the learner would otherwise have to ask for: a small model, and the grant for its
upload. Each saves a round trip, and the messages that it takes.

A learner needs the capability `Attachments`. With the grant, it starts its first attempt to upload at once, and sends
an upload of up to 1 MiB as one message. Attachments occupy gRPC's buffers, so the memory budget limits the number of
tasks that have them.

A learner subtracts the time of its transfers from a task's deadline, and measures that time with a download. Until it
has made one, a model is only attached if the deadline can spare the time that the slowest line would take.
"""

from __future__ import annotations

import asyncio

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import ATTACHED_BYTES
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.state.registry import Learner
from metisfl_controller.transfers.downloads import Attachment, Download, RetiredError

AT_A_TIME = 16
"""Number of models that are attached in one pass of the event loop. It frees the copies that were sent in between."""

SLOWEST_BYTES_PER_SECOND = 125_000
SLOWEST_ROUND_TRIP_SECONDS = 1.0

SPARE_SHARE = 0.01
"""The part of a deadline that may be given up to save a download."""


class Attachments:
    """For one Tasks stream of a learner with capability Attachments. Call `end_grant` when the stream ends."""

    def __init__(self, conductor: Conductor, learner: Learner, turn: asyncio.Semaphore) -> None:
        """`turn`: the same for all streams, with the value AT_A_TIME."""
        self._conductor = conductor
        self._learner = learner
        self._turn = turn
        self._granted = ""
        """The last task with a grant."""
        self._has_downloaded = False
        self._held = b""
        """With codec Int4: the checksum of the model that the learner holds, unless its last download has failed."""

    async def add_to(self, task: pb.Task) -> pb.Task | bytes:
        """The message to send for a task."""
        discarded = task.kind == pb.TASK_KIND_DISCARD and task.task_id == self._granted
        if discarded or task.kind in (pb.TASK_KIND_TRAIN, pb.TASK_KIND_WAIT):
            self.end_grant()
        if task.kind != pb.TASK_KIND_TRAIN:
            return task
        task.granted = self._grant(task.task_id)
        attachment = await self._attachment_for(task)
        if attachment is None:
            # A learner that continues a task may have its model already.
            self._has_downloaded |= not task.continues
            return task
        self._conductor.metrics.sent(attachment.payload)
        return b"".join((task.SerializeToString(), *attachment.pieces))

    def end_grant(self) -> None:
        self._conductor.uploads.end_grant(self._granted)

    def _grant(self, task_id: str) -> bool:
        committed = self._conductor.committed
        assert committed.uploads is not None
        assert committed.layout is not None
        self._granted = task_id
        return self._conductor.uploads.grant_in_advance(task_id, committed.uploads, committed.layout)

    def _model_for(self, version: int) -> Download | None:
        """What the learner would download first."""
        served = self._conductor.served
        if served.held is not None:
            before, self._held = self._held, served.held.checksum_of(version)
            return served.held.step(version, before)
        return served.newest if served.newest is not None and served.newest.version == version else None

    async def _attachment_for(self, task: pb.Task) -> Attachment | None:
        """Shortens the task's deadline if the learner cannot know how long the attachment takes."""
        model = self._model_for(task.model_version)
        if model is None or model.nbytes > ATTACHED_BYTES:
            return None
        if self._learner.own_names:  # the attachment has the federation's names
            return None
        reserve = 0.0 if self._has_downloaded else self._slowest_seconds(model)
        spare = SPARE_SHARE * task.deadline_seconds
        if task.continues:  # This deadline replaces that of the earlier task, whose model may have been attached.
            task.deadline_seconds -= min(reserve, spare)
            return None
        # The memory for the attached model is that of the grant, which is not used until the model has arrived.
        if not task.granted or reserve > spare:
            return None
        async with self._turn:
            await asyncio.sleep(0)
        try:
            attachment = await model.attachment()
        except RetiredError:
            return None
        task.deadline_seconds -= reserve
        return attachment

    def _slowest_seconds(self, model: Download) -> float:
        """How long this model and an upload take on the slowest line."""
        uploads = self._conductor.committed.uploads
        assert uploads is not None
        return 2 * SLOWEST_ROUND_TRIP_SECONDS + (model.nbytes + uploads.nbytes) / SLOWEST_BYTES_PER_SECOND
