"""A slot to which another process may write is not freed, moved or resumed. The test plays that process."""

import asyncio
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import frames, rpc
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Layout
from metisfl.wire.limits import CHUNK_BYTES
from metisfl.wire.sections import Sections
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.server.calls import Progress, Received
from metisfl_controller.transfer_processes.proxy import ProxyContext, Remote
from metisfl_controller.transfers.chunks import Chunk
from metisfl_controller.transfers.shared_memory import SharedMemory
from metisfl_controller.transfers.uploads import Upload, Uploads
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="transfer processes need Linux")

LAYOUT = Layout.of({"w": np.zeros(3 * CHUNK_BYTES // 4, np.float32)})
SECTIONS = Sections.of(Encoding(LAYOUT, Codec.FLOAT32))
UNWATCHED = Progress(check=lambda: None, count=lambda nbytes: None)


@dataclass
class Scene:
    """Uploads with one slot, and the records that the main process has sent."""

    uploads: Uploads
    memory: SharedMemory
    records: list[tuple[Any, ...]] = field(default_factory=list)
    handlers: list[asyncio.Future[Any]] = field(default_factory=list)

    def begin(self, learner: str) -> Upload:
        report = pb.TrainingReport(examples=1, batches=1)
        header = pb.UploadHeader(kind=pb.UPLOAD_KIND_MODEL, sections=SECTIONS.announce(), report=report)
        return self.uploads.begin(TaskId("uid", 1, Kind.TRAIN, 3, learner, 1), header, SECTIONS, object(), LAYOUT)

    def context(self) -> ProxyContext:
        link: Any = SimpleNamespace(send=lambda *record: self.records.append(record))
        return ProxyContext(Remote(link, self.memory, 1), 1, rpc.UPLOAD, "", b"", None)

    async def filling(self, upload: Upload) -> ProxyContext:
        """Return a call whose process has been told to write to the upload's slot."""
        context = self.context()
        self.handlers.append(asyncio.ensure_future(anext(context.receive(Received(context), upload, UNWATCHED))))
        await until(lambda: upload.slot.writer)
        return context

    async def fenced(self) -> None:
        """Wait until the process has been asked to stop, and until all that this has set off has run."""
        await until(lambda: ("fence", 1) in self.records)
        for _ in range(20):
            await asyncio.sleep(0)


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    others = SimpleNamespace(count=1, memory=SharedMemory(1 << 30), cpu_seconds=lambda: 0.0)
    uploads = Uploads(ModelMemory(1 << 30, tmp_path, max_slots=1, streams=0), logger("test"), others=others)
    yield (scene := Scene(uploads, others.memory))
    for handler in scene.handlers:
        handler.cancel()
    uploads.close()


def write_chunk(upload: Upload, number: int) -> int:
    """Fill a chunk of the slot with its number plus one, and return its checksum."""
    chunk = upload.slot.buffer[number * CHUNK_BYTES : (number + 1) * CHUNK_BYTES]
    chunk[:] = number + 1
    return frames.checksum(chunk.data)


@pytest.mark.parametrize("ending", ["confirmed", "reaped"])
async def test_a_dropped_upload_keeps_its_slot_until_the_process_has_stopped(scene: Scene, ending: str) -> None:
    first = scene.begin("a-0")
    context = await scene.filling(first)
    scene.uploads.drop(first)
    second = scene.begin("a-1")
    await scene.fenced()
    assert not second.slot.admitted.done()

    if ending == "confirmed":
        context.handle("stored", ([], 0, True, True))
    else:
        context.release()
    await second.slot.admitted
    assert np.shares_memory(first.slot.buffer, second.slot.buffer)


async def test_a_stream_that_takes_over_waits_and_resumes_after_the_last_chunk(scene: Scene) -> None:
    upload = scene.begin("a-0")
    context = await scene.filling(upload)
    assert scene.begin("a-0") is upload
    settled = asyncio.ensure_future(upload.settled())
    await scene.fenced()
    assert not settled.done()

    context.handle("stored", ([write_chunk(upload, 0)], CHUNK_BYTES, False, True))
    await settled
    assert (upload.arriving.offsets, upload.sound) == ([CHUNK_BYTES], False)


async def test_an_upload_moves_to_a_file_with_the_chunks_that_came_before_the_stop(scene: Scene) -> None:
    upload = scene.begin("a-0")
    context = await scene.filling(upload)
    context.handle("stored", ([write_chunk(upload, 0)], CHUNK_BYTES, True, False))
    scene.uploads.leave_to_be_resumed(upload)
    second = scene.begin("a-1")
    await scene.fenced()
    assert upload.slot.in_memory
    assert not second.slot.admitted.done()

    context.handle("stored", ([write_chunk(upload, 1)], CHUNK_BYTES, True, True))
    await second.slot.admitted
    second.slot.buffer[:] = 9
    assert not upload.slot.in_memory
    np.testing.assert_array_equal(upload.slot.buffer[: 2 * CHUNK_BYTES], np.repeat([1, 2], CHUNK_BYTES))


async def test_the_messages_of_a_cancelled_download_are_kept_until_the_call_is_closed(scene: Scene) -> None:
    async def chunks() -> AsyncIterator[Chunk]:
        yield Chunk(scene.memory.join([b"a model"]))

    context = scene.context()
    sending = asyncio.ensure_future(context.send(chunks(), UNWATCHED, None))
    ((_, _, [(start, _, _)], _),) = await until(lambda: scene.records)
    sending.cancel()
    await asyncio.wait([sending])
    other = scene.memory.join([b"another"])
    assert other.start != start

    context.release()
    assert scene.memory.join([b"a third"]).start == start
