"""Slots of uploads: memory is reused, uploads that are moved to files keep their bytes, and nothing is left behind."""

import asyncio
import errno
import itertools
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import numpy as np
import pytest

from metisfl.logs import logger
from metisfl_controller.aggregation.mapped import MappedFile, is_mapped
from metisfl_controller.aggregation.memory import MemoryPlan
from metisfl_controller.transfers import admission, staging
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.load import LoadMeter
from metisfl_controller.transfers.staging import Slot, StagingPool, remove_left_overs
from tests.support.waiting import until

NBYTES = 1000
WAIT_SECONDS = 30.0

MakePool = Callable[..., StagingPool]


@pytest.fixture
def make_pool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MakePool]:
    """No upload counts as slow, however long the test takes, unless the test is `impatient`."""
    monkeypatch.setattr(admission, "WATCH_SECONDS", 1e9)
    with ThreadPoolExecutor(2) as executor:

        def make(slots: int = 1, on_disk: bool = False, idle: bool = False, **more: int) -> StagingPool:
            monkeypatch.setattr(LoadMeter, "has_time_left", lambda _: idle)
            plan = MemoryPlan(NBYTES, slots, on_disk, **more)
            return StagingPool(tmp_path, plan, executor, logger("test"))

        yield make


@pytest.fixture
def impatient(make_pool: MakePool, monkeypatch: pytest.MonkeyPatch) -> None:
    """Uploads are judged after a moment."""
    monkeypatch.setattr(admission, "WATCH_SECONDS", 0.02)
    monkeypatch.setattr(staging, "POLL_SECONDS", 0.005)


def request(pool: StagingPool, received: int = 0) -> Slot:
    return pool.request(lambda: received)


async def admitted(slot: Slot) -> None:
    await asyncio.wait_for(asyncio.shield(slot.admitted), WAIT_SECONDS)


async def moved(slot: Slot) -> None:
    """Once the file is there; its bytes may still be on their way."""
    await until(lambda: not slot.in_memory, WAIT_SECONDS)


async def write(slot: Slot, offset: int, data: bytes) -> None:
    writing = slot.write(offset, memoryview(data))
    if writing is not None:
        await writing


def open_descriptors() -> int:
    return sum(1 for _ in Path("/proc/self/fd").iterdir())


def names(directory: Path) -> list[str]:
    return [path.name for path in directory.iterdir()]


@pytest.fixture
def full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "posix_fallocate", full)


async def test_memory_is_reused_and_others_wait_for_it(make_pool: MakePool) -> None:
    pool = make_pool(slots=2)
    first, second, third = (request(pool) for _ in range(3))
    assert (first.in_memory, second.in_memory, third.admitted.done()) == (True, True, False)
    assert all(slot.buffer.ctypes.data % 64 == 0 and slot.buffer.size == NBYTES for slot in (first, second))
    buffer = second.buffer
    second.leave()
    second.leave()
    assert third.in_memory
    assert third.buffer is buffer


async def test_no_two_slots_in_use_share_bytes(make_pool: MakePool) -> None:
    pool = make_pool(slots=8)
    for _ in range(2):
        slots = [request(pool) for _ in range(8)]
        for number, slot in enumerate(slots):
            slot.buffer[:] = number
        for number, slot in enumerate(slots):
            assert (slot.buffer == number).all()
            slot.leave()


async def test_an_idle_controller_admits_all_uploads_within_its_budget(make_pool: MakePool) -> None:
    pool = make_pool(slots=2, spare_slots=5, idle=True)
    slots = [request(pool) for _ in range(12)]
    for slot in slots:
        await admitted(slot)
    assert [slot.in_memory for slot in slots] == [True] * 7 + [False] * 5
    for slot in slots:
        slot.leave()


async def test_files_leave_the_disk_space_that_a_commit_needs(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    checks, really = [], staging.shutil.disk_usage
    monkeypatch.setattr(staging.shutil, "disk_usage", lambda path: checks.append(path) or really(path))
    pool = make_pool(idle=True, commit_bytes=1 << 62)
    first, second = request(pool), request(pool)
    await until(lambda: len(checks) > 1, WAIT_SECONDS)
    assert not second.admitted.done()
    first.leave()
    assert second.in_memory


@pytest.mark.parametrize(("clocks", "idle"), [((1, 0.1, 0.2), True), ((1, 0.5, 0.5), False), ((1, 0.1, 1000), False)])
def test_the_controller_is_busy_if_its_event_loop_or_its_processors_are(
    monkeypatch: pytest.MonkeyPatch, clocks: tuple[float, ...], idle: bool
) -> None:
    meter = LoadMeter()
    with monkeypatch.context() as later:
        for name, passed in zip(("monotonic", "thread_time", "process_time"), clocks, strict=True):
            later.setattr(time, name, itertools.repeat(getattr(time, name)() + passed).__next__)
        assert meter.has_time_left() is idle


async def test_who_stops_waiting_is_not_let_in(make_pool: MakePool) -> None:
    pool = make_pool()
    first, second, third = (request(pool) for _ in range(3))
    second.leave()
    first.leave()
    assert second.admitted.cancelled()
    assert third.in_memory


async def test_what_is_moved_to_a_file_keeps_its_bytes_and_takes_more(make_pool: MakePool) -> None:
    pool = make_pool()
    received = 600
    first = pool.request(lambda: received)
    content = np.random.default_rng(1).bytes(NBYTES)
    await write(first, 0, content[:600])
    memory = first.buffer
    first.set_use(Use.BROKEN)
    second = request(pool)
    await moved(first)
    # At once, while it is being copied.
    await write(first, 600, content[600:])
    await admitted(second)
    assert second.buffer is memory
    second.buffer[:] = 0
    assert first.buffer.tobytes() == content
    assert is_mapped(first.buffer)


class SlowFileSystem:
    """One that reserves bytes by writing them, and is not done before it is told to go on."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.go_on, self.asked = Event(), Event()
        self._really_reserve = os.posix_fallocate
        monkeypatch.setattr(os, "posix_fallocate", self._reserve)

    def _reserve(self, descriptor: int, offset: int, size: int) -> None:
        self.asked.set()
        assert self.go_on.wait(WAIT_SECONDS)
        self._really_reserve(descriptor, offset, size)


async def test_a_slow_file_system_stops_nobody_else(make_pool: MakePool, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = SlowFileSystem(monkeypatch)
    slot, gone = (request(make_pool(on_disk=True)) for _ in range(2))
    await asyncio.wait_for(asyncio.to_thread(disk.asked.wait), WAIT_SECONDS)
    assert not slot.admitted.done()
    gone.leave()
    disk.go_on.set()
    await admitted(slot)
    assert gone.admitted.cancelled()


@pytest.mark.parametrize("use", [Use.IN_USE, None])
async def test_what_is_read_by_the_time_that_its_file_is_there_stays_in_memory(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch, use: Use | None
) -> None:
    """Or has left (None): its memory is another's once nobody reads it."""
    disk, pool = SlowFileSystem(monkeypatch), make_pool()
    first = request(pool)
    first.set_use(Use.PARKED)
    second = request(pool)
    await asyncio.to_thread(disk.asked.wait)
    memory = first.buffer
    if use is None:
        first.leave()
    else:
        first.set_use(use)
        disk.go_on.set()
        await until(lambda: not pool._disk_calls)
        assert (first.in_memory, second.admitted.done()) == (True, False)
        first.leave()
    disk.go_on.set()
    await admitted(second)
    assert second.buffer is memory


async def test_a_stalled_upload_is_moved_to_a_file(make_pool: MakePool, impatient: None) -> None:
    pool = make_pool()
    stalled, other = request(pool), request(pool)
    assert not other.admitted.done()
    await admitted(other)
    assert (stalled.in_memory, other.in_memory) == (False, True)


async def test_behind_stalled_uploads_everybody_comes_in(make_pool: MakePool, impatient: None) -> None:
    pool = make_pool(slots=2)
    slots = [request(pool) for _ in range(20)]
    for slot in slots:
        await admitted(slot)
    await asyncio.gather(*(slot.settled() for slot in slots))
    for slot in slots:
        slot.leave()
    assert request(pool).in_memory


async def test_leaving_in_mid_move_gives_memory_back_when_it_has_been_read(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_on, really_write = Event(), MappedFile.write

    def slowly(file: MappedFile, offset: int, data: memoryview) -> None:
        go_on.wait(WAIT_SECONDS)
        really_write(file, offset, data)

    monkeypatch.setattr(MappedFile, "write", slowly)
    before = open_descriptors()
    pool = make_pool()
    first = request(pool, 500)
    first.set_use(Use.BROKEN)
    second = request(pool)
    await moved(first)
    first.leave()
    await asyncio.sleep(0)
    assert not second.admitted.done()
    go_on.set()
    await admitted(second)
    assert second.in_memory
    await first.settled()
    await until(lambda: open_descriptors() <= before + 1)  # the mapping of first.buffer


async def test_on_disk_everything_is_a_file(make_pool: MakePool, tmp_path: Path) -> None:
    pool = make_pool(slots=2, on_disk=True)
    first, second, third = (request(pool) for _ in range(3))
    await admitted(first)
    await admitted(second)
    assert not third.admitted.done()
    content = np.random.default_rng(1).bytes(NBYTES)
    await write(first, 0, content)
    assert is_mapped(first.buffer)
    assert first.buffer.tobytes() == content
    assert names(tmp_path) == []
    second.leave()
    await admitted(third)
    # It lies where it would be moved to.
    first.set_use(Use.PARKED)
    await admitted(request(pool))


async def test_a_write_that_nobody_waits_for_is_in_place_once_settled(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    go_on, really_write = Event(), MappedFile.write

    def slowly(file: MappedFile, offset: int, data: memoryview) -> None:
        go_on.wait(WAIT_SECONDS)
        really_write(file, offset, data)

    monkeypatch.setattr(MappedFile, "write", slowly)
    slot = request(make_pool(on_disk=True))
    await admitted(slot)
    writing = asyncio.create_task(write(slot, 0, b"x" * NBYTES))
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    go_on.set()
    await slot.settled()
    assert slot.buffer.tobytes() == b"x" * NBYTES


async def test_a_chunk_that_came_while_its_upload_was_copied_is_not_lost(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its stream breaks before the copy has ended; the chunk counts as received all the same."""
    go_on, really_write = Event(), MappedFile.write

    def slowly(file: MappedFile, offset: int, data: memoryview) -> None:
        go_on.wait(WAIT_SECONDS)
        really_write(file, offset, data)

    monkeypatch.setattr(MappedFile, "write", slowly)
    pool = make_pool()
    slot = request(pool, 600)
    await write(slot, 0, b"x" * 600)
    slot.set_use(Use.BROKEN)
    request(pool)
    await moved(slot)
    writing = asyncio.create_task(write(slot, 600, b"y" * 400))
    await asyncio.sleep(0)
    writing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await writing
    go_on.set()
    await slot.settled()
    assert slot.buffer.tobytes() == b"x" * 600 + b"y" * 400


async def test_descriptors_of_files_are_given_back(make_pool: MakePool) -> None:
    pool = make_pool(on_disk=True)
    before = open_descriptors()
    for _ in range(50):
        slot = request(pool)
        await admitted(slot)
        await write(slot, 0, b"abc")
        slot.leave()
    del slot
    await until(lambda: open_descriptors() <= before + 3)  # the executor's threads come with none


async def test_what_is_kept_is_not_reused(make_pool: MakePool) -> None:
    pool = make_pool()
    slot = request(pool)
    kept = slot.keep()
    kept[:] = 7
    request(pool).buffer[:] = 8
    assert (kept == 7).all()


async def test_what_was_kept_in_a_file_stays_readable(make_pool: MakePool) -> None:
    slot = request(make_pool(on_disk=True))
    await admitted(slot)
    await write(slot, 0, b"y" * NBYTES)
    kept = slot.keep()
    del slot
    assert kept.tobytes() == b"y" * NBYTES


async def test_a_full_disk_is_told_only_when_nobody_could_make_room(make_pool: MakePool, full_disk: None) -> None:
    slot = request(make_pool(on_disk=True))
    with pytest.raises(OSError, match="No space left"):
        await slot.admitted
    assert slot.has_left


async def test_with_a_full_disk_uploads_wait_for_memory(make_pool: MakePool, full_disk: None, tmp_path: Path) -> None:
    before = open_descriptors()
    pool = make_pool()
    first = request(pool)
    first.set_use(Use.BROKEN)
    second = request(pool)
    await until(lambda: not names(tmp_path))
    assert first.in_memory
    assert not second.admitted.done()
    first.leave()
    await admitted(second)
    assert second.in_memory
    await until(lambda: open_descriptors() <= before + 3)  # the executor's threads come with none


async def test_a_full_disk_that_keeps_all_uploads_out_is_a_failure(
    make_pool: MakePool, full_disk: None, impatient: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The only slot holds an upload that waits for the one that waits for the slot."""
    monkeypatch.setattr(admission, "FULL_DISK_SECONDS", 0.01)
    pool = make_pool()
    first = request(pool, NBYTES)
    first.set_use(Use.PARKED)
    request(pool)
    await until(lambda: pool.failure is not None, WAIT_SECONDS)
    assert pool.failure.errno == errno.ENOSPC


async def test_a_disk_that_fails_is_told_to_whoever_goes_on(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(MappedFile, "write", fail)
    pool = make_pool()
    first = request(pool, 10)
    first.set_use(Use.BROKEN)
    second = request(pool)
    await admitted(second)
    with pytest.raises(OSError, match="Input/output"):
        await first.settled()
    await first.settled()


async def test_a_model_that_memory_cannot_hold_goes_to_disk(
    make_pool: MakePool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_memory(_: int) -> None:
        raise MemoryError("Unable to allocate")

    monkeypatch.setattr(staging, "aligned_zeros", no_memory)
    slot = request(make_pool())
    await admitted(slot)
    assert is_mapped(slot.buffer)


def test_left_overs_of_a_killed_controller_are_removed(tmp_path: Path) -> None:
    directory = tmp_path / "staging"
    remove_left_overs(directory)
    (directory / "upload-abc").write_bytes(b"left over")
    (directory / "other").write_bytes(b"not ours")
    remove_left_overs(directory)
    assert [path.name for path in directory.iterdir()] == ["other"]
