"""Passes models between the coordination process and a local worker in shared memory.

A model that is pickled and sent through a socket is copied six times, mostly into pages that the kernel has to provide
first. Here it is copied once, into a segment that both processes have mapped and that is used again.
"""

from __future__ import annotations

import mmap
import os
import pickle
import sys
import tempfile
import weakref
from collections import deque
from itertools import accumulate, count
from multiprocessing.connection import Connection
from multiprocessing.reduction import recv_handle, send_handle
from typing import Any, BinaryIO, NamedTuple

import numpy as np

from metisfl.wire.layout import aligned

SHARED_BYTES = 1 << 16
"""Smaller arrays are part of the pickled message."""

SEGMENT_BYTES = 8 << 20
"""The least size of a segment, so that it fits any number of small models. Only written pages take memory."""

_SPARE_SEGMENTS = 2
"""Unused segments that each side keeps for its next messages."""


class _Envelope(NamedTuple):
    pickled: bytes
    segment: int
    """The number of the segment with the large arrays. Its file descriptor follows if the number is new."""
    sizes: list[int]
    """The sizes of the large arrays, in bytes."""
    returned: list[int]
    """The receiver's segments that the sender no longer reads."""
    closed: list[int]
    """The sender's segments that it will not use again."""


class SharingConnection:
    """One end of a connection between two processes on a machine. A received array is valid for as long as something
    refers to it, also after the other process has ended. Large arrays are aligned to 64 bytes.

    Both methods block, and raise OSError or EOFError if the other end is closed.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._numbers = count()
        self._own_segments: dict[int, mmap.mmap] = {}
        self._spare: list[int] = []
        self._their_segments: dict[int, mmap.mmap] = {}
        self._returned: deque[int] = deque()
        """The other side's segments that this side no longer reads. The garbage collector adds to it, in any thread."""

    def send(self, message: object) -> None:
        """Send a message, with its large arrays in one segment of shared memory."""
        arrays: list[memoryview] = []

        def stays_in_message(buffer: pickle.PickleBuffer) -> bool:
            is_small = buffer.raw().nbytes < SHARED_BYTES
            if not is_small:
                arrays.append(buffer.raw())
            return is_small

        pickled = pickle.dumps(message, protocol=5, buffer_callback=stays_in_message)
        sizes = [array.nbytes for array in arrays]
        returned = [self._returned.popleft() for _ in range(len(self._returned))]
        if not arrays:
            self.connection.send(_Envelope(pickled, segment=-1, sizes=sizes, returned=returned, closed=[]))
            return

        # Keep a few spare segments of exactly the needed size, and close the others.
        *starts, nbytes = _starts(sizes)
        same_size = [number for number in self._spare if len(self._own_segments[number]) == nbytes]
        reusable = same_size[-_SPARE_SEGMENTS:]
        to_close = [number for number in self._spare if number not in reusable]
        for number in to_close:
            del self._own_segments[number]

        file: BinaryIO | None = None
        if reusable:
            number = reusable.pop()
        else:
            number, file = self._create_segment(nbytes)
        self._spare = reusable

        for start, array in zip(starts, arrays, strict=True):
            self._own_segments[number][start : start + array.nbytes] = array
        self.connection.send(_Envelope(pickled, segment=number, sizes=sizes, returned=returned, closed=to_close))
        if file is not None:  # The receiver needs the handle of a new segment.
            with file:
                send_handle(self.connection, file.fileno(), None)

    def receive(self) -> Any:
        """Receive a message. Its large arrays are views of the sender's segment, which is returned after their use."""
        envelope: _Envelope = self.connection.recv()
        self._spare += envelope.returned
        for number in envelope.closed:
            del self._their_segments[number]
        if not envelope.sizes:
            return pickle.loads(envelope.pickled)

        *starts, nbytes = _starts(envelope.sizes)
        if envelope.segment not in self._their_segments:
            with os.fdopen(recv_handle(self.connection), "r+b") as file:
                self._their_segments[envelope.segment] = mmap.mmap(file.fileno(), nbytes)

        # Every array of the message refers to this one.
        whole = np.frombuffer(self._their_segments[envelope.segment], np.uint8)
        weakref.finalize(whole, self._returned.append, envelope.segment)
        arrays = [whole[start : start + size] for start, size in zip(starts, envelope.sizes, strict=True)]
        return pickle.loads(envelope.pickled, buffers=arrays)

    def _create_segment(self, nbytes: int) -> tuple[int, BinaryIO]:
        file = _anonymous_file()
        number = next(self._numbers)
        file.truncate(nbytes)
        self._own_segments[number] = mmap.mmap(file.fileno(), nbytes)
        return number, file


def _starts(sizes: list[int]) -> list[int]:
    """Return the offset of each array in a segment, followed by the segment's size."""
    *starts, end = accumulate(map(aligned, sizes), initial=0)
    return [*starts, max(end, SEGMENT_BYTES)]


def _anonymous_file() -> BinaryIO:
    """Open a file that disappears with the processes. Unlike /dev/shm, it is not limited to 64 MiB in a container."""
    if sys.platform == "linux" and hasattr(os, "memfd_create"):
        return os.fdopen(os.memfd_create("metisfl-models"), "r+b")
    return tempfile.TemporaryFile()
