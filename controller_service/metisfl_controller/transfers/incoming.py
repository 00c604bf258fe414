"""Counts the uploads that are being received, and the bytes that all uploads have delivered."""

from collections.abc import Callable, Hashable


class IncomingUploads[Key: Hashable]:
    """The uploads that are being received. `received` returns how many bytes an upload has at the moment."""

    def __init__(self, received: Callable[[Key], int]) -> None:
        self._received = received
        self._bytes_at_start: dict[Key, int] = {}
        self._slow: set[Key] = set()
        self._bytes_of_stopped = 0

    @property
    def count(self) -> int:
        return len(self._bytes_at_start)

    @property
    def fast_count(self) -> int:
        """The number of uploads that are not known to be slow."""
        return self.count - len(self._slow)

    def start(self, key: Key) -> None:
        self._bytes_at_start[key] = self._received(key)

    def mark_slow(self, key: Key) -> None:
        """Count an upload as slow until it stops."""
        self._slow.add(key)

    def stop(self, key: Key) -> None:
        """Stop counting an upload, if it is being received."""
        if key in self._bytes_at_start:
            self._bytes_of_stopped += self._bytes_since_start(key)
            del self._bytes_at_start[key]
            self._slow.discard(key)

    def total_bytes(self) -> int:
        """Return the number of bytes of all uploads so far, including those that have stopped."""
        return self._bytes_of_stopped + sum(map(self._bytes_since_start, self._bytes_at_start))

    def _bytes_since_start(self, key: Key) -> int:
        # An upload that has started again can have fewer bytes than before.
        return max(0, self._received(key) - self._bytes_at_start[key])
