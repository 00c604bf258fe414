"""The connection between the main process and one transfer process.

A record is a tuple of its kind, the number of its call or 0, and further values. The main process sends:

    read        whether to read from the attached messages, and optionally a `Target` for the chunks that come first
    fence       stop writing to the target
    write       a message, and whether the attachment follows it
    send        a window of a download's messages, and the number of downloads that may use gRPC's buffers
    end         the call's status code and its details
    attachment  the model that is attached to tasks from now on
    stop        stop serving, and exit

A transfer process sends:

    open        the method, the client's address and certificate, and the request if it was read in advance
    message     the answer to `read`: a message or None at the stream's end, and whether others are attached to it
    stored      the checksums of further chunks in the target, their bytes on the wire, whether their values are
                sound, and whether the process has stopped writing to the target
    sent        the answer to `send`: the number of messages that were sent
    closed      the call is over, and the process no longer uses any of its memory
    alive       the CPU seconds of the event loop since the last such record; the first one says that the port is open
"""

import asyncio
import json
import marshal
import struct
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple, cast

from metisfl.logs import LogFormat

ALIVE_SECONDS = 1.0
"""The interval of the records `alive`."""

_LENGTH = struct.Struct("<Q")

type Record = tuple[Any, ...]

type Piece = bytes | tuple[int, int, int]
"""A message of a download, or the start, the end and the serial number of its block in the shared memory."""


class Target(NamedTuple):
    """Where the chunks of an upload belong. Each list has one item for each section."""

    starts: list[int]
    """The positions of the sections in the shared memory."""
    sizes: list[int]
    offsets: list[int]
    """The bytes that have already arrived."""
    planes: list[bytes]
    """See `ChunkSearch.planes`."""


@dataclass(frozen=True)
class Arguments:
    """What a transfer process is started with, in addition to the descriptors of its link and the shared memory."""

    parent: int
    address: str
    max_connections: int
    tls_dir: str | None
    log_format: LogFormat
    log_level: str

    def to_json(self) -> str:
        return json.dumps(asdict(self))


class Link(asyncio.Protocol):
    """Sends and receives records. Those of one pass of the event loop are sent together, which saves system calls."""

    def __init__(self, handle: Callable[[Record], None]) -> None:
        self._handle = handle
        self._loop = asyncio.get_running_loop()
        self._unsent: list[Record] = []
        self._received = bytearray()
        self.lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        self.lost.set()

    def close(self) -> None:
        """Close the connection. No further record is handled."""
        self._transport.abort()

    def send(self, *record: Any) -> None:
        """Send a record, whose values must be of built-in types. It is dropped if the other side has ended."""
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent.append(record)

    def _flush(self) -> None:
        # Both sides run the same interpreter, and what learners send only travels as bytes inside of records.
        batch = marshal.dumps(self._unsent)
        self._unsent = []
        if not self._transport.is_closing():
            self._transport.write(_LENGTH.pack(len(batch)) + batch)

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        while len(received) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(received)[0]
            if len(received) < end:
                return
            batch = marshal.loads(received[_LENGTH.size : end])
            del received[:end]
            for record in batch:
                self._handle(record)
