"""Uploads in progress: their state and their slots."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.frames import ChunkFrame, FrameError
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.limits import ALIGNMENT
from metisfl.wire.reassembly import Reassembly
from metisfl.wire.sections import Sections
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.aggregation.kernels.flaws import Search
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.checks import check_report, declared_sections, declared_unsent_tensors
from metisfl_controller.transfers.shared_memory import OtherProcesses
from metisfl_controller.transfers.staging import WRITERS, Slot, StagingPool, remove_left_overs


@dataclass(eq=False)
class Upload:
    """The upload of one task's result. If its stream breaks, the next stream resumes it."""

    task: TaskId
    sections: Sections
    arriving: Reassembly
    slot: Slot
    searches: Sequence[Search]
    """The search for flaws in each section."""
    report: pb.TrainingReport
    copier_verifies: bool = False
    """Whether the copier also verifies the checksums of the chunks that it stores."""
    unsent: UnsentTensors = ALL_SENT
    """The tensors that are not sent. Only the initial model declares them."""
    sound: bool = True
    """Whether all received data were checked on arrival, and no flaw was found. Otherwise, the whole upload is checked
    at the end, because data that were written to disk on arrival have not been checked."""
    stream: object = None
    """The stream that is currently sending it. Another stream for the same task takes over by setting itself."""
    validation: asyncio.Future[tuple[pb.Outcome.ValueType, str]] | None = None
    """The validation, once the upload is complete. From then on, nothing is written to its slot, and all streams get
    this result."""
    _damage: Exception | None = None
    """Why the copier could not store a chunk."""

    async def settled(self) -> None:
        """Wait until all received data have been stored. The sending stream calls this. Raises OSError."""
        stream = self.stream
        await self.slot.fence()
        if self.slot.copier is not None:
            await self.slot.copier.caught_up()
        # The disk's error is only raised once, so leave it to a stream that has taken over in the meantime.
        if self.stream is stream:
            await self.slot.settled()

    async def take(self, chunk: ChunkFrame) -> None:
        """Store a chunk. Raises FrameError if it is damaged or is not the next one, and OSError if the disk fails. If
        the copier verifies it, the error for a damaged chunk only comes from `finish`."""
        if self.slot.copier is None or not self.copier_verifies:
            chunk.verify()
        self.arriving.take(chunk)
        start = self.sections.starts[chunk.section]
        section = self.slot.buffer[start:]
        if self.slot.copier is not None:
            await self.slot.copier.add(partial(self._store_in_thread, chunk, section))
        elif (writing := self.slot.write(start + chunk.offset, chunk.data)) is not None:
            self.sound = False
            await writing
        elif self.searches[chunk.section].finds(section, chunk.offset, chunk.offset + len(chunk.data)):
            self.sound = False

    def take_stored(self, checksums: Sequence[int], *, is_sound: bool) -> None:
        """Record the next chunks, which the slot's writer has verified, stored and searched for flaws."""
        for checksum in checksums:
            self.arriving.take_next(checksum)
        self.sound &= is_sound

    def borrow(self, content: Buffer, *, is_sound: bool = False) -> bool:
        """Use `content` as the only section without copying it, and search it for flaws unless it `is_sound`.

        Returns False, and does nothing, unless it can take the place of the slot's own memory.
        """
        is_usable = content.flags.writeable and content.ctypes.data % ALIGNMENT == 0
        if not is_usable or self.sections.sizes != (content.size,) or not self.slot.in_memory:
            return False
        self.slot.borrow(content)
        self.arriving.take_all()
        if not is_sound and self.searches[0].finds(content, 0, content.size):
            self.sound = False
        return True

    def finish(self, message: model_pb2.Finish) -> None:
        """Check that the upload is complete. Call it after `settled`. Raises FrameError unless the slot has exactly
        what was sent."""
        self.check_stored()
        self.arriving.finish(message)

    def check_stored(self) -> None:
        """Check that the copier has stored every chunk. Call it after `settled`. Raises FrameError if a chunk was not
        stored. Then all have to be sent again."""
        if (damage := self._damage) is not None:
            self._damage = None
            self.arriving.start_again()
            raise FrameError(str(damage)) from damage

    def _store_in_thread(self, chunk: ChunkFrame, section: Buffer) -> None:
        try:
            if self.copier_verifies:
                chunk.verify()
            if self.searches[chunk.section].finds_while_copying(section, chunk.offset, chunk.data):
                self.sound = False
        except Exception as error:  # noqa: BLE001 - `check_stored` raises it
            self._damage = error


@dataclass(frozen=True)
class _Staging:
    """Shared by uploads with the same sections."""

    sections: Sections
    pool: StagingPool
    searches: tuple[Search, ...]


class Uploads:
    """All uploads that have started and not ended, by task. `copier_verifies`: as in Upload. `others`: the transfer
    processes, if there are any."""

    def __init__(
        self,
        memory: ModelMemory,
        log: ContextLogger,
        *,
        copier_verifies: bool = False,
        others: OtherProcesses | None = None,
    ) -> None:
        remove_left_overs(memory.directory)
        self._memory = memory
        self._log = log
        self._others = others
        self._copier_verifies = copier_verifies
        self._executor = ThreadPoolExecutor(WRITERS, thread_name_prefix="staging")
        self._staging: _Staging | None = None
        self._open: dict[TaskId, Upload] = {}
        self._granted: set[str] = set()
        """Tasks whose uploads may be sent before they have a slot."""

    @property
    def failure(self) -> OSError | None:
        """The error of a full disk that prevents all further uploads, if there is one."""
        return self._staging.pool.failure if self._staging else None

    def grant_in_advance(self, task_id: str, agreed: Sections, model: Layout) -> bool:
        """Whether the task's upload may be sent without waiting for a slot, because the budget has room for it in
        gRPC's buffers. If so, call `end_grant` when it has a slot or will not come."""
        if len(self._granted) >= self._staging_for(agreed, model).pool.plan.advance_grants:
            return False
        self._granted.add(task_id)
        return True

    def end_grant(self, task_id: str) -> None:
        """End a task's grant. This can be called repeatedly, and for tasks without a grant."""
        self._granted.discard(task_id)

    def begin(
        self,
        task: TaskId,
        header: pb.UploadHeader,
        agreed: Sections | None,
        stream: object,
        model: Layout | None = None,
    ) -> Upload:
        """Start an upload, which may have to wait for a slot, or resume one whose stream broke.

        `agreed`: the sections of training results. None for the initial model, which determines the layout, and is sent
        completely and in Float32. `model`: the federation's layout, which masked updates do not contain. Raises
        UploadError.
        """
        upload = self._open.get(task)
        if upload is not None and upload.validation is not None:
            return upload

        sections = declared_sections(header, agreed)
        unsent = ALL_SENT if agreed else declared_unsent_tensors(header.unsent, sections.model.layout)
        check_report(header.report, task.kind)
        # A copy, because a part of a message keeps all of it in memory, with its layout.
        report = pb.TrainingReport.FromString(header.report.SerializeToString())

        # An upload with another layout cannot be resumed, and starts again.
        if upload is not None and upload.sections.model.layout.digest != sections.model.layout.digest:
            upload.stream = None
            self.drop(upload)
            upload = None
        if upload is None:
            arriving = Reassembly(*sections.sizes)
            staging = self._staging_for(sections, model or sections.model.layout)
            slot = staging.pool.request(lambda: sections.starts[arriving.section] + arriving.offset)
            upload = Upload(task, sections, arriving, slot, staging.searches, report, self._copier_verifies)
            self._open[task] = upload
        else:
            upload.slot.set_use(Use.FILLING)

        upload.report = report
        upload.unsent = unsent
        upload.stream = stream
        return upload

    def of(self, task: TaskId) -> Upload:
        """The open upload of a task. Raises KeyError."""
        return self._open[task]

    def leave_to_be_resumed(self, upload: Upload) -> None:
        """Keep an upload whose stream broke, so that it can be resumed. One that has no slot yet is dropped."""
        upload.stream = None
        if upload.slot.admitted.done() and not upload.slot.has_left:
            upload.slot.set_use(Use.BROKEN)
        else:
            self.drop(upload)

    def drop(self, upload: Upload) -> None:
        """Free its slot, after which its content must not be used. Can be called repeatedly."""
        if self._open.get(upload.task) is upload:
            del self._open[upload.task]
            upload.slot.leave()

    def hand_over(self, upload: Upload) -> bool:
        """Remove an upload. The caller then has to free its slot. Returns False if it has already been removed."""
        return self._open.pop(upload.task, None) is upload

    def keep(self, upload: Upload) -> Buffer:
        """Remove an upload and take ownership of its content."""
        del self._open[upload.task]
        return upload.slot.keep()

    def stale(self, expected: Callable[[TaskId], bool]) -> list[Upload]:
        """Uploads whose task no longer counts."""
        return [upload for upload in self._open.values() if not expected(upload.task)]

    def close(self) -> None:
        """Wait for pending writes."""
        self._executor.shutdown()

    def _staging_for(self, sections: Sections, model: Layout) -> _Staging:
        staging = self._staging
        if staging is None or staging.sections is not sections:
            pool = self._pool_for(sections, model, None if staging is None else staging.pool)
            staging = _Staging(sections, pool, tuple(Search(encoding) for _, encoding in sections.encodings))
            self._staging = staging
        return staging

    def _pool_for(self, sections: Sections, model: Layout, before: StagingPool | None) -> StagingPool:
        """Return the pool `before` if the memory plan is still the same, or else a new pool."""
        plan = self._memory.plan(model, upload_bytes=sections.nbytes)
        if before is not None and before.plan == plan:
            return before
        # The slots of the previous pool are freed when their uploads end.
        where = "on disk" if plan.on_disk else "in memory"
        sizes = {"slots": plan.slots, "spare_slots": plan.spare_slots, "bytes": plan.slot_bytes}
        self._log.info("uploads are staged %s", where, extra=sizes)
        return StagingPool(self._memory.directory, plan, self._executor, self._log, self._others)
