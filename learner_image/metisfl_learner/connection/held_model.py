"""Keeps the learner's copy of the model up to date with codec Int4, which downloads only differences to that copy.

The copy is called the *held* model: see `metisfl.wire.held`.
"""

import asyncio
from collections.abc import Awaitable, Callable

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.frames import ChunkFrame, FrameError
from metisfl.wire.held import add_difference, checksum_of, difference_sections
from metisfl.wire.layout import Buffer
from metisfl.wire.reassembly import Reassembly
from metisfl.wire.sections import Sections
from metisfl_learner.connection.persistent_transfers import RefusedError
from metisfl_learner.connection.transfers import Download, TransferError
from metisfl_learner.updates.results import ReceivedModel


class OtherHeldError(TransferError):
    """The download is for a learner that holds another model."""


class StepDownload:
    """One download that brings the learner's held model closer to a version.

    It contains a whole model, a difference, or no change, as its header says (`HeldStep`).
    """

    def __init__(self, version: int, whole: Sections, checksum: bytes) -> None:
        """Prepare a download of `version`.

        `whole` describes the sections of a whole model. `checksum` is that of the model that the learner holds, or
        empty if it holds none.
        """
        self.what = f"version {version}"
        self.arriving = Reassembly()
        self.step = pb.HeldStep()
        self.reaches = version
        """The version that the step leads to."""
        self._version = version
        self._whole = whole
        self._checksum = checksum
        self._content: Download | None = None

    def request(self, lease_id: str) -> pb.DownloadRequest:
        """Requests the missing data."""
        return pb.DownloadRequest(
            lease_id=lease_id,
            model_version=self._version,
            codec=self._whole.model.codec.number,
            offsets=self.arriving.offsets,
            held=self._checksum,
            resumes=self.step,
        )

    def header(self, message: pb.DownloadHeader) -> None:
        """Read the header of the step. Raises as `Download.header` does."""
        step = message.held
        if step.before not in (b"", self._checksum):
            raise OtherHeldError("received a difference to a model that this learner does not hold")
        is_difference = bool(step.before and message.sections)
        reaches = min(message.model_version, self._version) if is_difference else self._version
        content = self._content if step == self.step else None
        if step.before and not is_difference and self._whole.control is None:
            content = None
        else:
            if content is None:
                sections = difference_sections(self._whole) if step.before else self._whole
                content = Download(reaches, sections)
            content.version = reaches
            content.header(message)
        self.step = step
        self.reaches = reaches
        self._content = content
        self.arriving = Reassembly() if content is None else content.arriving

    def chunk(self, chunk: ChunkFrame) -> None:
        """Receive a chunk of the download. Raises FrameError unless it is the next one."""
        if self._content is None:
            raise FrameError("a chunk arrived, although the header has no sections")
        self._content.chunk(chunk)

    def received(self, held: Buffer | None) -> ReceivedModel | None:
        """Return the model after this step; None if it does not have the announced checksum. `held` is not modified."""
        layout = self._whole.model.layout
        if self._content is not None and not self.step.before:
            received = self._content.received()
        elif self._content is not None:
            assert held is not None
            difference, *control = (part for _, _, part in self._content.sections.split(self._content.buffer))
            model = add_difference(self._content.sections.model, difference, held, layout.allocate())
            received = ReceivedModel(model, *control)
        else:
            assert held is not None
            received = ReceivedModel(held)
        if self.step.after and checksum_of(layout, received.model) != self.step.after:
            return None
        return received


class HeldModel:
    """The model that the learner holds. It is only in memory, so a learner that was restarted downloads a whole model.
    Each model is a new buffer, because the learner's code may still use the previous one."""

    def __init__(self) -> None:
        self._model: Buffer | None = None
        self._checksum = b""

    async def fetch(
        self, version: int, whole: Sections, receive: Callable[[StepDownload], Awaitable[None]], log: ContextLogger
    ) -> ReceivedModel:
        """Download steps until the held model reaches `version`, and return that model.

        `whole` describes the sections of a whole model, and `receive` completes one download. If a difference gives a
        wrong checksum, the whole model is downloaded. Raises RefusedError if that has a wrong checksum too, and
        whatever `receive` raises.
        """
        while True:
            held = self._model
            download = StepDownload(version, whole, self._checksum)
            await receive(download)
            received = await asyncio.to_thread(download.received, held)
            if received is None and not download.step.before:
                raise RefusedError(f"the model of version {version} does not match its checksum")
            if received is None:
                log.warning(
                    "the model of version %d does not match its checksum after adding the difference, and is "
                    "downloaded whole; the learner's code must not write to the weights that it receives",
                    download.reaches,
                )
                self._model = None
                self._checksum = b""
                continue
            if download.step.after:
                self._model = received.model
                self._checksum = download.step.after
            if download.reaches == version:
                return received
