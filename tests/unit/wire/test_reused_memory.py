"""The memory of a transfer is reused, but never while the user's code can still read it."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
import torch

from metisfl.wire.reused_memory import ReusedMemory


@pytest.mark.parametrize("nbytes", [1024, 4 << 20])
@pytest.mark.parametrize("keep", [lambda view: view, lambda view: view[1:].T, memoryview, torch.from_numpy])
def test_memory_is_reused_once_the_last_view_is_gone(nbytes: int, keep: Callable[[Any], Any]) -> None:
    memory = ReusedMemory()
    kept = keep(memory.allocate(nbytes)[64:].view(np.float32).reshape(-1, 4))
    second = memory.allocate(nbytes)
    second[:] = 7
    assert not np.asarray(kept).any()
    assert second.ctypes.data % 64 == 0
    del second
    assert (memory.allocate(nbytes) == 7).all()
    assert memory.allocate(nbytes + 1).size == nbytes + 1


def test_a_smaller_buffer_of_zeros_takes_the_same_memory() -> None:
    memory = ReusedMemory()
    download = memory.allocate(1024)
    download[:] = 7
    address = download.ctypes.data
    del download
    upload = memory.zeros(1000)
    assert (upload.ctypes.data, upload.size, upload.any()) == (address, 1000, False)


@pytest.mark.parametrize(("nbytes", "reused"), [(1024, True), (1025, False)])
def test_memory_above_the_limit_is_not_kept(nbytes: int, reused: bool) -> None:
    memory = ReusedMemory(max_bytes=1024)
    memory.allocate(nbytes)[:] = 7
    assert memory.allocate(nbytes).any() == reused
