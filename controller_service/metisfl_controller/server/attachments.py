"""Adds to a training task what the learner would otherwise have to ask for: a small model, and the grant for its
upload. Each saves a round trip, and the messages that it takes.

A learner needs the capability `Attachments`. With the grant, it starts its first attempt to upload at once, and sends
an upload of up to 1 MiB as one message. Attachments occupy gRPC's buffers, so the memory budget limits the number of
tasks that have them.
"""

import asyncio

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import ATTACHED_BYTES
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.state.registry import Learner
from metisfl_controller.transfers.chunks import RetiredError
from metisfl_controller.transfers.downloads import Download

AT_A_TIME = 16
"""Number of models that are attached in one pass of the event loop. It frees the copies that were sent in between."""


class Attachments:
    """Completes the tasks on one stream of a learner with capability Attachments. Call `end_grant` when the stream
    ends."""

    def __init__(self, calls: LearnerCalls, learner: Learner, turn: asyncio.Semaphore) -> None:
        """Prepare for one learner's stream. All streams share the semaphore `turn`, whose value is AT_A_TIME."""
        self._calls = calls
        self._learner = learner
        self._turn = turn
        self._granted = ""
        """The last task with a grant."""
        self._measuring: str | None = None
        """The latest task that does not continue another one. Its upload shows that the learner has timed a download.
        """
        self._has_measured = False
        self._held = b""
        """With codec Int4: the checksum of the model that the learner holds, unless its last download has failed."""

    async def add_to(self, task: pb.Task) -> list[bytes]:
        """Grant a training task's upload in advance, if the memory budget allows that.

        Returns the attached model as pieces to append to the serialised task, or no pieces if none is attached.
        """
        discarded = task.kind == pb.TASK_KIND_DISCARD and task.task_id == self._granted
        if discarded or task.kind in (pb.TASK_KIND_TRAIN, pb.TASK_KIND_WAIT):
            self.end_grant()
        if task.kind != pb.TASK_KIND_TRAIN:
            return []
        self._granted = task.task_id
        task.granted = self._calls.grant_in_advance(task.task_id)

        # A learner measures its connection by downloading its first model, and so learns how much of a deadline
        # transfers take. Only the task's upload proves that this download was completed. A continued task does not
        # count, because its time may include an outage.
        self._has_measured |= self._learner.uploaded_task == self._measuring
        if not task.continues:
            self._measuring = task.task_id
        model = None if task.instruction.model else self._model_for(task.model_version)
        # The memory for the attached model is that of the grant, which is not used until the model has arrived.
        if task.granted and self._has_measured and not task.continues:
            return await self._pieces_of(model)
        return []

    def end_grant(self) -> None:
        self._calls.end_grant(self._granted)

    def _model_for(self, version: int) -> Download | None:
        """Return the download that the learner would request first for this version, or None if it is not at hand.

        If steps between versions are served, this also records that the learner will hold this version.
        """
        served = self._calls.served
        if served.held is not None:
            previous_checksum = self._held
            self._held = served.held.checksum_of(version)
            return served.held.step(version, previous_checksum)
        return served.newest if served.newest is not None and served.newest.version == version else None

    async def _pieces_of(self, model: Download | None) -> list[bytes]:
        """Return a model as the pieces of an attachment, or no pieces if it is too large or cannot be attached."""
        if model is None or model.nbytes > ATTACHED_BYTES:
            return []
        if self._learner.own_names:  # the attachment has the federation's names
            return []
        async with self._turn:
            await asyncio.sleep(0)
        try:
            attachment = await model.attachment()
        except RetiredError:
            return []
        self._calls.metrics.sent(attachment.payload)
        return attachment.pieces
