"""Reads the server name from the first message of a TLS connection (RFC 8446, 4.1.2, and RFC 6066, 3). Pure.

Python's `ssl` could do this too, but it allocates what the client announces, and prints a traceback for each name that
is not ASCII.
"""

MAX_BYTES = 16_384
"""The size limit of a hello with its record headers. One with post-quantum key shares has about 2,000 bytes."""

_MAX_RECORDS = 64
_RECORD_START = b"\x16\x03"
_RECORD_HEADER_BYTES = 5
_MESSAGE_HEADER_BYTES = 4
_CLIENT_HELLO = 1
_VERSION_AND_RANDOM_BYTES = 34
_SERVER_NAME = 0
_HOST_NAME = 0


class HelloError(ValueError):
    """The bytes do not begin with a ClientHello within the limits."""


class Hello:
    """Collects a ClientHello, which may be split over several records, from pieces of any size."""

    def __init__(self) -> None:
        self.received = bytearray()
        """All bytes so far, which the server must get unchanged."""
        self._parsed = 0
        self._records = 0
        self._message = bytearray()

    def add(self, piece: bytes) -> str | None:
        """Return the server name in lower case, or None if more bytes are needed. Raises HelloError.

        The name is empty if the client has sent none.
        """
        self.received += piece
        while (record := self._next_record()) is not None:
            self._message += record
            if (body := self._body()) is not None:
                return _server_name(body)
        return None

    def _next_record(self) -> bytearray | None:
        start = self._parsed + _RECORD_HEADER_BYTES
        header = self.received[self._parsed : start]
        if not _RECORD_START.startswith(header[:2]):
            raise HelloError("it is no TLS handshake")
        if len(header) < _RECORD_HEADER_BYTES:
            return None
        end = start + int.from_bytes(header[3:])
        if end > MAX_BYTES or self._records == _MAX_RECORDS:
            raise HelloError("it is too long")
        if len(self.received) < end:
            return None
        self._parsed = end
        self._records += 1
        return self.received[start:end]

    def _body(self) -> bytes | None:
        if len(self._message) < _MESSAGE_HEADER_BYTES:
            return None
        end = _MESSAGE_HEADER_BYTES + int.from_bytes(self._message[1:_MESSAGE_HEADER_BYTES])
        if self._message[0] != _CLIENT_HELLO or end > MAX_BYTES:
            raise HelloError("it is another message, or too long")
        return bytes(self._message[_MESSAGE_HEADER_BYTES:end]) if len(self._message) >= end else None


class _Reader:
    def __init__(self, content: bytes) -> None:
        self._rest = memoryview(content)

    def __bool__(self) -> bool:
        return bool(self._rest)

    def take(self, count: int) -> bytes:
        if count > len(self._rest):
            raise HelloError("a field is longer than what contains it")
        taken, self._rest = self._rest[:count], self._rest[count:]
        return bytes(taken)

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size))

    def vector(self, length_size: int) -> bytes:
        """Read a field that begins with its length."""
        return self.take(self.number(length_size))


def _server_name(body: bytes) -> str:
    hello = _Reader(body)
    hello.take(_VERSION_AND_RANDOM_BYTES)
    hello.vector(1)  # the session
    hello.vector(2)  # the cipher suites
    hello.vector(1)  # the compression methods
    extensions = _Reader(hello.vector(2))
    while extensions:
        kind = extensions.number(2)
        content = extensions.vector(2)
        if kind == _SERVER_NAME:
            return _host_name(content)
    return ""


def _host_name(extension: bytes) -> str:
    names = _Reader(_Reader(extension).vector(2))
    kind = names.number(1)
    name = names.vector(2)
    if kind != _HOST_NAME or not name or not name.isascii():
        raise HelloError("its server name is no host name")
    return name.decode().lower()
