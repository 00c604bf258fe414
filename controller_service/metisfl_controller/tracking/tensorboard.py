"""An event file of TensorBoard as a `Tracker`.

The libraries that write such files import PyTorch or TensorFlow if these are installed, and cannot continue a file.
"""

from __future__ import annotations

import asyncio
import os
import struct
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import TypeVar

from metisfl.api import BestVersion
from metisfl.federation.guarantee import guarantee_text
from metisfl.proto.v1.tensorboard_pb2 import Event, Metadata, Plugin, Scalar, Summary, Text
from metisfl.spec import FederationSpec
from metisfl_controller.state.records import Outcome
from metisfl_controller.tracking.tracker import Point, TrackingError

T = TypeVar("T")

EVENT_FILE = "events.out.tfevents.metisfl"
_HEADER_BYTES = 12
_CHECKSUM_BYTES = 4
_GUARANTEE = "privacy/guarantee"
_STRING_DTYPE = 7


class TensorBoard:
    """Writes an event file. It only appends, so that a running TensorBoard can follow the file through restarts of the
    controller."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / EVENT_FILE

    async def open(self, spec: FederationSpec, started_at: float | None) -> set[tuple[str, int]]:
        """Open the event file, add the privacy guarantee once, and return the name and step of each earlier point."""
        known_points = await self._in_thread(self._open)
        guarantee = guarantee_text(spec)
        if guarantee and (_GUARANTEE, 0) not in known_points:
            await self._in_thread(lambda: self._append([_text_event(_GUARANTEE, guarantee)]))
        return known_points

    async def write(self, points: Sequence[Point]) -> None:
        await self._in_thread(lambda: self._append([_event(point) for point in points]))

    async def end(self, outcome: Outcome, best: BestVersion | None) -> None:
        """Do nothing, because TensorBoard has no state of a run."""

    async def close(self) -> None:
        """Do nothing, because the file is only open during a call."""

    def _open(self) -> set[tuple[str, int]]:
        """Create or repair the event file, and return the name and step of each point in it."""
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.touch()
        records = list(_complete_records(self._file.read_bytes()))

        # A controller that was killed may have written a part of a record.
        intact_bytes = sum(_HEADER_BYTES + len(record) + _CHECKSUM_BYTES for record in records)
        os.truncate(self._file, intact_bytes)
        if not records:
            self._append([Event(file_version="brain.Event:2")])
        return {(value.tag, event.step) for event in map(Event.FromString, records) for value in event.summary.value}

    def _append(self, events: Sequence[Event]) -> None:
        # Not mode "ab", which would create a file without the earlier points if it has been deleted.
        with self._file.open("r+b") as file:
            file.seek(0, os.SEEK_END)
            file.write(b"".join(_record(event.SerializeToString()) for event in events))

    async def _in_thread(self, call: Callable[[], T]) -> T:
        try:
            return await asyncio.to_thread(call)
        except OSError as error:
            raise TrackingError(f"{self._file} cannot be written: {error.strerror or error}") from error


def _event(point: Point) -> Event:
    summary = Summary(value=[Scalar(tag=point.key, simple_value=point.value)])
    return Event(wall_time=point.time, step=point.step, summary=summary)


def _text_event(tag: str, text: str) -> Event:
    tensor = Text(dtype=_STRING_DTYPE, string_val=[text])
    metadata = Metadata(plugin_data=Plugin(plugin_name="text"))
    return Event(summary=Summary(value=[Scalar(tag=tag, tensor=tensor, metadata=metadata)]))


def _record(data: bytes) -> bytes:
    """Return data as a TFRecord: its length and the data itself, each followed by its checksum."""
    length = struct.pack("<Q", len(data))
    return length + _checksum(length) + data + _checksum(data)


def _complete_records(content: bytes) -> Iterator[bytes]:
    """Yield the data of each record in an event file, up to the first record that is cut short or damaged."""
    start = 0
    while start + _HEADER_BYTES <= len(content):
        (length,) = struct.unpack_from("<Q", content, start)
        data_start = start + _HEADER_BYTES
        data = content[data_start : data_start + length]
        if len(data) < length:
            return

        # Encoding the data again and comparing the result verifies both checksums.
        record = _record(data)
        if not content.startswith(record, start):
            return
        start += len(record)
        yield data


def _checksum(data: bytes) -> bytes:
    """CRC-32C, rotated and offset as TFRecord requires."""
    table = _crc_table()
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    crc ^= 0xFFFFFFFF

    rotated = (crc >> 15) | (crc << 17)
    mask_delta = 0xA282EAD8
    return struct.pack("<I", (rotated + mask_delta) & 0xFFFFFFFF)


@cache
def _crc_table() -> list[int]:
    """Return the CRC-32C remainder of each byte, which is computed one bit at a time."""
    reversed_polynomial = 0x82F63B78
    table = list(range(256))
    for _ in range(8):
        table = [(value >> 1) ^ (reversed_polynomial * (value & 1)) for value in table]
    return table
