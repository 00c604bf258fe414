"""The upload of the file with the frozen tensors, from one learner, once, before the initial model.

It is written to disk chunk by chunk, and does not use the memory budget. It is renamed to its final name when it is
complete, and only counts after version 0 was committed.
"""

import asyncio
import hashlib
import os
from pathlib import Path
from typing import BinaryIO

from metisfl.host.durability import sync
from metisfl.host.platforms import reserve, sync_data
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.frames import ChunkFrame
from metisfl.wire.layout import LayoutError
from metisfl.wire.reassembly import Reassembly
from metisfl.wire.tensor_files import header, nbytes_of, widest_first
from metisfl.wire.unsent import FrozenSection, FrozenTensors, UnsentTensors
from metisfl_controller.aggregation.mapped import WRITTEN_BACK_BYTES
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.transfers.checks import UploadError


class FrozenUpload:
    """Receives one file of frozen tensors. If its stream breaks, the next stream for the same tensors resumes it."""

    def __init__(self, task: TaskId, frozen: FrozenTensors, target: Path, stream: object) -> None:
        """Create a temporary file next to `target`, and reserve its space. Raises OSError if there is not enough."""
        self.task = task
        self.frozen = frozen
        self.arriving = Reassembly(frozen.nbytes)
        self.stream = stream
        self._target = target
        self._unfinished = target.with_suffix(".tmp")
        self._file: BinaryIO = self._unfinished.open("wb")
        try:
            reserve(self._file.fileno(), frozen.nbytes)
        except OSError:
            self.drop()
            raise
        self._digest = hashlib.sha256()
        self._unsynced = 0

    async def take(self, chunk: ChunkFrame) -> None:
        """Write the next chunk. Raises FrameError if it is another one or damaged, and OSError if the disk fails."""
        chunk.verify()
        self.arriving.take(chunk)
        await asyncio.to_thread(self._write, chunk)

    async def settled(self) -> None:
        """Do nothing, because `take` only returns when its data have been written."""

    def finish(self, message: model_pb2.Finish) -> None:
        """End the upload. Raises FrameError unless the file has exactly what was sent."""
        self.arriving.finish(message)

    def _write(self, chunk: ChunkFrame) -> None:
        if chunk.offset == 0:  # also when all had to come again
            self._file.seek(0)
            self._digest = hashlib.sha256()
        self._file.write(chunk.data)
        self._digest.update(chunk.data)
        self._unsynced += len(chunk.data)
        if self._unsynced >= WRITTEN_BACK_BYTES:
            self._file.flush()
            sync_data(self._file.fileno())
            self._unsynced = 0

    async def keep(self) -> str | None:
        """Check the complete file, and durably rename it to its final name.

        Returns why the file cannot be used, or None on success. Raises OSError.
        """
        return await asyncio.to_thread(self._keep)

    def _keep(self) -> str | None:
        try:
            if self._digest.hexdigest() != self.frozen.sha256:
                return "the SHA-256 of the frozen tensors is not what was announced"
            start = header(widest_first(self.frozen.layout.tensors), {})
            self._file.flush()
            with self._unfinished.open("rb") as written:
                if written.read(len(start)) != start:
                    return "the file with the frozen tensors holds others than were announced"
            os.fsync(self._file.fileno())
            self._unfinished.replace(self._target)
            sync(self._target.parent)
            return None
        finally:
            self.drop()

    def drop(self) -> None:
        """Remove the temporary file."""
        self._file.close()
        self._unfinished.unlink(missing_ok=True)


class FrozenUploads:
    """Manages the upload of the frozen tensors.

    At most one upload is active, because only one learner at a time is asked for the initial model.
    """

    def __init__(self, target: Path) -> None:
        """Store the uploaded file at `target`, whose folder must exist."""
        self._target = target
        self._upload: FrozenUpload | None = None
        self._kept = ""
        """SHA-256 of the file that this process has stored."""

    def has(self, frozen: FrozenTensors | None) -> bool:
        """Whether these tensors are already stored, or there are none."""
        return frozen is None or frozen.sha256 == self._kept

    def begin(self, task: TaskId, frozen: FrozenTensors, stream: object) -> FrozenUpload | None:
        """Start an upload, or resume one whose stream broke. Returns None if these tensors are already stored.

        Raises OSError if there is not enough disk space.
        """
        if self.has(frozen):
            return None
        before = self._upload
        if before is not None and before.frozen.sha256 == frozen.sha256:
            before.task = task
            before.stream = stream
            return before
        self.drop()
        self._upload = FrozenUpload(task, frozen, self._target, stream)
        return self._upload

    async def finish(self, upload: FrozenUpload) -> str | None:
        """Store a complete upload. Returns why it cannot be used, or None on success. Raises OSError."""
        self._upload = None
        self._kept = ""
        flaw = await upload.keep()
        if flaw is None:
            self._kept = upload.frozen.sha256
        return flaw

    def drop(self) -> None:
        if self._upload is not None:
            self._upload.drop()
            self._upload = None


def announced(task: TaskId, message: pb.UploadHeader) -> FrozenTensors:
    """Return the frozen tensors that an upload's header announces. Raises UploadError if the header is inconsistent."""
    if task.kind is not Kind.INITIALISE:
        raise UploadError("frozen tensors come with the initial model only")
    try:
        frozen = UnsentTensors.from_proto(message.unsent).frozen
    except LayoutError as error:
        raise UploadError(f"the frozen tensors: {error}") from error
    if frozen is None or list(message.sections) != FrozenSection(frozen.nbytes).announce():
        raise UploadError("the header of an upload of frozen tensors does not describe them")
    tensors = frozen.layout.tensors
    if frozen.nbytes != len(header(widest_first(tensors), {})) + sum(map(nbytes_of, tensors)):
        raise UploadError(f"{frozen.nbytes} bytes are announced, which is not the size of these frozen tensors")
    return frozen
