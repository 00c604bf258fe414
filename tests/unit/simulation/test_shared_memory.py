"""Messages between the coordination process and a local worker. Both ends are in this process."""

from concurrent.futures import ThreadPoolExecutor
from multiprocessing import Pipe

import numpy as np
import psutil
import pytest

from metisfl_simulation.workers import shared_memory
from metisfl_simulation.workers.shared_memory import SHARED_BYTES, SharingConnection


@pytest.fixture
def ends():
    one, other = Pipe()
    with one, other:
        yield SharingConnection(one), SharingConnection(other)


def passed(message, sender, receiver):
    """On macOS and from Python 3.14 on, sending a new segment blocks until the other end has received it."""
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(sender.send, message)
        received = receiver.receive()
        sending.result()
    return received


def lent_copy(connection, array):
    copy = connection.allocate(array.nbytes).view(array.dtype)
    copy[:] = array
    return copy


def test_an_allocated_array_is_not_copied(ends):
    sender, receiver = ends
    array = lent_copy(sender, np.zeros(SHARED_BYTES))
    received = passed(array, sender, receiver)
    array[-1] = 7
    assert received[-1] == 7


@pytest.mark.extended
@pytest.mark.parametrize("least", [0, shared_memory.SEGMENT_BYTES])
@pytest.mark.parametrize("seed", range(5))
def test_arrays_stay_intact_while_a_view_refers_to_them(ends, seed, least, monkeypatch):
    monkeypatch.setattr(shared_memory, "SEGMENT_BYTES", least)
    rng, held = np.random.default_rng(seed), []
    for _ in range(200):
        sender, receiver = ends[:: rng.choice([1, -1])]
        sizes = rng.choice([0, 5, SHARED_BYTES // 4, SHARED_BYTES // 4 + 3], rng.integers(3))
        sent = [rng.standard_normal(size, np.float32) for size in sizes]
        # Some arrays are made in the connection's memory, and some of that memory is not used.
        given = [lent_copy(sender, array) if rng.random() < 0.5 else array for array in sent]
        if rng.random() < 0.2:
            sender.allocate(SHARED_BYTES)[:] = 0
        for array, expected in zip(passed({"arrays": given}, sender, receiver)["arrays"], sent, strict=True):
            assert array.nbytes < SHARED_BYTES or array.ctypes.data % 64 == 0
            held.append((array[1:].data, expected[1:]))
        held = [each for each in held if rng.random() < 0.8]
        for view, expected in held:
            np.testing.assert_array_equal(view, expected, strict=True)


def test_segments_are_used_again_and_spare_ones_are_closed(ends, monkeypatch):
    monkeypatch.setattr(shared_memory, "_SPARE_BYTES", 0)
    worker, coordination = ends

    def exchange():
        coordination.send("job")
        assert worker.receive() == "job"
        return passed(np.ones(SHARED_BYTES), worker, coordination)

    assert len({exchange().ctypes.data for _ in range(10)}) == 1
    files = psutil.Process().num_fds()
    assert len({array.ctypes.data for array in [exchange() for _ in range(20)]}) == 20
    exchange()
    assert psutil.Process().num_fds() <= files + 2


def test_an_array_outlives_the_connection():
    one, other = Pipe()
    with one, other:
        received = passed(np.arange(SHARED_BYTES).reshape(4, -1).T, SharingConnection(one), SharingConnection(other))
    np.testing.assert_array_equal(received, np.arange(SHARED_BYTES).reshape(4, -1).T)
