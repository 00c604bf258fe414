"""Passes models between the coordination process and a local worker in shared memory.

A model that is pickled and sent through a socket is copied six times, mostly into pages that the kernel has to provide
first. Here it is copied at most once, into a segment that both processes have mapped and that is used again. An array
from `SharingConnection.allocate` is already in that segment.
"""

import mmap
import os
import pickle
import weakref
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import count
from multiprocessing.connection import Connection
from multiprocessing.reduction import recv_handle, send_handle
from typing import Any, BinaryIO, NamedTuple

import numpy as np

from metisfl.host.memory_files import memory_file
from metisfl.wire.layout import Buffer, aligned, aligned_zeros

SHARED_BYTES = 1 << 16
"""Smaller arrays are part of the pickled message."""

SEGMENT_BYTES = 16 << 20
"""The least size of a segment, so that it fits any number of small models. Only written pages take memory."""

_SPARE_SEGMENTS = 2
_SPARE_BYTES = 4 * SEGMENT_BYTES
"""Each side keeps unused segments for its next messages: this number, or as many as fit into this size."""


class _Envelope(NamedTuple):
    pickled: bytes
    segment: int
    """The number of the segment with the large arrays. Its file descriptor follows if the number is new."""
    places: list[tuple[int, int]]
    """The offset and the size of each large array in that segment, in bytes."""
    returned: list[int]
    """The receiver's segments that the sender no longer reads."""
    closed: list[int]
    """The sender's segments that it will not use again."""


@dataclass
class _Draft:
    """The segment for the next message."""

    number: int
    memory: Buffer
    used_bytes: int = 0

    def has_room(self, nbytes: int) -> bool:
        return self.used_bytes + nbytes <= self.memory.size

    def take(self, nbytes: int) -> Buffer:
        start = self.used_bytes
        self.used_bytes = aligned(start + nbytes)
        return self.memory[start : start + nbytes]

    def offset_of(self, array: Buffer) -> int | None:
        """Return where an array begins in the segment, or None if it is elsewhere or not aligned."""
        offset: int = array.ctypes.data - self.memory.ctypes.data
        return offset if 0 <= offset < self.memory.size and offset == aligned(offset) else None


class SharingConnection:
    """One end of a connection between two processes on a machine. A received array is valid for as long as something
    refers to it, also after the other process has ended. Large arrays are aligned to 64 bytes.

    `send` and `receive` block, and raise OSError or EOFError if the other end is closed.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._numbers = count()
        self._own_segments: dict[int, Buffer] = {}
        self._spare: list[int] = []
        self._draft: _Draft | None = None
        self._new_files: dict[int, BinaryIO] = {}
        """The files of the segments that the other side has not seen yet."""
        weakref.finalize(self, _close_all, self._new_files.values())
        self._closed: list[int] = []
        self._their_segments: dict[int, mmap.mmap] = {}
        self._returned: deque[int] = deque()
        """The other side's segments that this side no longer reads. The garbage collector adds to it, in any thread."""

    def allocate(self, nbytes: int) -> Buffer:
        """Return aligned memory with any content, which the next message can contain without a copy.

        It must not be used after that message has been sent.
        """
        if nbytes >= SHARED_BYTES:
            self._draft = self._draft or self._new_draft(nbytes)
            if self._draft.has_room(nbytes):
                return self._draft.take(nbytes)
        return aligned_zeros(nbytes)

    def send(self, message: object) -> None:
        """Send a message, with its large arrays in one segment of shared memory."""
        arrays: list[Buffer] = []

        def stays_in_message(buffer: pickle.PickleBuffer) -> bool:
            is_small = buffer.raw().nbytes < SHARED_BYTES
            if not is_small:
                arrays.append(np.frombuffer(buffer.raw(), np.uint8))
            return is_small

        pickled = pickle.dumps(message, protocol=5, buffer_callback=stays_in_message)
        segment, places = self._place(arrays)
        returned = [self._returned.popleft() for _ in range(len(self._returned))]
        self.connection.send(_Envelope(pickled, segment, places, returned, self._closed))
        self._closed = []
        if segment in self._new_files:
            with self._new_files.pop(segment) as file:
                send_handle(self.connection, file.fileno(), None)

    def receive(self) -> Any:
        """Receive a message. Its large arrays are views of the sender's segment, which is returned after their use."""
        envelope: _Envelope = self.connection.recv()
        self._spare += envelope.returned
        for number in envelope.closed:
            del self._their_segments[number]
        if not envelope.places:
            return pickle.loads(envelope.pickled)

        if envelope.segment not in self._their_segments:
            with os.fdopen(recv_handle(self.connection), "r+b") as file:
                self._their_segments[envelope.segment] = mmap.mmap(file.fileno(), 0)

        # Every array of the message refers to this one.
        whole = np.frombuffer(self._their_segments[envelope.segment], np.uint8)
        weakref.finalize(whole, self._returned.append, envelope.segment)
        return pickle.loads(envelope.pickled, buffers=[whole[start : start + size] for start, size in envelope.places])

    def _place(self, arrays: list[Buffer]) -> tuple[int, list[tuple[int, int]]]:
        """Put the arrays of a message into one segment, and return its number with their offsets and sizes."""
        draft = self._draft
        self._draft = None
        if draft is not None:
            missing_bytes = sum(aligned(array.size) for array in arrays if draft.offset_of(array) is None)
            if arrays and draft.has_room(missing_bytes):
                return draft.number, _copy_missing(arrays, draft)

        segment: tuple[int, list[tuple[int, int]]] = (-1, [])
        if arrays:
            larger = self._new_draft(sum(aligned(array.size) for array in arrays))
            segment = larger.number, _copy_missing(arrays, larger)
        if draft is not None:
            self._spare.append(draft.number)
        return segment

    def _new_draft(self, nbytes: int) -> _Draft:
        """Return an empty segment of at least this size. A few spare ones that are large enough stay, and the others
        are closed."""
        nbytes = max(aligned(nbytes), SEGMENT_BYTES)
        large_enough = [number for number in self._spare if self._own_segments[number].size >= nbytes]
        kept = large_enough[-max(_SPARE_SEGMENTS, _SPARE_BYTES // nbytes) :]
        for number in set(self._spare).difference(kept):
            self._close_segment(number)
        self._spare = kept
        number = self._spare.pop() if self._spare else self._create_segment(nbytes)
        return _Draft(number, self._own_segments[number])

    def _create_segment(self, nbytes: int) -> int:
        number = next(self._numbers)
        file = self._new_files[number] = memory_file()
        file.truncate(nbytes)
        self._own_segments[number] = np.frombuffer(mmap.mmap(file.fileno(), nbytes), np.uint8)
        return number

    def _close_segment(self, number: int) -> None:
        del self._own_segments[number]
        if number in self._new_files:
            self._new_files.pop(number).close()
        else:
            self._closed.append(number)


def _copy_missing(arrays: list[Buffer], draft: _Draft) -> list[tuple[int, int]]:
    """Copy those arrays into the segment that are not in it yet, and return the offsets and sizes of all."""
    places = []
    for array in arrays:
        offset = draft.offset_of(array)
        if offset is None:
            offset = draft.used_bytes
            draft.take(array.size)[:] = array
        places.append((offset, array.size))
    return places


def _close_all(files: Iterable[BinaryIO]) -> None:
    for file in files:
        file.close()
