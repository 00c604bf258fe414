"""Uploads whose chunks are stored by a thread, which these tests hold back."""

import asyncio
import threading
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire import frames
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.frames import ChunkFrame, FrameError
from metisfl.wire.layout import Layout
from metisfl.wire.limits import CHUNK_BYTES
from metisfl.wire.sections import Sections
from metisfl_controller.aggregation.kernels.flaws import kernels
from metisfl_controller.aggregation.kernels.runtime import compile_all
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.transfers import admission, staging
from metisfl_controller.transfers.copier import BATCH, Copier
from metisfl_controller.transfers.load import LoadMeter
from metisfl_controller.transfers.uploads import Uploads
from tests.support.waiting import until

ELEMENTS = (BATCH + 1) * CHUNK_BYTES // 4 + 5
SECTIONS = Sections.of(Encoding(Layout.of({"w": np.zeros(ELEMENTS, np.float32)}), Codec.FLOAT32))
REPORT = pb.TrainingReport(examples=1, batches=1)
HEADER = pb.UploadHeader(kind=pb.UPLOAD_KIND_MODEL, sections=SECTIONS.announce(), report=REPORT)


@pytest.fixture
async def uploads(tmp_path, monkeypatch):
    monkeypatch.setattr(LoadMeter, "has_time_left", lambda _: False)
    made = Uploads(ModelMemory(1 << 30, tmp_path, max_slots=1), logger("test"))
    yield made
    made.close()


@pytest.fixture
def release():
    event = threading.Event()
    yield event
    event.set()


def begin(uploads, learner="a-0"):
    return uploads.begin(TaskId("uid", 1, Kind.TRAIN, 3, learner, 1), HEADER, SECTIONS, "stream")


def values(seed):
    return np.random.default_rng(seed).standard_normal(ELEMENTS, np.float32)


def chunks(array):
    content = array.view(np.uint8).data
    pieces = [(start, content[start : start + CHUNK_BYTES]) for start in range(0, len(content), CHUNK_BYTES)]
    return [ChunkFrame(0, start, data, frames.checksum(data), verified=False) for start, data in pieces]


async def send(upload, pieces):
    for piece in pieces:
        await upload.take(piece)


async def finish(upload, array):
    await upload.settled()
    upload.finish(model_pb2.Finish(section_checksums=[frames.section_checksum(array.view(np.uint8).data)]))
    return upload.slot.buffer.view(np.float32)


async def hold_back(copier, release):
    await copier.add(release.wait)
    copier.flush()


@pytest.mark.parametrize("flawed", [None, 0, ELEMENTS - 1])
async def test_chunks_are_stored_and_searched(uploads, flawed):
    compile_all(kernels(SECTIONS.model))
    upload, sent = begin(uploads), values(0)
    if flawed is not None:
        sent[flawed] = np.nan
    await send(upload, chunks(sent))
    np.testing.assert_array_equal(await finish(upload, sent), sent)
    assert upload.sound == (flawed is None)


@pytest.mark.parametrize("flawed", [None, ELEMENTS - 1])
async def test_borrowed_memory_is_searched_and_never_given_to_another_upload(uploads, flawed):
    compile_all(kernels(SECTIONS.model))
    upload, lent = begin(uploads), SECTIONS.model.layout.pack({"w": values(0)})
    if flawed is not None:
        lent.view(np.float32)[flawed] = np.inf
    assert not upload.borrow(lent[:-4])
    assert upload.borrow(lent)
    assert upload.slot.buffer is lent
    assert upload.slot.received() == lent.size
    assert upload.sound == (flawed is None)

    uploads.drop(upload)
    assert not np.shares_memory(upload.slot.buffer, lent)
    assert not np.shares_memory(begin(uploads, "a-1").slot.buffer, lent)


async def test_the_event_loop_refuses_a_damaged_chunk_at_once(uploads):
    upload = begin(uploads)
    with pytest.raises(FrameError, match="does not match its checksum"):
        await upload.take(replace(chunks(values(0))[0], checksum=1))
    assert upload.arriving.received == 0


@pytest.mark.parametrize("number", [0, BATCH + 1])
async def test_a_damaged_chunk_fails_the_upload_and_the_next_attempt_succeeds(uploads, number):
    upload, sent = begin(uploads), values(0)
    upload.copier_verifies = True
    pieces = chunks(sent)
    pieces[number] = replace(pieces[number], data=chunks(values(1))[number].data)
    await send(upload, pieces)
    with pytest.raises(FrameError, match=f"offset {number * CHUNK_BYTES} of section 0 does not match its checksum"):
        await finish(upload, sent)
    await send(upload, chunks(sent))
    np.testing.assert_array_equal(await finish(upload, sent), sent)


async def test_a_dropped_upload_does_not_write_into_the_next_one_in_its_slot(uploads, release):
    dropped, sent = begin(uploads), values(0)
    await hold_back(dropped.slot.copier, release)
    await send(dropped, chunks(values(1))[:2])
    uploads.drop(dropped)
    upload = begin(uploads, "a-1")
    assert upload.slot.buffer is dropped.slot.buffer
    await send(upload, chunks(sent)[:1])
    release.set()
    await send(upload, chunks(sent)[1:])
    np.testing.assert_array_equal(await finish(upload, sent), sent)


async def test_an_upload_that_is_moved_to_a_file_keeps_the_chunks_that_were_waiting(uploads, release, monkeypatch):
    monkeypatch.setattr(admission, "WATCH_SECONDS", 0.02)
    monkeypatch.setattr(staging, "POLL_SECONDS", 0.005)
    slow, sent = begin(uploads), values(0)
    await hold_back(slow.slot.copier, release)
    await send(slow, chunks(sent)[:2])
    uploads.leave_to_be_resumed(slow)
    waiting = begin(uploads, "a-1")
    await until(lambda: slow.slot.file is not None, 30)
    release.set()
    await send(begin(uploads), chunks(sent)[2:])
    np.testing.assert_array_equal(await finish(slow, sent), sent)
    uploads.drop(slow)
    uploads.drop(waiting)


async def test_a_sender_waits_while_the_thread_is_behind(release):
    copier, added, ran = Copier(), [], []

    async def add_all():
        for number in range(5 * BATCH):
            added.append(number)
            await copier.add(lambda number=number: release.wait() and ran.append(number))
        await copier.caught_up()

    adding = asyncio.create_task(add_all())
    await until(lambda: added, 30)
    assert len(added) == 2 * BATCH
    release.set()
    await adding
    assert ran == list(range(5 * BATCH))


async def test_no_chunk_is_lost_if_the_process_can_start_no_more_threads(uploads, monkeypatch):
    def refuse(_):
        raise RuntimeError("can't start new thread")

    upload, sent = begin(uploads), values(0)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        # After each error, another stream resumes the upload.
        for piece in chunks(sent):
            with suppress(RuntimeError):
                await upload.take(piece)
        with suppress(RuntimeError):
            await upload.settled()
        np.testing.assert_array_equal(await finish(upload, sent), sent)


async def test_an_upload_without_a_finish_message_is_not_validated_if_a_chunk_was_not_stored(uploads, monkeypatch):
    """A simulation sends none."""

    def fail(*_, **__):
        raise MemoryError("no memory left")

    upload = begin(uploads)
    monkeypatch.setattr(upload.searches[0], "finds_while_copying", fail)
    await send(upload, chunks(values(0)))
    await upload.settled()
    conductor = Mock(models=Mock(validator=SimpleNamespace(validate=AsyncMock())))
    with pytest.raises(FrameError, match="no memory left"):
        await LearnerCalls(conductor).finish_upload(upload)
    conductor.models.validator.validate.assert_not_called()
