"""The shared memory, the port, the chunks that a transfer process stores, and the advice to use such processes."""

import os
import socket
import sys

import numpy as np
import pytest

from metisfl.host.listening import listen
from metisfl.spec.controller import ControllerSpec
from metisfl.wire import frames
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.transfer_processes.advice import LoopLimit, Sample
from metisfl_controller.transfer_processes.filling import Filling
from metisfl_controller.transfer_processes.link import Target
from metisfl_controller.transfer_processes.port import reserve_port
from metisfl_controller.transfers.shared_memory import SharedMemory

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="transfer processes need Linux")


@on_linux
def test_a_buffer_is_used_again_only_after_its_last_view_is_gone() -> None:
    memory = SharedMemory(1 << 24)
    buffer = memory.buffer(CHUNK_BYTES)
    position, view = memory.position_of(buffer), buffer[64:].view(np.float32)
    del buffer
    other = memory.buffer(CHUNK_BYTES)
    assert not np.shares_memory(view, other)
    del view
    assert memory.position_of(memory.buffer(CHUNK_BYTES)) == position


@on_linux
def test_trimming_returns_free_memory_and_leaves_the_rest() -> None:
    memory = SharedMemory(1 << 24)
    blocks = [memory.join([b"head", bytes([number]) * CHUNK_BYTES]) for number in range(8)]
    kept = blocks[3]
    del blocks
    memory.trim()
    assert 512 * os.fstat(memory.descriptor).st_blocks < 3 * CHUNK_BYTES
    assert bytes(kept) == b"head" + bytes([3]) * CHUNK_BYTES


@on_linux
def test_shared_memory_works_with_the_python_of_conda_forge(monkeypatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    memory = SharedMemory(1 << 24)
    block = memory.join([b"shared"])
    assert os.pread(memory.descriptor, 6, block.start) == b"shared"
    assert not os.get_inheritable(memory.descriptor)


@on_linux
def test_exhausted_shared_memory_raises_memory_error() -> None:
    with pytest.raises(MemoryError, match="no room for"):
        SharedMemory(1 << 12).buffer(CHUNK_BYTES)


@on_linux
@pytest.mark.parametrize("second", [reserve_port, listen])
def test_a_reserved_port_is_refused_before_any_process_listens(second) -> None:
    with reserve_port("127.0.0.1", 0) as reservation:
        address = reservation.getsockname()
        with pytest.raises(OSError, match="in use"):
            second(*address)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)


@pytest.mark.parametrize(
    ("section", "offset", "nbytes"), [(0, 0, 8), (0, CHUNK_BYTES, 16), (0, 0, 24), (1, 0, 16), (7, 0, 16)]
)
def test_only_the_next_chunk_is_written(section: int, offset: int, nbytes: int) -> None:
    def chunk(section: int, offset: int, nbytes: int) -> frames.ChunkFrame:
        data = memoryview(b"\1" * nbytes)
        return frames.ChunkFrame(section, offset, data, frames.checksum(data), verified=False)

    memory = np.zeros(256, np.uint8)
    filling = Filling(memory, Target(starts=[64, 128], sizes=[16, 16], offsets=[0, 0], planes=[b"", b""]))
    assert not filling.store(chunk(section, offset, nbytes))
    assert not memory.any()

    assert [filling.store(chunk(number, 0, 16)) for number in (0, 1, 1)] == [True, True, False]
    assert np.flatnonzero(memory).tolist() == [*range(64, 80), *range(128, 144)]


BUSY = Sample(seconds=1, loop_seconds=0.9, idle_cores=5, transferred_bytes=10**9, has_committed=False)
IDLE = BUSY._replace(loop_seconds=0.01, transferred_bytes=0)
COMMIT = IDLE._replace(has_committed=True)


@pytest.mark.parametrize(
    ("samples", "share"),
    [
        pytest.param([*[BUSY] * 4, COMMIT] * 3, 0.8, id="a stress test"),
        pytest.param([*[BUSY] * 75, *[IDLE] * 224, COMMIT] * 3, 0.25, id="large models on a fast network"),
        pytest.param([IDLE] * 999 + [*[BUSY] * 4, COMMIT] * 6, 0.8, id="after a long wait for learners"),
        pytest.param([*[BUSY] * 3, *[IDLE] * 596, COMMIT] * 9, None, id="hospitals that train for long"),
        pytest.param([BUSY, COMMIT] * 5, None, id="a run of seconds"),
        pytest.param([*[BUSY._replace(idle_cores=0.5)] * 9, COMMIT] * 9, None, id="no idle cores"),
        pytest.param([*[BUSY._replace(transferred_bytes=10**6)] * 9, COMMIT] * 9, None, id="other work"),
    ],
)
def test_advice_is_given_only_if_processes_would_shorten_the_rounds(samples: list[Sample], share: float | None) -> None:
    assert next(filter(None, map(LoopLimit().add, samples)), None) == share


def test_only_linux_has_transfer_processes() -> None:
    spec = ControllerSpec.model_validate({"transferProcesses": 2})
    assert "transferProcesses: transfer processes need Linux" in (spec.why_not_on("darwin") or "")
    assert spec.why_not_on("linux") is None
    assert ControllerSpec().why_not_on("darwin") is None
